//! The kinds of restore, and what each demands. `kind` decides which one applies.

use crate::cluster::SeatId;
use core::cell::OnceCell;

/// The kind of the restore that is under way, or that would begin now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RestoreKind {
    /// Absent nodes may have data that is wanted, so by default a majority of the nodes must take part.
    Ordinary,
    /// Witness mode, and no absent node has anything that is wanted, as in a rollback.
    AnySite,
    /// Witness mode: the votes show that one half can go on alone, but its fences are still to come.
    ExpectedFailover,
    /// Witness mode: the fenced logs of one half hold every write that is ever acknowledged.
    Failover,
}

/// What a restore demands.
pub(crate) struct Terms {
    pub(super) kind: RestoreKind,
    /// How many nodes must take part.
    pub(crate) min_nodes: usize,
    /// How many nodes must take part if a committed plan is replaced.
    pub(crate) min_nodes_to_replan: usize,
    /// How many revisions it may lose, unless an operator has named the snapshot. `None`: any number.
    pub(crate) max_loss: Option<u64>,
    /// The revision that its source must reach, whatever `max_loss` permits.
    pub(crate) min_revision: Option<u64>,
}

impl Terms {
    pub(crate) fn is_failover(&self) -> bool {
        self.kind == RestoreKind::Failover
    }

    pub(crate) const fn ends_in_failover(&self) -> bool {
        matches!(self.kind, RestoreKind::ExpectedFailover | RestoreKind::Failover)
    }
}

/// What a view has decided. Most turns have no restore in sight, so it is decided on first use.
#[derive(Default)]
pub(crate) struct Decided {
    pub(super) terms: OnceCell<Terms>,
    /// The survivor that goes first. It is decided after the terms, on which it depends.
    pub(super) survivor: OnceCell<Option<SeatId>>,
}
