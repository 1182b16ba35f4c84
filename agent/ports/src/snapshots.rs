//! Works on snapshot files with etcd's own tools: inspect, restore, salvage and rehearse.
//!
//! If a tool panics on a file, the file is bad. Only copies of a member's data are opened for writing.

use crate::{
    chunk_source::{ChunkSource, SizeAndDigest},
    keys::KeyHistory,
};
use async_trait::async_trait;
use protocol::{
    cluster::{ClusterId, Digest},
    observation::{ContentCheck, EntryId},
    plan::Plan,
    turn::{Failure, FailureKind},
    version::{EtcdVersion, MIN_ETCDUTL},
};
use std::path::{Path, PathBuf};

/// The first version that can listen on a unix socket with a path, where a restored member starts.
const QUARANTINE: EtcdVersion = EtcdVersion(3, 5, 13);
/// The first version in which a learner's promotion survives an upgrade to 3.6.
const PROMOTION: EtcdVersion = EtcdVersion(3, 5, 26);

/// Whether the tools of this etcd version, such as `3.5.30` or `3.6.0-rc.1`, can do what a restore needs.
pub fn supports_restore(version: &str) -> bool {
    is_at_least(version, MIN_ETCDUTL)
}

/// Whether an etcd of this version can start restored members.
pub fn supports_quarantine(version: &str) -> bool {
    is_at_least(version, QUARANTINE)
}

/// Whether an etcd of this version can be upgraded to the next minor one without losing a promotion.
pub fn keeps_promotions(version: &str) -> bool {
    is_at_least(version, PROMOTION)
}

fn is_at_least(version: &str, least: EtcdVersion) -> bool {
    EtcdVersion::parse(version) >= Some(least)
}

/// What `etcdutl snapshot status` reports, and whether the file matches the sha256 at its end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InspectedSnapshot {
    /// Revision of the key space in the file.
    pub revision: u64,
    /// Number of revisions in the key space. This is more than the number of existing keys.
    pub total_keys: u64,
    /// The file ends with a sha256 of itself, and it matches.
    pub trailer_matches: bool,
    /// The oldest etcd that can open it, such as 3.6.0; `None` if no limit is known.
    pub min_etcd: Option<EtcdVersion>,
}

/// A restored member whose content matches its snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestoredMember {
    /// A digest of its key space with all revisions.
    pub content: Digest,
    /// The oldest etcd that can open the snapshot; `None` if no limit is known.
    pub min_etcd: Option<EtcdVersion>,
}

/// What was salvaged of a stopped member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SalvagedData {
    /// The last entry of its log.
    pub last: EntryId,
    /// Whether the member knew that all of its log was committed.
    pub committed: bool,
}

/// What the manifest records about a snapshot's content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordedContent {
    /// Revision of the key space in the file.
    pub revision: u64,
    /// The member's content at that revision. The rehearsal compares the hash.
    pub check: Option<ContentCheck>,
    /// The compact revision that belongs to the hash; 0 if the key space was never compacted.
    pub compact: Option<u64>,
    /// Number of keys at that revision.
    pub live_keys: Option<u64>,
}

/// The result of a rehearsal. The revision was as expected, unless etcd required authentication, in which case nothing
/// could be compared.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RehearsalResult {
    /// HashKV, compared after a restore without a revision bump.
    pub hash_kv: Comparison,
    /// The number of keys, compared after a restore with a revision bump, as for a new incarnation.
    pub live_keys: Comparison,
}

/// The result of a comparison that found no difference.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Comparison {
    /// Equal.
    Same,
    /// It could not be compared, for this reason.
    Unknown(String),
}

/// A file whose digest was checked, so etcd's tools need not hash it again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifiedFile(PathBuf);

impl VerifiedFile {
    /// Marks `file` as verified; `None` unless its digest `found` equals `wanted`.
    pub fn new(file: &Path, found: &Digest, wanted: &Digest) -> Option<Self> {
        (found == wanted).then(|| Self(file.to_owned()))
    }

    /// Its path.
    pub fn path(&self) -> &Path {
        &self.0
    }
}

/// Why a snapshot could not be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotError {
    /// The file is damaged or not a snapshot.
    #[error("{0}")]
    Bad(String),
    /// The disk is full.
    #[error("{0}")]
    NoSpace(String),
    /// A tool could not be run.
    #[error("{0}")]
    Failed(String),
}

/// etcd's tools, and the place for temporary files.
#[async_trait]
pub trait Snapshots: Send + Sync {
    /// Checks that all tools for a restore and a salvage exist and are new enough.
    async fn tools(&self) -> Result<(), SnapshotError>;
    /// Checks a file: the digest at its end, its structure and its revision.
    async fn inspect(&self, file: &Path) -> Result<InspectedSnapshot, SnapshotError>;
    /// Like `inspect`, for a file that [`Self::salvage`] or [`Self::salvage_replaced`] has just written. etcd checked
    /// its structure when it opened the copy, and the digest was just computed.
    async fn inspect_salvaged(&self, file: &Path) -> Result<InspectedSnapshot, SnapshotError> {
        self.inspect(file).await
    }
    /// Size and digest of a file that [`Self::salvage`] has just written, if it is unchanged.
    fn known_digest(&self, _file: &Path) -> Option<SizeAndDigest> {
        None
    }
    /// Restores `file` for the member `name` of the plan to `.requorum/new/<plan>/`: with a fresh cluster token, a
    /// revision bump and `--mark-compacted`. The result is fsynced and then marked as complete. An existing result is
    /// kept if complete, and rebuilt otherwise. etcd's own digest in the file is not checked, because the file's digest
    /// was.
    async fn restore(
        &self,
        file: &VerifiedFile,
        name: &str,
        plan: &Plan,
        digest: Digest,
    ) -> Result<(), SnapshotError>;
    /// Checks that the member in `.requorum/new/<digest>` has exactly the key space of `file`, and the plan's bumped
    /// revision. No etcd is started. A difference fails as [`SnapshotError::Bad`].
    async fn compare_restored(
        &self,
        file: &VerifiedFile,
        plan: &Plan,
        digest: Digest,
    ) -> Result<RestoredMember, SnapshotError>;

    /// Makes a snapshot from a copy of the stopped member's data and writes it to `file`, below
    /// [`Snapshots::scratch`]. It contains the whole log, including entries that the member did not know to
    /// be committed.
    async fn salvage(&self, file: &Path) -> Result<SalvagedData, SnapshotError>;
    /// Like `salvage`, for the member of this etcd cluster that a restore has moved to `.requorum/old`.
    async fn salvage_replaced(
        &self,
        cluster_id: ClusterId,
        file: &Path,
    ) -> Result<SalvagedData, SnapshotError>;
    /// Makes a snapshot from the database of a member without a log and writes it to `file`, below
    /// [`Snapshots::scratch`]. It contains the log up to entry `last`.
    async fn salvage_database(&self, file: &Path, last: u64) -> Result<(), SnapshotError>;
    /// Tests whether etcd starts with a copy of the stopped member's data. It fails as [`SnapshotError::Bad`]
    /// only if etcd refuses the content.
    async fn open_copy(&self) -> Result<(), SnapshotError>;
    /// Tests that `file` can be restored: it restores the file twice below [`Snapshots::scratch`], starts etcd with
    /// each result and compares the content. A difference fails as [`SnapshotError::Bad`]. No files are left behind. It
    /// needs space for one restored database and etcd's log. A second rehearsal waits for the first.
    async fn rehearse(
        &self,
        file: &Path,
        expected: &RecordedContent,
    ) -> Result<RehearsalResult, SnapshotError>;
    /// Opens a file to read its keys. No tool of etcd is needed.
    async fn keys(&self, file: &VerifiedFile) -> Result<Box<dyn KeyHistory>, SnapshotError>;
    /// Changes `file`, below [`Snapshots::scratch`], into a snapshot of its keys at an earlier revision. Keys whose
    /// lease is no longer in the file would never expire, so they are left out. Returns the number of such keys.
    async fn rewind(&self, file: &Path, revision: u64) -> Result<u64, SnapshotError>;
    /// Reads a file in chunks.
    async fn read_chunks(&self, file: &Path) -> Result<Box<dyn ChunkSource>, SnapshotError>;
    /// Free bytes where temporary files are written; `None` if unknown.
    fn free_space(&self) -> Option<u64>;
    /// Bytes of memory that a new process can get without swapping; `None` if unknown.
    fn free_memory(&self) -> Option<u64>;
    /// The size of that file system in bytes; `None` if unknown.
    fn volume_size(&self) -> Option<u64>;
    /// A directory for temporary files on the file system of the data directory.
    fn scratch(&self) -> PathBuf;
    /// Removes what a killed agent left in that directory. No other agent may be using it.
    async fn clear_scratch(&self) -> Result<(), SnapshotError>;
}

impl From<SnapshotError> for Failure {
    fn from(error: SnapshotError) -> Self {
        let kind = match &error {
            SnapshotError::Bad(_) => FailureKind::Bad,
            SnapshotError::NoSpace(_) => FailureKind::NoSpace,
            SnapshotError::Failed(_) => FailureKind::Unavailable,
        };
        Self { kind, text: error.to_string() }
    }
}

#[cfg(test)]
mod tests {
    use super::supports_restore;

    #[test]
    fn versions_compare_as_numbers() {
        assert!(
            supports_restore("3.5.10")
                && supports_restore("3.5.30")
                && supports_restore("3.6.0-rc.1")
        );
        for old in ["3.5.9", "3.4.30", "3.5", "", "3.5.10.1", "3.x.11"] {
            assert!(!supports_restore(old), "{old}");
        }
    }
}
