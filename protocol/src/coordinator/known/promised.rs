//! Remembers the time that `status` has named, so that it does not move (`advice/promise.rs`).

use crate::{
    cluster::{MemberId, SeatId},
    time::Moment,
};
use alloc::collections::BTreeSet;

/// What this agent has promised since the cluster was last healthy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Promised {
    pub(crate) serves: bool,
    /// What the time allows for. Only a further failure, a node that returns, or a quorum gained or lost begins a new promise.
    pub(crate) failures: BTreeSet<(SeatId, Failure)>,
    /// The seats whose agents were silent, and have voted since.
    pub(crate) returned: BTreeSet<SeatId>,
    pub(crate) by: Option<Moment>,
    /// Since when no time could have been given.
    pub(crate) undecided_since: Option<Moment>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Failure {
    Down,
    Silent,
    /// Of this voter, if the seat has one. The loss of its successor is a further failure.
    DataLost(Option<MemberId>),
}
