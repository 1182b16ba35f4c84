//! Backs off while the members of a seat keep losing their data (docs/protocol/membership.md#a-disk-that-keeps-failing).
//!
//! Each new member may leave an old one on the disk. The node's check fails before those have filled it.

use crate::{
    cluster::{MemberId, SeatId},
    coordinator::{
        cluster_view::{ClusterView, Step},
        known::losses::LeftBehind,
        state::Coordinator,
    },
    observation::LogState,
    reason::ReasonCode,
    time::{Moment, Span},
};
use alloc::format;

/// For how long after the removal of a seat's member a further loss there counts as a repeated one.
const REPEATED_WITHIN: Span = Span::seconds(24 * 3600);
/// How many members one replacement moves aside without waiting: the old voter, and one learner.
const MOVED_AT_ONCE: u32 = 2;

impl Coordinator {
    pub(super) fn watch_replacements(&mut self, now: Moment) {
        let Some(ctrl) = self.known.table.ctrl() else { return };
        let (op, before) = (ctrl.op.as_ref(), self.losses.left_behind);
        let view = (op.is_some() || before.is_some()).then(|| self.last_view(now).ok()).flatten();
        self.losses.left_behind = view.map_or(before, |view| view.left_behind(before));
        self.losses
            .removed
            .extend(op.filter(|it| it.removed.is_some()).map(|it| (it.seat_id, now)));
    }
}

impl ClusterView<'_> {
    pub(super) fn fails_again(&self, seat_id: SeatId) -> bool {
        let removed = self.core.losses.removed.get(&seat_id);
        removed.is_some_and(|at| self.now.since(*at) < REPEATED_WITHIN)
    }

    /// Whether only an operator may have a seat's lost member replaced.
    pub(crate) fn is_left_to_operator(&self, seat_id: SeatId) -> bool {
        self.fails_again(seat_id) && self.has_failed_its_checks(seat_id)
    }

    /// This seat's learner, if data that must be kept is in its place. One that has reached no peer leaves none, so a cut
    /// link never delays the next.
    fn learner_without_room(&self) -> Option<MemberId> {
        let op = self.ctrl.op.as_ref().filter(|it| it.seat_id == self.seat_id)?;
        let (added, data) = (op.added?, self.data());
        let is_used = data.log != LogState::Missing
            || data.database.as_ref().is_some_and(|it| !it.members.is_empty());
        let has_begun = self.held() == Some(added)
            || self.mine.ran.as_ref().is_some_and(|it| it.member_id == added);
        (data.occupied && is_used && !has_begun).then_some(added)
    }

    fn left_behind(&self, before: Option<LeftBehind>) -> Option<LeftBehind> {
        let is_changing = self.ctrl.op.as_ref().is_some_and(|it| it.seat_id == self.seat_id);
        let before = before.filter(|_| is_changing || !self.ctrl.is_member(self.seat_id));
        let new = self.learner_without_room().filter(|id| before.is_none_or(|it| it.latest != *id));
        let count = before.map_or(0, |it| it.count).saturating_add(1);
        new.map(|latest| LeftBehind { count, latest, since: self.now }).or(before)
    }

    /// Waits before the data of yet another failed learner is moved aside.
    pub(super) fn await_disk(&self) -> Option<Step> {
        let left = self.core.losses.left_behind.filter(|it| it.count > MOVED_AT_ONCE)?;
        self.learner_without_room()?;
        let period = self.timers().replace;
        let until = if self.now.since(left.since) < period {
            format!("for {} s", period.0 / 1000)
        } else if self.has_failed_its_checks(self.seat_id) {
            "until `requorum doctor` passes".into()
        } else {
            return None;
        };
        let text = format!(
            "new members keep failing on this node, so the next one waits {until}: check the disk; a restart of the \
             agent ends the wait"
        );
        Step::wait(ReasonCode::Retrying, text)
    }
}
