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

/// The directories below `.requorum/old` that an agent made. All calls may wait for the disk.
pub trait OldMembers: Send + Sync {
    /// All of them, sorted by their names.
    fn list(&self) -> io::Result<Vec<OldMember>>;
    /// Records when one was first seen.
    fn mark_seen(&self, old: &OldMember, now: u64) -> io::Result<()>;
    /// Whose log it has.
    fn owner(&self, old: &OldMember) -> io::Result<(ClusterId, MemberId)>;
    /// etcd's tools, with this member in the place of the live one, and with a scratch directory of their own.
    fn tools(&self, old: &OldMember) -> Arc<dyn Snapshots>;
    /// Fails if its directory has anything that a snapshot of it would not hold.
    fn check_removable(&self, old: &OldMember) -> io::Result<()>;
    /// Deletes it after that check, and what an interrupted call left of another one.
    fn remove(&self, old: &OldMember) -> io::Result<()>;
}
