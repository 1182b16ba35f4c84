//! Finds out which situations a search has reached. Without this check a model that never restores anything
//! would pass all invariants.
//!
//! In: states and writes. Out: one bit for each situation.

/// A situation that a search must reach, so that its result means something.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Coverage {
    /// A restored incarnation was opened to clients.
    Opened,
    /// That was done before any of its members had started.
    OpenedUnstarted,
    /// After a restore the cluster is complete and idle.
    Healed,
    /// An attempt was aborted.
    Aborted,
    /// After an abort, a quorum of the same incarnation runs again.
    RunsAgain,
    /// A second attempt was committed after the first was aborted.
    SecondAttempt,
    /// There is a fence of kind `consent`.
    Consented,
    /// There is a fence of kind `data-lost`.
    LostData,
    /// One agent led after another.
    TwoLeaders,
    /// The lock table refused a write.
    Refused,
    /// A write was applied after its sender had given it up.
    LateWrite,
    /// A member of an incarnation that is over counted a write as committed.
    LateAcknowledgement,
    /// A write was acknowledged before the commit or abort.
    Acknowledged,
    /// The agents were paused.
    Paused,
    /// A second agent process or another machine claimed a seat.
    Reseated,
    /// A member runs on another machine than before, because its volume was moved there.
    TakenOver,
    /// The cluster was restored on fewer nodes than a quorum of its seats.
    FewerNodes,
    /// An attempt began while a member was being removed.
    LeavingInterrupted,
}

impl Coverage {
    /// The bit of this situation.
    pub(super) const fn bit(self) -> u64 {
        1 << self as u64
    }
}

pub(super) fn bit_if(witness: Coverage, holds: bool) -> u64 {
    if holds { witness.bit() } else { 0 }
}
