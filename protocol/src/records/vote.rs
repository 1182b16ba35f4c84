//! A vote: the object in which an agent reports the health of its member. The other agents read it from the
//! bucket (`docs/protocol/detection.md#failure-detection`).
//!
//! A vote may cause an attempt to restore the cluster, but it proves nothing. It has a sequence number instead of a
//! timestamp. The reader decides whether it is fresh, so a wrong clock or a late write can't make an old vote look new.

use crate::{
    cluster::{Instance, Nonce, SeatId},
    manifest::Doubt,
    time::Span,
    version::InstalledVersions,
};
use alloc::string::String;

/// What an agent reports about its member.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Vote {
    /// The seat of the member.
    pub seat_id: SeatId,
    /// The agent's machine.
    pub instance: Instance,
    /// The agent's process.
    pub nonce: Nonce,
    /// The sequence number, which increases with each vote of this process.
    pub seq: u64,
    /// The incarnation that the vote is about.
    pub inc: u64,
    /// The member's health.
    pub health: Health,
    /// Whether its member runs in quarantine.
    pub quarantined: bool,
    /// The highest revision that this agent, or an earlier process of it, read from the member in this
    /// incarnation; zero if none.
    pub revision: u64,
    /// The key of the newest manifest that the agent wrote or verified.
    pub manifest: Option<String>,
    /// Why that snapshot is doubtful, if it is. Other agents only show this.
    pub doubt: Option<Doubt>,
    /// A setting of the node that overrides how the agent would start etcd. No restore uses such a node.
    pub conflict: Option<String>,
    /// How much disk space the node's last task lacked, with figures. Other agents show this, and wait for the node.
    pub full: Option<String>,
    /// The versions of the node's etcd and etcdutl.
    pub versions: InstalledVersions,
    /// The error with which etcd ended, if it does not run.
    pub etcd_error: Option<String>,
    /// How the agent reaches the stores; `None` if it is older than 0.5.0.
    pub stores: Option<StoreAccess>,
    /// The last raft index that the member applied, while its seat is getting a new member; 0 if it does not answer.
    /// Nothing else shows that a learner is in contact with etcd's leader, because it serves no linearizable read.
    pub learner_applied: Option<u64>,
    /// Set if this agent is at the slow pace, or the cluster has been healthy long enough for it. The value is the
    /// longest poll interval of the lock table that the agent's settings allow.
    pub calm: Option<Span>,
    /// The member has failed, and nothing on its machine rules out an early attempt
    /// (`docs/protocol/detection.md#early-attempts`).
    pub allows_early: bool,
}

/// How an agent reaches the stores. Only one atomic lock table keeps both sites from going on alone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct StoreAccess {
    /// The endpoint and name of the bucket.
    pub bucket: String,
    /// The same for the table in DynamoDB, whether or not the cluster uses it.
    pub table: String,
    /// `REQUORUM_LOCK_NOT_ATOMIC=allow`.
    pub allows_not_atomic: bool,
}

/// The health of a member, as its agent sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Health {
    /// It served a linearizable read, so there is a quorum.
    Healthy,
    /// It runs, but there is no quorum.
    NoQuorum,
    /// It is stopped, and its data is there.
    Stopped,
    /// An operator stopped it, and its data is there.
    StoppedByOperator,
    /// Its data is lost.
    DataLost,
    /// This seat never ran a member of this incarnation.
    NeverRan,
    /// The volume with its data is not mounted.
    Unmounted,
    /// The member's health could not be determined.
    Unknown,
}

impl Health {
    /// Whether this vote counts as a failure. A member that an operator stopped has not failed: the operator
    /// starts it again.
    pub const fn is_failure(self) -> bool {
        matches!(self, Self::NoQuorum | Self::Stopped | Self::DataLost | Self::NeverRan)
    }

    /// Whether no etcd runs there.
    pub const fn is_stopped(self) -> bool {
        matches!(
            self,
            Self::Stopped
                | Self::StoppedByOperator
                | Self::DataLost
                | Self::NeverRan
                | Self::Unmounted
        )
    }
}
