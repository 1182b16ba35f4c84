//! What a commit records about the last incarnation that served clients. If the source turns out to be unreadable,
//! the next attempt chooses again from these facts (`docs/protocol/snapshots.md#after-the-commit`).

use super::ClusterRecord;
use crate::{
    cluster::{ClusterId, SeatId},
    observation::EntryId,
};
use alloc::vec::Vec;

/// The last incarnation before the present one that served clients.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Predecessor {
    /// The incarnation whose commit recorded this. Older agents leave it in place when they commit.
    pub of: u64,
    /// The predecessor's incarnation number.
    pub inc: u64,
    /// The predecessor's etcd cluster id.
    pub cluster_id: ClusterId,
    /// The members whose data the source holds, the best first.
    pub survivors: Vec<Survivor>,
    /// The other seats that may still have the predecessor's data. No operator has given that data up.
    pub unsaved: Vec<SeatId>,
    /// The predecessor ended with an intact quorum, by a rollback or a move, or in a failover.
    pub was_intact: bool,
    /// A lower bound on the number of the predecessor's revisions that the source lacks.
    pub loss: u64,
    /// An operator named the source.
    pub is_named: bool,
}

/// A member that had data when its incarnation ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Survivor {
    /// Its seat.
    pub seat_id: SeatId,
    /// The last entry that a salvage of it holds.
    pub last: EntryId,
    /// The member had its log, and not only its database.
    pub has_log: bool,
}

impl ClusterRecord {
    /// The predecessor of the present incarnation, if its commit recorded one.
    pub fn predecessor(&self) -> Option<&Predecessor> {
        self.predecessor.as_deref().filter(|predecessor| predecessor.of == self.inc)
    }
}
