//! The JSON documents of `snapshot ls`, `inspect` and `prune`. Fields may be added, but never changed or
//! removed.

use protocol::{manifest::Manifest, registry::Adoption, retention};
use serde::{Deserialize, Serialize};

/// `requorum.snapshots/1`: the list of snapshots.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SnapshotListDocument {
    /// Always `requorum.snapshots/1`.
    pub schema: &'static str,
    /// Id of the cluster.
    pub uid: String,
    /// Its current incarnation.
    pub inc: u64,
    /// The snapshots, newest first.
    pub snapshots: Vec<ListedSnapshot>,
    /// Keys of manifests that can't be read.
    pub unreadable: Vec<String>,
}

/// One snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ListedSnapshot {
    /// Its manifest's key.
    pub key: String,
    /// Its short name: the beginning of its digest.
    pub id: String,
    /// It is the last state of an old member, which no restore chooses by itself.
    pub old_member: bool,
    /// The incarnation that it belongs to.
    pub inc: u64,
    /// Its revision.
    pub revision: u64,
    /// Number of keys at that revision, if they were counted.
    pub live_keys: Option<u64>,
    /// How many of them have no lease, if they were counted.
    pub unleased_keys: Option<u64>,
    /// Size of the file in bytes.
    pub size: u64,
    /// The file's digest.
    pub sha256: String,
    /// `full` or `incremental`.
    pub format: &'static str,
    /// Seconds since 1970, by the clock of the machine that saved it.
    pub taken: Option<u64>,
    /// Name of the member whose data it has.
    pub taken_by: Option<String>,
    /// Why it was saved.
    pub reason: &'static str,
    /// Why it is doubtful, or null. No restore uses a doubtful snapshot by itself.
    pub doubt: Option<&'static str>,
    /// Who adopted it, or null.
    pub adopted: Option<AdoptionDocument>,
    /// A restore may use it, because it is not doubtful or an operator adopted it.
    pub trusted: bool,
    /// A restore would use this one now.
    pub newest: bool,
}

/// An operator's permission to restore a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdoptionDocument {
    /// The file's digest, 64 hexadecimal digits.
    pub sha256: String,
    /// Name of the operator.
    pub by: String,
    /// How the operator knows that it is right.
    pub because: String,
    /// Seconds since 1970, by the clock of the machine where the operator ran the command.
    pub said: Option<u64>,
}

impl From<&Adoption> for AdoptionDocument {
    fn from(adoption: &Adoption) -> Self {
        let Adoption { sha256, inc: _, by, because, unix_time: said } = adoption.clone();
        Self { sha256: sha256.to_string(), by, because, said }
    }
}

impl SnapshotListDocument {
    /// An empty list.
    pub fn new(uid: &str, inc: u64) -> Self {
        let (snapshots, unreadable) = (Vec::new(), Vec::new());
        Self { schema: "requorum.snapshots/1", uid: uid.to_owned(), inc, snapshots, unreadable }
    }
}

impl ListedSnapshot {
    /// Makes the entry from a manifest and what the records say about it.
    pub fn new(manifest: &Manifest, by: Option<String>, trusted: bool, newest: bool) -> Self {
        Self {
            key: manifest.key(),
            id: manifest.sha256.short(),
            old_member: manifest.etcd_version == protocol::old_members::OLD_MEMBER,
            inc: manifest.inc,
            revision: manifest.revision,
            live_keys: manifest.live_keys,
            unleased_keys: manifest.unleased_keys,
            size: manifest.size,
            sha256: manifest.sha256.to_string(),
            format: if manifest.needs.is_empty() { "full" } else { "incremental" },
            taken: manifest.taken,
            taken_by: by,
            reason: manifest.reason.name(),
            doubt: manifest.doubt.map(protocol::manifest::Doubt::name),
            adopted: None,
            trusted,
            newest,
        }
    }
}

/// `requorum.snapshot/1`: one snapshot and its objects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SnapshotPartsDocument {
    /// Always `requorum.snapshot/1`.
    pub schema: &'static str,
    /// The same fields as in the list.
    #[serde(flatten)]
    pub listed: ListedSnapshot,
    /// Version of the etcd that it was taken from.
    pub etcd_version: String,
    /// The oldest etcd that can open it; null if no limit is known.
    pub min_etcd: Option<String>,
    /// etcd's cluster id.
    pub cluster_id: String,
    /// etcd's HashKV at its revision, in hexadecimal digits, if it is known.
    pub hash_kv: Option<String>,
    /// etcd's compact revision at that time.
    pub compact_revision: Option<u64>,
    /// The snapshot contains at least all entries up to this `raftAppliedIndex`.
    pub applied_index: u64,
    /// The objects that it consists of, the full snapshot first.
    pub objects: Vec<ObjectDocument>,
}

/// An object of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ObjectDocument {
    /// Its key.
    pub key: String,
    /// Its size in bytes; null if it is not in the bucket.
    pub size: Option<u64>,
}

impl SnapshotPartsDocument {
    /// Makes the document without the objects.
    pub fn new(listed: ListedSnapshot, manifest: &Manifest) -> Self {
        Self {
            schema: "requorum.snapshot/1",
            listed,
            etcd_version: manifest.etcd_version.clone(),
            min_etcd: manifest.min_etcd.map(|version| version.to_string()),
            cluster_id: manifest.cluster_id.to_string(),
            hash_kv: manifest.check.map(|check| format!("{:08x}", check.hash_kv)),
            compact_revision: manifest.compact,
            applied_index: manifest.applied,
            objects: Vec::new(),
        }
    }
}

/// `requorum.pruned/1`: what was kept and what was deleted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PruneDocument {
    /// Always `requorum.pruned/1`.
    pub schema: &'static str,
    /// Nothing was deleted. The document shows what would be.
    pub dry_run: bool,
    /// Each snapshot.
    pub snapshots: Vec<PrunedSnapshotDocument>,
    /// Keys of deleted data that no snapshot needed.
    pub garbage: Vec<String>,
    /// Objects that the store refused to delete.
    pub refused: Vec<RefusedDeletion>,
}

/// An object that the store refused to delete.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct RefusedDeletion {
    /// Its key.
    pub key: String,
    /// The store's reason.
    pub because: String,
}

/// Whether one snapshot was kept.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PrunedSnapshotDocument {
    /// Its manifest's key.
    pub key: String,
    /// It was kept.
    pub kept: bool,
    /// Why it was kept.
    pub because: Option<&'static str>,
}

impl PrunedSnapshotDocument {
    /// Makes the entry from retention's decision and the deletions that the store refused.
    pub fn new(
        key: &str,
        verdict: retention::RetentionDecision,
        refused: &[RefusedDeletion],
    ) -> Self {
        let is_refused = refused.iter().any(|refused| refused.key == key);
        let because = match verdict {
            retention::RetentionDecision::Keep(why) => Some(why.reason()),
            retention::RetentionDecision::Drop => {
                is_refused.then_some("it is no longer needed, but the store refused to delete it")
            }
        };
        Self { key: key.to_owned(), kept: because.is_some(), because }
    }
}

impl PruneDocument {
    /// Makes the document.
    pub fn new(
        dry_run: bool,
        snapshots: Vec<PrunedSnapshotDocument>,
        garbage: Vec<String>,
        refused: Vec<RefusedDeletion>,
    ) -> Self {
        Self { schema: "requorum.pruned/1", dry_run, snapshots, garbage, refused }
    }
}
