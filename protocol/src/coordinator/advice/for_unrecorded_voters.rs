//! The advice for an attempt in which every seat is fenced, while a log shows a quorum of voters that are not on record.
//! No further fence can follow. Only an operator's attestation of that log's machine gives those voters up.

use super::{action::OperatorAction, for_statefulsets::get_new_volume};
use crate::{
    coordinator::cluster_view::ClusterView, fence::fence_status, reason::ReasonCode,
    registry::Phase,
};
use alloc::{format, string::String, vec, vec::Vec};

impl ClusterView<'_> {
    pub(super) fn for_unrecorded_quorum(&self) -> Vec<OperatorAction> {
        let ctrl = self.ctrl;
        if ctrl.phase != Phase::Fencing || !ctrl.opened || !ctrl.unattended.is_empty() {
            return Vec::new();
        }
        let (standing, code) = (fence_status(ctrl, self.records), ReasonCode::EvidenceMissing);
        let mut showing =
            ctrl.seats.iter().filter(|it| self.unfenced_quorum_in(it.id, &standing).is_some());
        let Some(seat) =
            showing.clone().find(|it| !self.is_attested_by_hand(it.id)).or_else(|| showing.next())
        else {
            return Vec::new();
        };
        if !standing.missing.is_empty() {
            return Vec::new();
        }
        let (name, abort) =
            (&seat.name, |text| OperatorAction::new(code, text, &["requorum", "abort"]));
        if self.is_attested_by_hand(seat.id) {
            return vec![abort(format!(
                "the attestation of {name} counts only in a new attempt, so end this one"
            ))];
        }
        let cause = format!("the log of {name} shows voters that are not on record");
        let gone = "if they are permanently gone";
        if self.decide_attest(seat.id, String::new(), String::new()).is_ok()
            && let Some(attest) =
                self.attest_action(seat, code, format!("{cause}: {gone}, give that log up"))
        {
            return vec![attest];
        }
        let start = format!("{cause}: if they still exist, end this attempt and start them");
        let Some(volume) = &self.core.volume else {
            return vec![abort(format!(
                "{start}; {gone}, shut {name} down permanently, and attest it"
            ))];
        };
        let text =
            format!("or, {gone}, give {name} a new volume; `status` then shows the next step");
        let replace = get_new_volume(code, &text, &volume.settings.namespace, name);
        vec![abort(start), replace.losing("the data on that volume, unless it was saved", None)]
    }
}
