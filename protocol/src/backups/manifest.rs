//! A manifest: the JSON object that describes one snapshot in the bucket. A snapshot exists once its manifest
//! is written; data without a manifest is deleted later.

use crate::{
    cluster::{ClusterId, Digest, MemberId, SeatId},
    observation::{ContentCheck, EntryId},
    version::EtcdVersion,
};
use alloc::{string::String, vec::Vec};

/// Describes one verified snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Manifest {
    /// The cluster's uid.
    pub uid: String,
    /// The incarnation that the data is from.
    pub inc: u64,
    /// The key of its data, below the cluster's prefix.
    pub data: String,
    /// The SHA-256 of the database file.
    pub sha256: Digest,
    /// The size of the database file in bytes.
    pub size: u64,
    /// The revision of the key space, read from the file.
    pub revision: u64,
    /// The number of keys at that revision, if they could be counted.
    pub live_keys: Option<u64>,
    /// How many of them have no lease, if they could be counted.
    pub unleased_keys: Option<u64>,
    /// etcd's `HashKV` and its revision, if etcd was [asked](crate::turn::SaveRequest::hashes) and answered.
    pub check: Option<ContentCheck>,
    /// etcd's `raftAppliedIndex` when the snapshot began. The file holds at least this entry. Zero if
    /// unknown.
    pub applied: u64,
    /// The term of that entry: etcd's `raftTerm` is the term of the last entry that it applied ([SRC]
    /// etcdserver/server.go).
    pub term: u64,
    /// The etcd cluster id of the incarnation.
    pub cluster_id: ClusterId,
    /// The seat whose agent took the snapshot.
    pub taken_by: SeatId,
    /// The etcd member whose data it holds; `None` if unknown.
    pub member: Option<MemberId>,
    /// The version of that etcd, such as `3.5.30`.
    pub etcd_version: String,
    /// The oldest etcd that can open it, such as 3.6.0; `None` if no limit is known.
    pub min_etcd: Option<EtcdVersion>,
    /// Why it was taken.
    pub reason: SnapshotTrigger,
    /// The keys of the earlier data of its chain, the oldest first. Empty for a full snapshot.
    pub needs: Vec<String>,
    /// etcd's compact revision when `check` was made. Two hashes can be compared only if both revisions are
    /// equal.
    pub compact: Option<u64>,
    /// Why no restore chooses it without an operator, if so.
    pub doubt: Option<Doubt>,
    /// When it was taken, in seconds since 1970 by the agent's clock. Retention may keep a snapshot because of
    /// this time, but deletes none that the bucket's clock would keep.
    pub taken: Option<u64>,
}

/// Why a snapshot was taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SnapshotTrigger {
    /// The interval has passed.
    Timer,
    /// An operator asked for it.
    Hand,
    /// The quorum seems to be lost, and this member still answers.
    Suspicion,
    /// It saves the data of a stopped member.
    Salvage,
    /// It is the first of a new incarnation.
    Opened,
    /// It saves the data that a rollback replaces.
    BeforeRollback,
    /// An operator adopted it from another cluster or tool.
    Adopted,
}

/// Why a complete snapshot is doubtful. It is kept, and no restore uses it until an operator adopts it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Doubt {
    /// It holds no unleased keys, and the one before did.
    Empty,
    /// More than half of the keys are gone since the one before. Leased keys are left out if possible.
    Shrunk,
    /// Its revision is lower than that of the one before.
    Rewound,
    /// Another member holds other data at the same revision.
    Differs,
    /// etcd reports a CORRUPT alarm.
    Corrupt,
    /// It holds the whole log of a stopped member, whose last entries were perhaps never committed. A restore
    /// still chooses it, unless another snapshot ends in a later term (`recovery/source.rs`).
    Uncommitted,
}

impl Doubt {
    /// The reason in a clause, for operators.
    pub const fn sentence(self) -> &'static str {
        match self {
            Self::Empty => "it holds no unleased keys, but the previous snapshot did",
            Self::Shrunk => "more than half of the keys are gone since the previous snapshot",
            Self::Rewound => "its revision is lower than that of the previous snapshot",
            Self::Differs => "another member held different data at the same revision",
            Self::Corrupt => {
                "etcd raised a CORRUPT alarm, which is part of this snapshot and may block all writes after a \
                 restore, until `etcdctl alarm disarm`"
            }
            Self::Uncommitted => "its last writes may never have been committed",
        }
    }
}

impl Manifest {
    /// The last raft entry that it is known to hold.
    pub const fn last_entry(&self) -> EntryId {
        EntryId { term: self.term, index: self.applied }
    }

    /// The manifest's key below the cluster's prefix, such as
    /// `inc/1/snap/00000000000000004242-0e5751c026e5.json`. Keys sort by revision.
    pub fn key(&self) -> String {
        Self::key_of(self.inc, self.revision, &self.sha256)
    }

    pub(crate) fn key_of(inc: u64, revision: u64, sha256: &Digest) -> String {
        alloc::format!("{}{revision:020}-{}.json", Self::folder(inc), sha256.short())
    }

    /// The incarnation in a key `inc/<incarnation>/...`.
    pub fn inc_of(key: &str) -> Option<u64> {
        key.strip_prefix("inc/")?.split_once('/')?.0.parse().ok()
    }

    /// The revision in the key of a manifest.
    pub(crate) fn revision_of(key: &str) -> Option<u64> {
        key.rsplit_once('/')?.1.split_once('-')?.0.parse().ok()
    }

    /// Whether a key below the cluster's prefix has the form of a manifest key of incarnation `inc`.
    pub fn is_key(key: &str, inc: u64) -> bool {
        let name = key.strip_prefix(&Self::folder(inc)).and_then(|name| name.strip_suffix(".json"));
        let Some((revision, digest)) = name.and_then(|name| name.split_once('-')) else {
            return false;
        };
        let is_revision =
            revision.len() == 20 && revision.bytes().all(|byte| byte.is_ascii_digit());
        is_revision && Digest::is_short(digest)
    }

    /// The folder of the manifests of incarnation `inc`.
    pub fn folder(inc: u64) -> String {
        alloc::format!("inc/{inc}/snap/")
    }
}
