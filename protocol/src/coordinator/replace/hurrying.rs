//! Decides how often an agent reads and retries while a seat lacks its voter (docs/protocol/timing.md#pace).
//!
//! Each step of a replacement waits for a record, a vote or etcd. Until the last one, a further failure is an outage.

use crate::{coordinator::cluster_view::ClusterView, registry::Phase, time::Span};

impl ClusterView<'_> {
    /// Whether a seat lacks its voter, and the record or a seat's agent has changed lately. A replacement that stands
    /// still is not worth five reads a second.
    pub(crate) fn hurries_replacement(&self) -> bool {
        let (ctrl, since) = (self.ctrl, &self.core.known.since);
        let serves =
            ctrl.opened && matches!(ctrl.phase, Phase::Idle | Phase::Open | Phase::Healing);
        let lacks_voter = ctrl.op.is_some() || ctrl.seats.iter().any(|it| !ctrl.is_member(it.id));
        let owners = since.owner.values().map(|(_, at)| *at);
        let mut changes = owners.chain(since.version.map(|(_, at)| at));
        serves
            && lacks_voter
            && ctrl.paused.is_none()
            && !self.core.observes
            && changes.any(|at| self.now.since(at) < self.timers().fence)
    }

    /// Whether this machine's learner may start or be promoted at any moment.
    pub(crate) fn hurries_own_learner(&self) -> bool {
        let op = self.ctrl.op.as_ref();
        op.is_some_and(|op| op.seat_id == self.seat_id && op.stage.may_start())
            && self.hurries_replacement()
    }

    /// `usual`, or less while a replacement is hurried.
    pub(crate) fn hurried(&self, usual: Span) -> Span {
        if self.hurries_replacement() { usual.min(self.timers().hurried_step()) } else { usual }
    }
}
