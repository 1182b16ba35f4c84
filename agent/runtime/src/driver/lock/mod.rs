//! Finds a cluster's lock table, in DynamoDB or in the bucket, and follows it when it is moved
//! (docs/reference/lock-table.md#how-a-node-finds-the-lock-table).

pub mod in_bucket;
mod moving;
mod no_table;
mod record;

use crate::driver::lock::{
    in_bucket::BucketTable,
    moving::{Partition, has_cluster},
};
use agent_ports::{
    object_store::{ObjectStore, StoreError},
    registry::{ClusterCopy, Registry, RowWrite},
};
use protocol::{
    limits::CLUSTER_BYTES,
    lock::{LockAddress, LockKind},
    registry::{ClusterRecord, WriteOutcome},
    vote::StoreAccess,
    wire::{
        ClusterFile, Keys, Rows, encode_cluster,
        lock_move::{is_reserved, unless_closed},
        parse_cluster,
    },
};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

/// Both stores for lock tables, and which of them a cluster uses.
pub struct Locks {
    dynamodb: Arc<dyn Registry>,
    in_bucket: BucketTable,
    store: Arc<dyn ObjectStore>,
    cluster_json: String,
    /// The key of the object that exists once the bucket has failed the test with racing writers.
    pub(crate) not_atomic: String,
    /// Whether such a bucket is used all the same.
    pub(crate) allows_not_atomic: bool,
    /// The endpoints of the bucket and of the table in DynamoDB.
    endpoints: [String; 2],
    configured: LockKind,
    copy: Option<Arc<dyn ClusterCopy>>,
    known: Mutex<Known>,
}

#[derive(Default)]
struct Known {
    /// The latest address of each uid.
    addresses: BTreeMap<String, LockAddress>,
    /// The address from which each was read last.
    read_from: BTreeMap<String, LockAddress>,
    /// What this machine's copy of `cluster.json` says.
    copied: Option<ClusterFile>,
    /// Whether the bucket has failed the test with racing writers, on any machine.
    is_not_atomic: bool,
}

impl Locks {
    /// A cluster is founded in the store `configured`, and looked for there if nothing names another.
    pub fn new(
        configured: LockKind,
        dynamodb: Arc<dyn Registry>,
        store: Arc<dyn ObjectStore>,
        prefix: &str,
    ) -> Self {
        Self {
            dynamodb,
            in_bucket: BucketTable::new(store.clone(), prefix),
            store,
            cluster_json: Keys::cluster_json(prefix),
            not_atomic: Keys::probe(prefix, "not-atomic"),
            allows_not_atomic: false,
            endpoints: Default::default(),
            configured,
            copy: None,
            known: Mutex::default(),
        }
    }

    /// For a store beside which there is no DynamoDB.
    pub fn in_bucket(store: Arc<dyn ObjectStore>, prefix: &str) -> Self {
        Self::new(LockKind::S3, Arc::new(no_table::NoTable), store, prefix)
    }

    /// The same; if `allows`, it uses a bucket that lets several racing writers win. Only so can a lock table
    /// be moved out of one.
    #[must_use]
    pub fn allowing_not_atomic(self, allows: bool) -> Self {
        Self { allows_not_atomic: allows, ..self }
    }

    /// The same, with the endpoints and names by which this node reaches the bucket and the table in DynamoDB.
    #[must_use]
    pub fn reached_at(self, bucket: String, table: String) -> Self {
        Self { endpoints: [bucket, table], ..self }
    }

    /// What this node's agent tells `witness on` about the stores.
    pub fn access(&self) -> StoreAccess {
        let [bucket, table] = self.endpoints.clone();
        StoreAccess { bucket, table, allows_not_atomic: self.allows_not_atomic }
    }

    /// The same, with what this machine's copy of `cluster.json` says.
    #[must_use]
    pub fn with_copy(self, copy: Arc<dyn ClusterCopy>) -> Self {
        if let Some(file) = copy.read().and_then(|bytes| parse_cluster(&bytes).ok()) {
            self.learn(&file.uid, &file.lock);
            self.known().copied = Some(file);
        }
        self.with_unread_copy(copy)
    }

    /// The same, with a copy of `cluster.json` that is only written.
    #[must_use]
    pub fn with_unread_copy(self, copy: Arc<dyn ClusterCopy>) -> Self {
        Self { copy: Some(copy), ..self }
    }

    /// The store in which this node would found a cluster.
    pub const fn configured(&self) -> LockKind {
        self.configured
    }

    /// One of the two stores, without regard to moves.
    pub fn table(&self, kind: LockKind) -> &dyn Registry {
        match kind {
            LockKind::DynamoDb => &*self.dynamodb,
            LockKind::S3 => &self.in_bucket,
        }
    }

    /// The latest address of a cluster's table that this process knows.
    pub fn address(&self, uid: &str) -> LockAddress {
        let known = self.known().addresses.get(uid).cloned();
        known.unwrap_or_else(|| LockAddress::first(self.configured))
    }

    /// The store that the cluster under this prefix uses, or would be founded in.
    pub async fn in_use(&self) -> Result<LockKind, StoreError> {
        let file = self.read_cluster_json().await?;
        Ok(file.map_or_else(|| self.last_in_use(), |file| self.address(&file.uid).kind))
    }

    /// The same, as far as this machine knows it without the bucket.
    pub fn last_in_use(&self) -> LockKind {
        self.known().copied.as_ref().map_or(self.configured, |file| file.lock.kind)
    }

    /// Reads a cluster's rows, wherever they are now. It finishes a move that it finds half done.
    pub async fn read(&self, uid: &str) -> Result<Rows, StoreError> {
        let read = self.follow(uid).await;
        let tried = self.address(uid);
        match &read {
            Ok(rows) if has_cluster(rows) => return read,
            Err(StoreError::Unavailable(_)) if tried.kind == LockKind::S3 => return read,
            Ok(_) | Err(_) => {}
        }
        // the old table of a move may have been deleted, or the cluster was founded with other settings
        let is_guess = !self.known().addresses.contains_key(uid);
        match self.read_cluster_json().await {
            Ok(_) if self.address(uid) != tried => self.follow(uid).await,
            Err(error) if is_guess => read.and(Err(error)),
            Ok(_) | Err(_) => read,
        }
    }

    /// Writes to the table that was read last. If it was moved since, the write is refused, and the next
    /// read finds the new one.
    pub async fn write(&self, uid: &str, write: RowWrite) -> Result<WriteOutcome, StoreError> {
        let address = self.address(uid);
        if self.known().read_from.get(uid).is_some_and(|read| *read != address) {
            return Ok(WriteOutcome::Refused);
        }
        if address.kind == LockKind::S3 && self.known().is_not_atomic {
            return Err(StoreError::Unsupported(format!(
                "refusing to write the lock table, because {} records that the bucket accepts conflicting concurrent \
                 writes: see docs/reference/lock-table.md#if-the-bucket-is-not-atomic",
                self.not_atomic
            )));
        }
        self.table(address.kind).write(&address.partition(uid), &unless_closed(write)).await
    }

    /// Begins to move the table from which `ctrl` was read. The next read, by anybody, does the rest.
    pub async fn begin_move(
        &self,
        ctrl: &ClusterRecord,
        to: LockKind,
    ) -> Result<WriteOutcome, StoreError> {
        let old = self.address(&ctrl.uid);
        let new = old.next(to, uuid::Uuid::new_v4().to_string());
        moving::begin(&self.at(&ctrl.uid, &old), &self.at(&ctrl.uid, &new), ctrl).await
    }

    /// Looks whether the bucket has failed the test with racing writers since this agent passed it: a faulty
    /// store passes now and then.
    pub async fn check_atomic(&self) {
        if !self.allows_not_atomic
            && let Ok(marker) = self.store.poll(&self.not_atomic, CLUSTER_BYTES).await
        {
            self.known().is_not_atomic = marker.is_some();
        }
    }

    /// Takes the address from `cluster.json`, or corrects it there if this process knows a later one.
    pub(crate) async fn reconcile(&self, file: &ClusterFile, etag: &str) {
        self.learn(&file.uid, &file.lock);
        let lock = self.address(&file.uid);
        if lock.moves > file.lock.moves {
            let bytes = encode_cluster(&ClusterFile { lock, ..file.clone() });
            if let Err(error) = self.store.put_if_match(&self.cluster_json, bytes, etag).await {
                tracing::warn!(%error, "cluster.json still points to the lock table's previous location");
            }
        } else if lock.move_id != file.lock.move_id {
            // an older copy of the old table was moved once more; all nodes must choose the same
            self.known().addresses.insert(file.uid.clone(), file.lock.clone());
        }
    }

    /// Brings this machine's copy of `cluster.json` up to date. Without it the agent works all the same.
    pub async fn update_copy(&self, ctrl: &ClusterRecord) {
        let Some(copy) = self.copy.clone() else { return };
        let file = ClusterFile {
            uid: ctrl.uid.clone(),
            seats: ctrl.seats.len(),
            lock: self.address(&ctrl.uid),
        };
        if self.known().copied.as_ref() == Some(&file) {
            return;
        }
        let bytes = encode_cluster(&file);
        match tokio::task::spawn_blocking(move || copy.write(&bytes)).await {
            Ok(Ok(())) => self.known().copied = Some(file),
            failed => tracing::debug!(?failed, "the copy of cluster.json was not written"),
        }
    }

    /// Notes an address, unless a later one is known.
    pub(crate) fn learn(&self, uid: &str, address: &LockAddress) {
        let addresses = &mut self.known().addresses;
        if addresses.get(uid).is_none_or(|known| known.moves < address.moves) {
            addresses.insert(uid.to_owned(), address.clone());
        }
    }

    /// Reads the table at the known address, and goes on from each closed table to the next.
    async fn follow(&self, uid: &str) -> Result<Rows, StoreError> {
        let mut address = self.address(uid);
        let mut rows = self.at(uid, &address).read().await?;
        while let Some(closed) = moving::closed(&rows)? {
            if closed.to.moves <= address.moves {
                return Err(StoreError::Bad("a closed lock table points to an earlier one".into()));
            }
            rows = moving::finish(&self.at(uid, &address), &self.at(uid, &closed.to)).await?;
            address = closed.to;
            tracing::info!(to = address.kind.name(), "the lock table was moved");
        }
        if is_reserved(&rows) {
            let text = "the lock table is a copy taken during a move: restore a later one";
            return Err(StoreError::Bad(text.into()));
        }
        if has_cluster(&rows) {
            self.learn(uid, &address);
            self.known().read_from.insert(uid.to_owned(), address);
        }
        Ok(rows)
    }

    /// Reads `cluster.json` and notes its address; `None` if it is missing or damaged.
    pub(crate) async fn read_cluster_json(&self) -> Result<Option<ClusterFile>, StoreError> {
        let object = match self.store.get(&self.cluster_json, CLUSTER_BYTES).await {
            Err(StoreError::Bad(_)) => None,
            read => read?,
        };
        let file = object.and_then(|object| parse_cluster(&object.bytes).ok());
        Ok(file.inspect(|file| self.learn(&file.uid, &file.lock)))
    }

    fn at<'a>(&'a self, uid: &str, address: &'a LockAddress) -> Partition<'a> {
        Partition { table: self.table(address.kind), key: address.partition(uid), address }
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
