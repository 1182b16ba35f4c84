//! The old members of this node: data that a restore or a replacement moved to `.requorum/old`.

use crate::snapshots::Snapshots;
use protocol::cluster::{ClusterId, MemberId};
use std::{io, path::PathBuf, sync::Arc};

/// One old member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OldMember {
    /// Its directory.
    pub dir: PathBuf,
    /// The incarnation in the directory's name.
    pub inc: u64,
    /// Its size on the disk.
    pub bytes: u64,
    /// When it was first seen, in seconds since 1970; `None`: not yet.
    pub seen: Option<u64>,
}

/// The directories below `.requorum/old` that an agent made. All calls may block on disk I/O.
pub trait OldMembers: Send + Sync {
    /// Lists the old members, sorted by name.
    fn list(&self) -> io::Result<Vec<OldMember>>;
    /// Records when `old` was first seen.
    fn mark_seen(&self, old: &OldMember, now: u64) -> io::Result<()>;
    /// The cluster id and member id in the log of `old`.
    fn owner(&self, old: &OldMember) -> io::Result<(ClusterId, MemberId)>;
    /// etcd's tools, working on `old` instead of the live member, with a separate scratch directory.
    fn tools(&self, old: &OldMember) -> Arc<dyn Snapshots>;
    /// Fails if the directory of `old` contains anything that a snapshot would not preserve.
    fn check_removable(&self, old: &OldMember) -> io::Result<()>;
    /// Deletes `old` if `check_removable` passes. Also deletes the leftovers of an interrupted removal.
    fn remove(&self, old: &OldMember) -> io::Result<()>;
}
