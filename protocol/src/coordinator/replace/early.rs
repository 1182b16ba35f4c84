//! Replaces a member early if waiting can't help (docs/protocol/membership.md#early-replacements).
//!
//! Only the lost member's own agent knows what is left on its disk, so that agent decides. It writes what an operator's
//! `requorum replace` would, and the leader goes on from there with the same checks.

use crate::{
    change,
    coordinator::{
        cluster_view::{ClusterView, Step},
        known::losses::OwnLoss,
        policy::Mode,
        state::Coordinator,
    },
    member_data::DataCondition,
    pace::AgentPace,
    reason::ReasonCode,
    registry::Phase,
    time::{Moment, Span},
    turn::TableEffect,
    vote::Health,
};
use alloc::format;

impl Coordinator {
    pub(crate) fn watch_losses(&mut self, now: Moment) {
        let observed = self.known.machine.observation.as_ref();
        let is_stopped = observed.is_some_and(|(_, it)| it.process.is_stopped());
        self.losses.own = (self.policy.replaces_early && is_stopped)
            .then(|| self.last_view(now).ok()?.own_loss(self.losses.own))
            .flatten();
        self.watch_replacements(now);
    }
}

impl ClusterView<'_> {
    fn own_loss(&self, before: Option<OwnLoss>) -> Option<OwnLoss> {
        self.my_member().filter(|_| self.my_health() == Health::DataLost)?;
        let OwnLoss { since, revision } =
            before.unwrap_or(OwnLoss { since: self.now, revision: None });
        let is_confirmed =
            self.now.since(since) >= self.timers().confirm_early() && self.others_serve_now();
        let reported = is_confirmed.then(|| self.core.known.votes.highest_revision());
        Some(OwnLoss { since, revision: revision.or(reported) })
    }

    /// A dead agent's vote stays fresh for longer than the early confirmation takes, so only new votes count.
    fn others_serve_now(&self) -> bool {
        let is_new = |age: Span| age <= self.timers().vote;
        self.ctrl.seats.iter().filter(|it| it.id != self.seat_id).all(|it| {
            self.is_healthy(it.id) && self.core.known.votes.age(it.id, self.now).is_some_and(is_new)
        })
    }

    /// Whether no restore could get a write from this disk that it does not get from the bucket.
    fn has_nothing_unsaved(&self, loss: OwnLoss) -> bool {
        let is_empty = self.data_condition() == DataCondition::NoLog && !self.data().occupied;
        is_empty || loss.revision.is_some_and(|it| self.saved_revision() >= Some(it))
    }

    /// The time until this agent has its member replaced if nothing changes; `None` if all of `timers.replace` is needed.
    pub(crate) fn early_replacement_due(&self) -> Option<Span> {
        let (ctrl, loss) = (self.ctrl, self.core.losses.own?);
        let is_well = |id| ctrl.is_member(id) && (id == self.seat_id || self.is_healthy(id));
        let is_only_fault = ctrl.phase == Phase::Idle
            && ctrl.op.is_none()
            && ctrl.request.is_none()
            && ctrl.drift.is_none()
            && ctrl.unattended.is_empty()
            && ctrl.seats.iter().all(|it| is_well(it.id));
        let applies = is_only_fault
            && self.policy().mode != Mode::Off
            && self.allows_early_attempt()
            && self.is_ready(self.seat_id)
            && self.has_nothing_unsaved(loss)
            && !self.fails_again(self.seat_id)
            && self.why_no_replacement(self.seat_id, false).is_none();
        applies.then(|| self.left_of(self.timers().confirm_early(), loss.since))
    }

    /// Names the conditions that `status` does not show otherwise.
    fn why_not_early(&self) -> Option<Step> {
        let loss = self.core.losses.own.filter(|_| self.ctrl.op.is_none())?;
        let why = if self.fails_again(self.seat_id) {
            "it was replaced in the last 24 hours already, so its disk may be failing"
        } else if loss.revision.is_some() && !self.has_nothing_unsaved(loss) {
            "its database may have writes that no snapshot has yet"
        } else if loss.revision.is_some() && !self.allows_early_attempt() {
            "its data may come back, because its machine or agent has just started, or an operator stopped its etcd"
        } else {
            return None;
        };
        self.why_no_replacement(self.seat_id, false).is_none().then_some(())?;
        let name = self.name(self.seat_id);
        Step::wait(
            ReasonCode::DataLost,
            format!("{name} is not replaced early: {why}; `requorum replace {name}` does not wait"),
        )
    }

    pub(crate) fn replace_early(&self) -> Option<Step> {
        let Some(due) = self.early_replacement_due() else { return self.why_not_early() };
        (due == Span(0)).then_some(())?;
        self.owner().filter(|_| self.ctrl.pace == AgentPace::Fast && self.others_serve_now())?;
        let because = "its data is lost, and waiting can't help";
        let after = self.with_replacement(self.seat_id, because.into(), false);
        Step::act(
            TableEffect::Write(change::early_replacement(self.ctrl, after)),
            ReasonCode::Replacing,
            format!("replaces {}: {because}", self.name(self.seat_id)),
        )
    }
}
