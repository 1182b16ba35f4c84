//! Where a cluster's lock table is, and when it may be moved to the other store
//! (`docs/protocol/lock-table.md#moving-the-lock-table`).

use crate::{
    cluster::SeatId,
    observation::TableState,
    pace::AgentPace,
    registry::{ClusterRecord, Phase, Records},
    vote::Vote,
};
use alloc::{format, string::String, sync::Arc};

/// The store that holds a lock table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockKind {
    /// Rows of a DynamoDB table.
    DynamoDb,
    /// One object in the cluster's bucket.
    S3,
}

/// Where the rows of a cluster are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LockAddress {
    /// The store.
    pub kind: LockKind,
    /// The number of times the lock table was moved. Of two addresses of a cluster, the one with more moves is the
    /// later one.
    pub moves: u64,
    /// The random id of the last move, if there was one.
    pub move_id: Option<String>,
}

impl LockAddress {
    /// The address of a cluster that was founded in this store.
    pub const fn first(kind: LockKind) -> Self {
        Self { kind, moves: 0, move_id: None }
    }

    /// The address after one more move.
    #[must_use]
    pub fn next(&self, kind: LockKind, move_id: String) -> Self {
        Self { kind, moves: self.moves + 1, move_id: Some(move_id) }
    }

    /// The partition key of the rows. Each move has its own, because a closed table is never opened again.
    pub fn partition(&self, uid: &str) -> String {
        self.move_id.as_ref().map_or_else(|| uid.into(), |id| format!("{uid}/{id}"))
    }
}

/// What is known when an operator wants to move the lock table.
#[derive(Clone, Copy, Debug)]
pub struct MoveFacts<'a> {
    /// The cluster record.
    pub ctrl: &'a ClusterRecord,
    /// All records, from the same read.
    pub records: &'a Records,
    /// The latest state of the lock table that this machine has seen.
    pub reached: TableState,
    /// The votes some periods ago.
    pub earlier_votes: &'a [Arc<Vote>],
    /// The votes now.
    pub votes: &'a [Arc<Vote>],
}

/// Why the lock table is not moved now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MoveRefusal {
    /// The table is an older copy.
    Outdated,
    /// A restore or a replacement is under way or was asked for, or the agents are not at the fast pace.
    Busy,
    /// The agent of the member with this name does not vote.
    Silent(String),
    /// The agent of the member with this name is too old to run beside this program.
    AgentTooOld(String),
}

impl MoveFacts<'_> {
    /// Why the table is not moved; `None` if it may be. A move must not delay a repair, and no agent may
    /// go on writing to the old table.
    pub fn refusal(&self) -> Option<MoveRefusal> {
        let ctrl = self.ctrl;
        if ctrl.reached().furthest(self.reached).furthest(self.records.reached()) != ctrl.reached()
        {
            return Some(MoveRefusal::Outdated);
        }
        let is_idle = ctrl.phase == Phase::Idle && ctrl.pace == AgentPace::Fast;
        if !is_idle || ctrl.op.is_some() || ctrl.request.is_some() {
            return Some(MoveRefusal::Busy);
        }
        ctrl.seats.iter().find_map(|seat| match self.fresh_vote(seat.id) {
            Some(vote) if vote.stores.is_some() => None,
            Some(_) => Some(MoveRefusal::AgentTooOld(seat.name.clone())),
            // a seat stays when its member is removed
            None => ctrl.is_member(seat.id).then(|| MoveRefusal::Silent(seat.name.clone())),
        })
    }

    /// The vote of the seat's owner, if its sequence number has increased.
    fn fresh_vote(&self, seat_id: SeatId) -> Option<&Vote> {
        let owner = self.records.seat(seat_id).owner.as_ref()?;
        let is_owners = |vote: &&Arc<Vote>| vote.seat_id == seat_id && vote.nonce == owner.nonce;
        let earlier = self.earlier_votes.iter().find(is_owners).map(|vote| vote.seq);
        let vote = self.votes.iter().find(is_owners)?;
        (Some(vote.seq) > earlier).then_some(vote)
    }
}
