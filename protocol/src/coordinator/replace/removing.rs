//! Takes a member and its seat out of the cluster for `requorum remove` (docs/protocol/membership.md#joining-and-leaving).

use crate::{
    change,
    cluster::{Member, Seat, SeatId, quorum},
    coordinator::{
        cluster_view::{ClusterView, Step},
        operator::CommandResult,
    },
    reason::{Reason, ReasonCode},
    registry::{ClusterRecord, Operation, Stage},
    turn::ListedMember,
};
use alloc::{format, string::String, vec::Vec};

impl ClusterView<'_> {
    pub(crate) fn decide_remove(&self, name: &str, because: String) -> CommandResult {
        let seat = self.ctrl.seat_named(name).ok_or_else(|| Reason::unknown_seat(name))?;
        let voters = self.ctrl.members.iter().filter(|member| member.seat_id != seat.id).count();
        let text = format!(
            "{name} will be removed, and its data is kept; voters that remain: {voters}, of which {} may fail",
            voters.saturating_sub(quorum(voters))
        );
        if self.ctrl.leaving() == Some(seat.id) {
            return Ok(self.unchanged(text));
        }
        let after = self.removal_of(seat, because).map_err(|why| self.unless_early(why))?;
        Ok((change::operator_command(self.ctrl, after), Reason::new(ReasonCode::Requested, text)))
    }

    /// Refuses for now while a voter's last vote may be from before its promotion. The code `Pace` tells the caller to
    /// retry the command.
    fn await_first_vote(&self, seat_id: SeatId) -> Result<(), Reason> {
        let is_new = self
            .core
            .known
            .since
            .version
            .is_some_and(|(_, at)| self.now.since(at) < self.timers().lin);
        if is_new && self.vote(seat_id).is_some() && !self.is_healthy(seat_id) {
            let text = format!(
                "{} has not reported healthy yet: run this again in a moment",
                self.name(seat_id)
            );
            return Err(Reason::new(ReasonCode::Pace, text));
        }
        Ok(())
    }

    /// The cluster record with the removal of a seat's voter begun. A seat without a member is dropped at once.
    pub(crate) fn removal_of(&self, seat: &Seat, because: String) -> Result<ClusterRecord, Reason> {
        self.check_change(Some(seat.id))?;
        let (its, others): (Vec<Member>, Vec<Member>) =
            self.ctrl.members.iter().partition(|member| member.seat_id == seat.id);
        let healthy = others.iter().filter(|member| self.is_healthy(member.seat_id)).count();
        if others.is_empty() {
            let text =
                format!("removing {} would cost the quorum: it is the last voter", seat.name);
            return Err(Reason::new(ReasonCode::ReplaceWaits, text));
        }
        if healthy < quorum(others.len()) {
            others.iter().try_for_each(|voter| self.await_first_vote(voter.seat_id))?;
            let text = format!(
                "removing {} would cost the quorum: {healthy} of the {} other voters are healthy; bring the \
                 others back, or remove them first",
                seat.name,
                others.len()
            );
            return Err(Reason::new(ReasonCode::ReplaceWaits, text));
        }
        if its.is_empty() && self.ctrl.op.is_none() {
            return Ok(self.ctrl.clone().without_seat(seat.id));
        }
        let op = Operation {
            seat_id: seat.id,
            removed: its.first().map(|voter| voter.id),
            added: None,
            stage: Stage::Leaving,
            on_other_volume: false,
            because,
        };
        Ok(ClusterRecord { op: Some(op), intent: Some(others), ..self.ctrl.clone() })
    }

    /// Checks that etcd's members can be changed now. `leaving`: the seat to remove, or `None` to add one.
    pub(crate) fn check_change(&self, leaving: Option<SeatId>) -> Result<(), Reason> {
        let gives_way = |op: &Operation| {
            let has_no_voter = matches!(op.stage, Stage::Removed | Stage::Added | Stage::CalledOff);
            leaving.is_some_and(|id| self.yields_to(op, id) || (id == op.seat_id && has_no_voter))
        };
        if let Some(Step::Wait(paused)) = self.paused() {
            return Err(paused); // S19
        }
        let why = if !self.quorum_is_proven() {
            "etcd's quorum is not confirmed; for machines that are permanently gone, see `requorum restore --without`"
                .into()
        } else if !self.is_at_rest() {
            "a restore is in progress; wait until it has ended".into()
        } else if self.ctrl.request.is_some() {
            "a requested restore is waiting; `requorum abort` withdraws it".into()
        } else if let Some(op) = self.ctrl.op.as_ref().filter(|op| !gives_way(op)) {
            self.why_busy(op)
        } else {
            return self.refuse_before_seal().map_or(Ok(()), Err);
        };
        let done = if leaving.is_some() { "removed" } else { "added" };
        Err(Reason::new(ReasonCode::ReplaceWaits, format!("no member can be {done} now: {why}")))
    }

    /// Ends a removal once etcd no longer lists the member.
    pub(super) fn finish_removal(&self, op: &Operation, listed: &[ListedMember]) -> Option<Step> {
        let after = if op.removed.is_some() {
            self.ctrl.with_voters(self.records, self.others(op).collect())
        } else {
            let url = &self.ctrl.seat(op.seat_id)?.peer_url;
            if let Some(step) = self.remove_learner(listed.iter().find(|it| it.peer_url == *url)) {
                return Some(step);
            }
            // The learner may have been promoted by hand.
            let drift =
                self.drift_of(&self.ctrl.members, listed).or_else(|| self.ctrl.drift.clone());
            ClusterRecord { intent: None, drift, ..self.ctrl.clone() }.without_seat(op.seat_id)
        };
        let text = format!("{} is removed from the cluster", self.name(op.seat_id));
        self.write_operation(ClusterRecord { op: None, ..after }, text)
    }
}
