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
        if let Some(best) = self.survivor_to_save(&standing).map(|id| self.name(id)) {
            let then = format!(
                "keep all data until that of {best} is saved; `status` there then shows the next step"
            );
            return Some(explain(&then).on(&best));
        }
        let data = match self.is_log_saved(seat.id, &standing) {
            true => "data that is saved",
            false => "data that may have unsaved writes",
        };
        Some(match &self.core.volume {
            Some(volume) => {
                let text = text("give that pod a new volume; `status` then shows the next step");
                get_new_volume(code, &text, &volume.settings.namespace, name).losing(data, None)
            }
            None => {
                let then = format!(
                    "shut that machine down permanently, which gives up {data}; `status` on another node then offers `attest`"
                );
                explain(&then).on(name)
            }
        })
    }
}
