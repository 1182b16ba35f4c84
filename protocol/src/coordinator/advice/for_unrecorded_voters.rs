//! The advice for an attempt in which every seat is fenced, while a log shows a quorum of voters that are not on record.
//! No further fence can follow. Only an operator's attestation of that log's machine gives those voters up.

use super::{
    action::{OperatorAction, PreconditionKind},
    for_statefulsets::get_new_volume,
};
use crate::{
    cluster::Seat, coordinator::cluster_view::ClusterView, fence::FenceStatus, reason::ReasonCode,
};
use alloc::{format, string::String};

impl ClusterView<'_> {
    /// A seat whose log shows such voters. One that is not attested yet comes first.
    fn seat_with_unrecorded_quorum(&self) -> Option<(&Seat, FenceStatus)> {
        let ctrl = self.ctrl;
        (ctrl.opened && ctrl.unattended.is_empty()).then_some(())?;
        let standing = self.fences_without_effect()?;
        let showing =
            ctrl.seats.iter().filter(|it| self.unfenced_quorum_in(it.id, &standing).is_some());
        let seat = showing.min_by_key(|it| self.is_attested_by_hand(it.id))?;
        Some((seat, standing))
    }

    /// The way out that gives nothing up, so it comes before all choices of data.
    pub(super) fn for_existing_voters(&self) -> Option<OperatorAction> {
        let (Seat { id, name, .. }, _) = self.seat_with_unrecorded_quorum()?;
        let mut text = format!(
            "the log of {name} shows voters that are not on record: end this attempt, and start them"
        );
        if self.is_repaired_without_quorum() && self.diverged_seats().next().is_some() {
            text += ". Their data may only seem to have diverged, because the lock table is older than they are";
        }
        let abort = OperatorAction::new(ReasonCode::EvidenceMissing, text, &["requorum", "abort"]);
        Some(abort.only_if(PreconditionKind::CauseFixed, None, "those voters still exist"))
            .filter(|_| !self.is_attested_by_hand(*id))
    }

    pub(super) fn for_unrecorded_quorum(&self) -> Option<OperatorAction> {
        let (seat, standing) = self.seat_with_unrecorded_quorum()?;
        let (ctrl, name, code) = (self.ctrl, &seat.name, ReasonCode::EvidenceMissing);
        if self.is_attested_by_hand(seat.id) {
            let text =
                format!("the attestation of {name} counts only in a new attempt, so end this one");
            return Some(OperatorAction::new(code, text, &["requorum", "abort"]));
        }
        let text = |then: &str| {
            format!("if the unrecorded voters in the log of {name} are permanently gone, {then}")
        };
        let explain = |then: &str| OperatorAction::new(code, text(then), &["requorum", "explain"]);
        let may_attest = self.decide_attest(seat.id, String::new(), String::new()).is_ok();
        let attest = self.attest_action(seat, code, text("give that log up"));
        if let Some(attest) = attest.filter(|_| may_attest) {
            return Some(attest);
        }
        if self.records.is_attested(seat.id, ctrl.inc) {
            return Some(
                explain("`status` offers `attest` once a new agent votes for that seat").on(name),
            );
        }
        if let Some(best) = self.survivor_without_snapshot(&standing).map(|id| self.name(id)) {
            let then = format!(
                "keep all data until that of {best} is saved; `status` there then shows the next step"
            );
            return Some(explain(&then).on(&best));
        }
        let data = match self.is_log_saved(seat.id, &standing) {
            true => "whose data is saved",
            false => "which may have unsaved writes",
        };
        Some(match &self.core.volume {
            Some(volume) => {
                let text = text("give that pod a new volume; `status` then shows the next step");
                get_new_volume(code, &text, &volume.settings.namespace, name)
                    .losing(&format!("that volume, {data}"), None)
            }
            None => {
                let then = format!(
                    "permanently shut down that machine, {data}; `status` on another node then offers `attest`"
                );
                explain(&then).on(name)
            }
        })
    }
}
