//! The advice for an attempt in which every seat is fenced, while a log shows a quorum of voters that are not on record.
//! No further fence can follow. Only an operator's attestation of that log's machine gives those voters up.

use super::{action::OperatorAction, for_statefulsets::get_new_volume};
use crate::{
    coordinator::cluster_view::ClusterView, fence::fence_status, reason::ReasonCode,
    registry::Phase,
};
use alloc::{format, string::String};

impl ClusterView<'_> {
    pub(super) fn for_unrecorded_quorum(&self) -> Option<OperatorAction> {
        let ctrl = self.ctrl;
        (ctrl.phase == Phase::Fencing && ctrl.opened && ctrl.unattended.is_empty()).then_some(())?;
        let (standing, code) = (fence_status(ctrl, self.records), ReasonCode::EvidenceMissing);
        standing.missing.is_empty().then_some(())?;
        let showing =
            ctrl.seats.iter().filter(|it| self.unfenced_quorum_in(it.id, &standing).is_some());
        let seat = showing.min_by_key(|it| self.is_attested_by_hand(it.id))?;
        let name = &seat.name;
        if self.is_attested_by_hand(seat.id) {
            let text =
                format!("the attestation of {name} counts only in a new attempt, so end this one");
            return Some(OperatorAction::new(code, text, &["requorum", "abort"]));
        }
        let text = |then: &str| {
            format!(
                "the log of {name} shows voters that are not on record. If they still exist, run `requorum abort` and \
                 start them. If they are permanently gone, {then}"
            )
        };
        let explain =
            |then| OperatorAction::new(code, text(then), &["requorum", "explain"]).on(name);
        if self.decide_attest(seat.id, String::new(), String::new()).is_ok() {
            return self.attest_action(seat, code, text("give that log up"));
        }
        Some(if self.records.is_attested(seat.id, ctrl.inc) {
            explain("`status` offers `attest` once a new agent votes for that seat")
        } else if !self.is_log_replaceable(seat.id, &standing) {
            explain("keep its data until that is saved; `status` there then shows the next step")
        } else if let Some(volume) = &self.core.volume {
            let text = text("give that pod a new volume; `status` then shows the next step");
            get_new_volume(code, &text, &volume.settings.namespace, name)
                .losing("that volume, whose data is saved", None)
        } else {
            explain("shut that machine down permanently, and attest it")
        })
    }
}
