//! Takes a member and its seat out of the cluster for `requorum remove` (docs/protocol.md#joining-and-leaving).

use crate::{
    change,
    cluster::{Member, Seat, quorum},
    coordinator::{
        cluster_view::{ClusterView, Step},
        operator::CommandResult,
    },
    reason::{Reason, ReasonCode},
    registry::{ClusterRecord, Operation, Stage},
};
use alloc::{format, string::String, vec::Vec};

impl ClusterView<'_> {
    pub(crate) fn decide_remove(&self, name: &str, because: String) -> CommandResult {
        let seat = self.ctrl.seat_named(name).ok_or_else(|| Reason::unknown_seat(name))?;
        let voters = self.ctrl.members.iter().filter(|member| member.seat_id != seat.id).count();
        let text = format!(
            "{name} is removed, and its data is kept; voters that remain: {voters}, of which {} may fail",
            voters.saturating_sub(quorum(voters))
        );
        if self.ctrl.leaving() == Some(seat.id) {
            return Ok(self.unchanged(text));
        }
        self.check_agents(&[seat.id])?;
        let after = self.removal_of(seat, because).map_err(|why| self.unless_early(why))?;
        Ok((change::operator_command(self.ctrl, after), Reason::new(ReasonCode::Requested, text)))
    }

    /// The cluster record with the removal of a seat's voter begun. A seat without a voter is dropped at once.
    pub(crate) fn removal_of(&self, seat: &Seat, because: String) -> Result<ClusterRecord, Reason> {
        self.check_change("removed")?;
        let (its, others): (Vec<Member>, Vec<Member>) =
            self.ctrl.members.iter().partition(|member| member.seat_id == seat.id);
        let healthy = others.iter().filter(|member| self.is_healthy(member.seat_id)).count();
        if others.is_empty() {
            let text =
                format!("removing {} would cost the quorum: it is the last voter", seat.name);
            return Err(Reason::new(ReasonCode::ReplaceWaits, text));
        }
        if healthy < quorum(others.len()) {
            let text = format!(
                "removing {} would cost the quorum: {healthy} of the {} other voters are healthy; bring more \
                 of them back, or add one with `requorum join`",
                seat.name,
                others.len()
            );
            return Err(Reason::new(ReasonCode::ReplaceWaits, text));
        }
        let Some(voter) = its.first() else { return Ok(self.ctrl.clone().without_seat(seat.id)) };
        let op = Operation {
            seat_id: seat.id,
            removed: Some(voter.id),
            added: None,
            stage: Stage::Leaving,
            on_other_volume: false,
            because,
        };
        Ok(ClusterRecord { op: Some(op), intent: Some(others), ..self.ctrl.clone() })
    }

    /// Checks that etcd's members can be changed now. `done`: "added" or "removed".
    pub(crate) fn check_change(&self, done: &str) -> Result<(), Reason> {
        if let Some(Step::Wait(paused)) = self.paused() {
            return Err(paused); // S19
        }
        let why = if !self.quorum_is_proven() {
            "etcd's quorum is not confirmed; for machines that are permanently gone, see `requorum restore --without`"
                .into()
        } else if !self.is_at_rest() || self.ctrl.request.is_some() {
            "a restore is in progress; wait until it has ended".into()
        } else if let Some(op) = &self.ctrl.op {
            format!(
                "the member of {} is being changed; wait until that is done, or run `requorum abort`",
                self.name(op.seat_id)
            )
        } else {
            return Ok(());
        };
        Err(Reason::new(ReasonCode::ReplaceWaits, format!("no member can be {done} now: {why}")))
    }

    /// Ends a removal once etcd no longer lists the member.
    pub(crate) fn finish_removal(&self, op: &Operation) -> Option<Step> {
        let after = self.ctrl.with_voters(self.records, self.others(op).collect());
        let text = format!("{} is removed from the cluster", self.name(op.seat_id));
        self.write_operation(ClusterRecord { op: None, ..after }, text)
    }
}
