//! Performs the effects on the lock table (read and write), and those that find or create the cluster by
//! `cluster.json` in the bucket.

use crate::driver::{
    executor::Executor,
    failures::{EffectResult, bad, store_failed, unavailable},
    listing::{ManifestFolder, subfolders},
    store_probe::{self, ProbeError},
};
use agent_ports::object_store::{ListedObject, PutOutcome, StoreError};
use protocol::{
    limits::{CLUSTER_BYTES, PLAN_BYTES},
    lock::LockKind,
    observation::TableState,
    registry::{Change, ClusterRecord, Records, Row},
    turn::{Failure, NewCluster, Outcome},
    wire::{
        ClusterFile, Keys, changed, encode_cluster, is_later_cluster, is_record_of, parse_cluster,
        parse_records, row_name,
    },
};
use std::cmp::Reverse;

/// How many objects are read at most to find a valid record, those with the highest names first. It also
/// limits how many uids are looked up in the lock table.
const RECORDS_TRIED: usize = 64;
/// How many folders of incarnations are listed at most.
const INCARNATIONS_MAX: usize = 10_000;

impl Executor {
    /// Tests whether both stores honour conditional writes. Each machine tests in rows of its own.
    pub(super) async fn probe_stores(&self) -> EffectResult {
        let (store, table) = (&*self.ports.store, &*self.ports.registry);
        match store_probe::probe(store, &self.config.prefix, table, &self.config.instance).await {
            Ok(()) => Ok(Outcome::Ok),
            Err(ProbeError::Unknown(error)) => Err(store_failed(error)),
            Err(broken) => Err(bad(broken)),
        }
    }

    /// Finds the uid of the cluster under this prefix: the one in `cluster.json`. If that file can't be
    /// parsed, it is the uid that the agent has already, or the only one that also has a cluster record.
    pub(super) async fn discover(&self, known: Option<&str>) -> EffectResult {
        let key = Keys::cluster_json(&self.config.prefix);
        let why = match self.ports.store.get(&key, CLUSTER_BYTES).await {
            Ok(None) => return Ok(Outcome::Discovered(None)),
            Ok(Some(object)) => match parse_cluster(&object.bytes) {
                Ok(file) => {
                    self.ports.registry.reconcile(&file, &object.etag).await;
                    if file.lock.kind == LockKind::S3 {
                        self.ports.registry.check_atomic().await;
                    }
                    self.prepare_move(file.lock.kind);
                    return Ok(Outcome::Discovered(Some(file.uid)));
                }
                Err(why) if is_later_cluster(&object.bytes) => {
                    return Err(bad(format!("{key}: {why}")));
                }
                Err(why) => format!("{key}: {why}"),
            },
            Err(StoreError::Bad(why)) => why,
            Err(error) => return Err(store_failed(error)),
        };
        let uid = match known {
            Some(uid) => Some(uid.to_owned()),
            None => self.only_uid_on_record().await.map_err(store_failed)?,
        };
        let uid = uid.ok_or_else(|| bad(&why))?;
        tracing::warn!(
            why,
            uid,
            "cluster.json can't be read; delete it while the cluster's agents run, and they will write it again"
        );
        Ok(Outcome::Discovered(Some(uid)))
    }

    /// If the settings name DynamoDB while the bucket holds the lock table, the agent shows that it could follow
    /// a move. It does not wait for that, because DynamoDB may be unavailable.
    fn prepare_move(&self, in_use: LockKind) {
        let (locks, config) = (self.ports.registry.clone(), self.config.clone());
        if self.records_table_state && in_use == LockKind::S3 && locks.configured() != in_use {
            tokio::spawn(async move {
                let table = locks.table(LockKind::DynamoDb);
                if let Err(error) = store_probe::leave_sign(table, &config.instance).await {
                    tracing::debug!(%error, "the lock table could not be moved to DynamoDB yet");
                }
            });
        }
    }

    /// The uid of the cluster under this prefix and its incarnations that have objects, the latest first. It only reads
    /// the bucket, so the cluster may be another one's, or have lost its lock table.
    pub(crate) async fn cluster_in_bucket(&self) -> Result<Option<(String, Vec<u64>)>, Failure> {
        let (store, key) = (&*self.ports.store, Keys::cluster_json(&self.config.prefix));
        let Some(object) = store.get(&key, CLUSTER_BYTES).await.map_err(store_failed)? else {
            return Ok(None);
        };
        let uid = parse_cluster(&object.bytes).map_err(|why| bad(format!("{key}: {why}")))?.uid;
        let folders = subfolders(store, &self.keys(&uid).under("inc/"), INCARNATIONS_MAX).await;
        let folders = folders.map_err(store_failed)?;
        let mut incs: Vec<u64> = folders.iter().filter_map(|name| name.parse().ok()).collect();
        incs.sort_unstable_by_key(|inc| Reverse(*inc));
        Ok(Some((uid, incs)))
    }

    /// Whether this prefix has snapshots or plans of any cluster, or may. Lock tables do not count, because a cluster
    /// that is being founded has one before it has `cluster.json`.
    pub async fn has_remains(&self) -> Result<bool, Failure> {
        let (store, prefix) = (&*self.ports.store, &self.config.prefix);
        let file = Keys::cluster_json(prefix);
        let uids = subfolders(store, file.trim_end_matches("cluster.json"), RECORDS_TRIED).await;
        let uids = uids.map_err(store_failed)?;
        let folders = uids.iter().map(|uid| self.keys(uid).under("inc/"));
        for start in folders.chain([Keys::exported_snapshot(prefix)]) {
            if !store.list_after(&start, "", 1).await.map_err(store_failed)?.objects.is_empty() {
                return Ok(true);
            }
        }
        Ok(uids.len() > RECORDS_TRIED)
    }

    /// The uid that has both objects under this prefix and a cluster record in the lock table. `None` if
    /// there is no such uid, or more than one.
    async fn only_uid_on_record(&self) -> Result<Option<String>, StoreError> {
        let file = Keys::cluster_json(&self.config.prefix);
        let folder = file.trim_end_matches("cluster.json");
        let uids = subfolders(&*self.ports.store, folder, RECORDS_TRIED).await?;
        if uids.len() > RECORDS_TRIED {
            return Ok(None);
        }
        let mut on_record = Vec::new();
        for uid in uids.into_iter().filter(|uid| !uid.is_empty()) {
            if self.ports.registry.read(&uid).await?.contains_key(&row_name(Row::Ctrl)) {
                on_record.push(uid);
            }
        }
        Ok(on_record.pop().filter(|_| on_record.is_empty()))
    }

    pub(super) async fn create_cluster(&self, cluster: &NewCluster) -> EffectResult {
        let key = Keys::cluster_json(&self.config.prefix);
        let lock = self.ports.registry.address(&cluster.uid);
        let file = ClusterFile { uid: cluster.uid.clone(), seats: cluster.seats, lock };
        let put = self
            .ports
            .store
            .put_if_absent(&key, encode_cluster(&file))
            .await
            .map_err(store_failed)?;
        match put {
            PutOutcome::Done { .. } => Ok(Outcome::ClusterCreated { uid: cluster.uid.clone() }),
            PutOutcome::Conflict => {
                let object =
                    self.ports.store.get(&key, CLUSTER_BYTES).await.map_err(store_failed)?;
                let object = object.ok_or_else(|| {
                    unavailable("cluster.json was deleted while it was being read")
                })?;
                let first = parse_cluster(&object.bytes).map_err(bad)?;
                self.ports.registry.learn(&first.uid, &first.lock);
                Ok(Outcome::ClusterCreated { uid: first.uid })
            }
        }
    }

    /// Reads all rows of the cluster.
    pub(crate) async fn read_table(&self, uid: &str) -> Result<Records, Failure> {
        let items = self.ports.registry.read(uid).await.map_err(store_failed)?;
        let rows = items.iter().map(|(row, attributes)| (row.as_str(), attributes));
        let mut records = parse_records(rows).map_err(bad)?;
        if let Some(ctrl) = records.ctrl.as_ref().filter(|_| self.records_table_state) {
            self.record_table_state(ctrl).await?;
            self.ports.registry.update_copy(ctrl).await;
            let others =
                ctrl.seats.iter().filter(|it| ctrl.is_member(it.id) && it.name != self.config.name);
            *self.other_voters.lock().await =
                Vec::from_iter(others.map(|it| it.client_url.clone()));
            records.in_bucket = self.state_in_bucket(ctrl).await?;
        }
        records.is_one_object = self.ports.registry.address(uid).kind == LockKind::S3;
        self.unused_seats.lock().await.take_records(&records);
        Ok(records)
    }

    /// How far the bucket shows the lock table to have come. The bucket is searched once, and only if this
    /// machine has no such record on its own disk. An older copy of the table is recognised that way.
    async fn state_in_bucket(&self, ctrl: &ClusterRecord) -> Result<TableState, Failure> {
        let mut is_searched = self.bucket_searched.lock().await;
        if *is_searched {
            return Ok(TableState::default());
        }
        let on_disk = self.ports.machine.memory().await?.reached();
        let shown = match on_disk == TableState::default() {
            true => self.highest_state_in_bucket(ctrl).await.map_err(store_failed)?,
            false => TableState::default(),
        };
        *is_searched = true;
        Ok(shown)
    }

    /// The highest state that plans and snapshots of later incarnations than the table's prove.
    pub(crate) async fn highest_state_in_bucket(
        &self,
        ctrl: &ClusterRecord,
    ) -> Result<TableState, StoreError> {
        let keys = self.keys(&ctrl.uid);
        let mut reached = TableState::default();
        for inc in ctrl.inc + 1.. {
            let store = &*self.ports.store;
            let plans = store.list_stored(&keys.under(&Keys::plan_folder(inc))).await?;
            let plan = self.furthest_record(&keys, &ctrl.uid, plans).await?;
            let folder = ManifestFolder { store, keys: &keys, inc, largest: PLAN_BYTES as u64 };
            let manifests = folder.newest(RECORDS_TRIED, None).await?.listed;
            let snapshot = self.furthest_record(&keys, &ctrl.uid, manifests).await?;
            if plan.or(snapshot).is_none() {
                break; // plans are never deleted, so there is no later incarnation either
            }
            reached = plan.into_iter().chain(snapshot).fold(reached, TableState::furthest);
        }
        Ok(reached)
    }

    /// The highest state that one of these objects proves. Objects that have the name of a record but are
    /// none prove nothing: otherwise a stray copy could make the lock table look outdated.
    async fn furthest_record(
        &self,
        keys: &Keys,
        uid: &str,
        mut listed: Vec<ListedObject>,
    ) -> Result<Option<TableState>, StoreError> {
        listed.retain(|stored| stored.size <= PLAN_BYTES as u64);
        let candidates = listed.iter().map(|stored| &stored.key);
        let candidates =
            candidates.filter_map(|full| Some((Keys::reached_by(keys.strip(full)?)?, full)));
        let mut candidates: Vec<(TableState, &String)> = candidates.collect();
        candidates
            .sort_unstable_by_key(|(reached, full)| Reverse((reached.inc, reached.attempt, *full)));
        for (reached, full) in candidates.into_iter().take(RECORDS_TRIED) {
            let object = match self.ports.store.get(full, PLAN_BYTES).await {
                // the store refuses to give the object, perhaps only for a while, so its name has to do
                Err(StoreError::Bad(_)) => return Ok(Some(reached)),
                read => read?,
            };
            if object.is_some_and(|object| is_record_of(uid, &object.bytes)) {
                return Ok(Some(reached));
            }
        }
        Ok(None)
    }

    /// Writes to this machine's disk how far the lock table has come, before the agent acts on it. After a
    /// crash the machine still has the incarnation and the attempt. If the disk is full, a change of these
    /// two fails, any other does not.
    async fn record_table_state(&self, ctrl: &ClusterRecord) -> Result<(), Failure> {
        let machine = &self.ports.machine;
        let Err(error) = machine.remember_table(&ctrl.uid, ctrl.reached()).await else {
            return Ok(());
        };
        let known = machine.memory().await?.reached();
        if known.inc >= ctrl.inc && known.attempt >= ctrl.attempt {
            return Ok(());
        }
        let failure = Failure::from(error);
        let text = format!(
            "the state of the lock table can't be written to this machine's disk: {}",
            failure.text
        );
        Err(Failure { text, ..failure })
    }

    pub(super) async fn write(&self, uid: &str, change: &Change) -> EffectResult {
        self.check_not_rebuilt(uid, &change.record).await?;
        let op_id = uuid::Uuid::new_v4().to_string();
        let written =
            self.ports.registry.write(uid, changed(change, &op_id)).await.map_err(store_failed)?;
        Ok(Outcome::Written(written))
    }
}
