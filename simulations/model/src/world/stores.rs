//! The lock table and the bucket. The table checks conditions on rows in their stored format, as DynamoDB
//! does. Objects are written once, or over the version that was read, as in S3.

use protocol::{
    cluster::{ClusterId, Digest, SeatId},
    manifest::{Manifest, SnapshotTrigger},
    observation::{Alarm, TableState},
    plan::Plan,
    registry::{Change, ClusterRecord, ObjectRef, Records, WriteOutcome},
    turn::{DataEffect, DraftEffect, Effect, NewCluster, TableEffect},
    vote::Vote,
    wire,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The rows of one cluster, and the records parsed from them.
#[derive(Clone, Debug, Default)]
struct Rows {
    table: wire::InMemoryTable,
    read: Option<Arc<Records>>,
}

/// The lock table.
#[derive(Clone, Debug, Default)]
pub struct LockTable {
    clusters: BTreeMap<String, Rows>,
    ops: u64,
}

impl LockTable {
    /// One consistent read of a cluster's records.
    pub fn records(&self, uid: &str) -> Arc<Records> {
        let read = self.clusters.get(uid).and_then(|rows| rows.read.clone());
        read.unwrap_or_default()
    }

    /// Replaces all rows by those of a backup.
    pub fn put_back(&mut self, copy: Self) {
        self.clusters = copy.clusters;
    }

    /// A new tag for a write. Repetitions of the write have the same tag.
    pub fn tag(&mut self) -> String {
        self.ops += 1;
        format!("op-{}", self.ops)
    }

    /// Applies a write if its conditions hold.
    pub fn write(&mut self, uid: &str, change: &Change, tag: &str) -> WriteOutcome {
        let wire = wire::changed(change, tag);
        let rows = self.clusters.entry(uid.to_owned()).or_default();
        let written = rows.table.write(&wire);
        if written == WriteOutcome::Applied {
            let read = wire::parse_records(rows.table.read());
            rows.read = Some(read.expect("the coordinator's rows can be parsed").into());
        }
        written
    }
}

/// The content of a snapshot.
#[derive(Clone, Debug)]
pub struct Content {
    /// Its keys, oldest first.
    pub keys: Arc<Vec<u64>>,
    /// A digest of the keys.
    pub sum: u64,
    /// The alarms in the database.
    pub alarms: BTreeSet<Alarm>,
    /// Whether it can be read.
    pub sound: bool,
}

/// The bucket.
#[derive(Clone, Debug, Default)]
pub struct Bucket {
    uid: Option<String>,
    /// The votes by seat, each with the version of its object.
    votes: BTreeMap<SeatId, (u64, Arc<Vote>)>,
    plans: BTreeMap<String, Plan>,
    /// The manifests by key, each with the time when it was written.
    manifests: BTreeMap<String, (u64, Manifest)>,
    /// The content of snapshots, by digest.
    pub contents: BTreeMap<Digest, Content>,
    versions: u64,
}

impl Bucket {
    /// The uid in `cluster.json`.
    pub fn uid(&self) -> Option<&str> {
        self.uid.as_deref()
    }

    /// Writes `cluster.json` if it is absent. Returns the uid that it has then.
    pub fn write_uid(&mut self, founding: &NewCluster) -> String {
        self.uid.get_or_insert_with(|| founding.uid.clone()).clone()
    }

    /// Writes a vote if `known` is the present version. Returns the new version, or `None` for a 412.
    pub fn put_vote(&mut self, vote: &Vote, known: Option<u64>) -> Option<u64> {
        if self.votes.get(&vote.seat_id).map(|(version, _)| *version) != known {
            return None;
        }
        self.versions += 1;
        self.votes.insert(vote.seat_id, (self.versions, vote.clone().into()));
        Some(self.versions)
    }

    /// The version of a seat's vote.
    pub fn vote_version(&self, seat_id: SeatId) -> Option<u64> {
        self.votes.get(&seat_id).map(|(version, _)| *version)
    }

    /// All votes.
    pub fn votes(&self) -> impl Iterator<Item = &Arc<Vote>> {
        self.votes.values().map(|(_, vote)| vote)
    }

    /// Deletes all votes.
    pub fn delete_votes(&mut self) {
        self.votes.clear();
    }

    /// Deletes all plans.
    pub fn delete_plans(&mut self) {
        self.plans.clear();
    }

    /// Deletes the manifest of the newest snapshot.
    pub fn delete_newest_manifest(&mut self) {
        self.manifests.pop_last(); // the keys contain incarnation and revision
    }

    pub(crate) fn delete_manifests(&mut self) {
        self.manifests.clear();
    }

    pub(crate) fn manifest(&self, key: &str) -> Option<&Manifest> {
        self.manifests.get(key).map(|(_, manifest)| manifest)
    }

    /// Writes a plan, unless it is there.
    pub fn put_plan(&mut self, plan: &Plan) -> ObjectRef {
        let sha256 = wire::plan_digest(plan);
        let key = wire::Keys::plan(plan.inc, plan.attempt, plan.epoch, &sha256);
        self.plans.entry(key.clone()).or_insert_with(|| plan.clone());
        ObjectRef { key, sha256 }
    }

    /// The plan that `pin` names, if its digest is right.
    pub fn plan(&self, pin: &ObjectRef) -> Option<&Plan> {
        self.plans.get(&pin.key).filter(|plan| wire::plan_digest(plan) == pin.sha256)
    }

    /// Writes a snapshot's data, then its manifest.
    pub fn put_snapshot(&mut self, at: u64, manifest: &Manifest, content: Content) {
        self.contents.entry(manifest.sha256).or_insert(content);
        self.manifests.entry(manifest.key()).or_insert_with(|| (at, manifest.clone()));
    }

    /// Copies a snapshot of an ended incarnation into the present one, as `snapshot adopt` does.
    pub fn copy_snapshot(&mut self, at: u64, old: Manifest, ctrl: &ClusterRecord) -> Manifest {
        let copy = Manifest {
            inc: ctrl.inc,
            data: wire::Keys::data(ctrl.inc, &old.sha256.short()),
            cluster_id: ctrl.cluster_id.unwrap_or(ClusterId(0)),
            reason: SnapshotTrigger::Adopted,
            member: None,
            ..old
        };
        self.put_snapshot(at, &copy, self.contents[&copy.sha256].clone());
        copy
    }

    /// Gives a salvage another digest if a damaged snapshot has the same. Real salvages never have the same.
    pub fn distinguish(&self, manifest: &mut Manifest) {
        while manifest.reason == SnapshotTrigger::Salvage
            && self.contents.get(&manifest.sha256).is_some_and(|content| !content.sound)
        {
            manifest.sha256 = Digest::of(manifest.key().as_bytes());
            manifest.data = wire::Keys::data(manifest.inc, &manifest.sha256.short());
        }
    }

    /// The manifests of an incarnation that a LIST shows if it misses what was written after `until`. Those
    /// that `pointers` name are always included.
    pub fn manifests(&self, inc: u64, until: u64, pointers: &[String]) -> Vec<Manifest> {
        let of_it = self.manifests.iter().filter(|(_, (_, manifest))| manifest.inc == inc);
        let shown = of_it.filter(|(key, (at, _))| *at <= until || pointers.contains(key));
        shown.map(|(_, (_, manifest))| manifest.clone()).collect()
    }

    /// The highest state of the lock table that plans and manifests show.
    pub fn highest_state(&self) -> TableState {
        let keys = self.plans.keys().chain(self.manifests.keys());
        keys.filter_map(|key| wire::Keys::reached_by(key))
            .fold(TableState::default(), TableState::furthest)
    }

    /// All plans, each with its key and digest.
    pub fn plans(&self) -> Vec<(ObjectRef, Plan)> {
        let pin =
            |key: &String, plan| ObjectRef { key: key.clone(), sha256: wire::plan_digest(plan) };
        self.plans.iter().map(|(key, plan)| (pin(key, plan), plan.clone())).collect()
    }

    /// The content of a snapshot, if it can be read.
    pub fn sound(&self, sha256: &Digest) -> Option<&Content> {
        self.contents.get(sha256).filter(|content| content.sound)
    }
}

/// Whether the effect needs the bucket.
pub const fn needs_bucket(effect: &Effect) -> bool {
    match effect {
        Effect::Table(effect) => {
            !matches!(effect, TableEffect::ReadRecords | TableEffect::Write(_))
        }
        Effect::ReadVotes | Effect::ExchangeVotes(..) => true,
        Effect::Data(effect) => !matches!(effect, DataEffect::OpenCopy),
        Effect::Draft(effect) => matches!(effect, DraftEffect::Prepare(_)),
        _ => false,
    }
}
