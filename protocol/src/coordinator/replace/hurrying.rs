//! Decides how often an agent reads and retries while a seat lacks its voter (docs/protocol/timing.md#pace).
//!
//! Each step of a replacement waits for a record, a vote or etcd. Until the last one, a further failure is an outage.

use crate::{
    cluster::SeatId,
    coordinator::{cluster_view::ClusterView, pacing::EarlyExchange},
    registry::{Phase, Stage},
    time::Span,
    vote::Vote,
};

impl ClusterView<'_> {
    /// Whether a seat lacks its voter, and the record or a seat's agent has changed lately. A replacement that stands
    /// still is not worth five reads a second.
    pub(crate) fn hurries_replacement(&self) -> bool {
        let (ctrl, since) = (self.ctrl, &self.core.known.since);
        let serves =
            ctrl.opened && matches!(ctrl.phase, Phase::Idle | Phase::Open | Phase::Healing);
        let lacks_voter = ctrl.op.is_some()
            || ctrl.seats.iter().any(|it| !ctrl.is_member(it.id) || self.is_just_promoted(it.id));
        let owners = since.owner.values().map(|(_, at)| *at);
        let mut changes = owners.chain(since.version.map(|(_, at)| at));
        serves
            && lacks_voter
            && ctrl.paused.is_none()
            && !self.policy().observes
            && changes.any(|at| self.now.since(at) < self.timers().fence)
    }

    /// Whether a seat has just got its voter, which has not voted healthy yet. A new etcd may need seconds to answer.
    pub(crate) fn is_just_promoted(&self, seat_id: SeatId) -> bool {
        let promoted = self.core.known.since.promoted.filter(|(id, _)| *id == seat_id);
        promoted.is_some_and(|(_, at)| self.now.since(at) < self.timers().lin)
            && !self.is_healthy(seat_id)
    }

    /// Whether a replacement may be waiting for this machine's learner, or for its voter to reach the quorum.
    pub(crate) fn hurries_own_member(&self) -> bool {
        let op = self.ctrl.op.as_ref();
        let learns = op.is_some_and(|op| op.seat_id == self.seat_id && op.stage.may_start());
        let starts =
            self.ctrl.is_member(self.seat_id) && !self.is_stopped() && !self.reaches_quorum();
        (learns || starts) && self.hurries_replacement()
    }

    /// What this agent does between its regular votes while a replacement is hurried. Writes cost more than reads, so only
    /// a change is written at once, and only the leader looks for one, for a short time after each progress.
    pub(crate) fn early_exchange(&self) -> Option<EarlyExchange> {
        let votes = &self.core.known.votes;
        let is_due = self.now.since(votes.read_at()?) >= self.timers().hurry;
        (is_due && self.hurries_replacement()).then_some(())?;
        let is_promoting = self.ctrl.op.as_ref().is_some_and(|op| op.stage == Stage::Promoting);
        let awaited = |it: &Vote| (it.health, it.learner_applied.filter(|_| is_promoting));
        let own = self.my_vote().zip(votes.last(self.seat_id));
        if own.is_some_and(|(next, last)| awaited(&next) != awaited(last)) {
            return Some(EarlyExchange::Vote);
        }
        let since = &self.core.known.since;
        let progress =
            since.active.values().copied().chain(since.milestone.map(|(_, at)| at)).max();
        progress.filter(|at| self.now.since(*at) < self.timers().lin)?;
        let lease = self.ctrl.lease.as_ref();
        lease
            .filter(|it| !it.released && it.nonce == self.core.me.nonce)
            .map(|_| EarlyExchange::Read)
    }

    /// `usual`, or less while a replacement is hurried.
    pub(crate) fn hurried(&self, usual: Span) -> Span {
        if self.hurries_replacement() { usual.min(self.timers().hurried_step()) } else { usual }
    }
}
