//! Keeps a restore from giving up, without a question, writes that were only on a volume that has signed off
//! (docs/protocol/pods.md#last-writes).

use crate::{
    cluster::{Seat, SeatId},
    coordinator::cluster_view::{ClusterView, Step},
    fence,
    mutant::{self, Mutant},
    observation::LogSummary,
    reason::ReasonCode,
    registry::{ApprovalReason, LeftLog, Proposal},
    source,
    turn::DataEffect,
};
use alloc::{format, string::String, vec::Vec};

impl<'a> ClusterView<'a> {
    fn left_log(&self, seat_id: SeatId) -> Option<&'a LeftLog> {
        let log = self.records.left_log(seat_id);
        log.filter(|it| !fence::is_outgrown(self.ctrl, self.records, &it.summary))
    }

    /// The log with which a seat's member signed off, unless the others have gone on without it.
    pub(crate) fn uncovered_log(&self, seat_id: SeatId) -> Option<&'a LogSummary> {
        self.left_log(seat_id).filter(|it| !it.is_covered).map(|it| &it.summary)
    }

    /// The names of the members that signed off with a log that no listed snapshot holds. A covered log counts too,
    /// because the member that had its last entries may be lost.
    pub(crate) fn with_unsaved_writes(&self) -> Option<String> {
        let is_unsaved = |seat: &&Seat| self.has_left_unsaved_writes(seat.id);
        let names = Vec::from_iter(self.ctrl.seats.iter().filter(is_unsaved).map(|it| &*it.name));
        (!names.is_empty()).then(|| names.join(", "))
    }

    pub(crate) fn has_left_unsaved_writes(&self, seat_id: SeatId) -> bool {
        self.ctrl.opened
            && self.ctrl.named_source().is_none()
            && self.left_log(seat_id).is_some_and(|LeftLog { summary: log, .. }| {
                let (listed, bad) = (self.catalogue().unwrap_or_default(), self.bad_snapshots());
                source::snapshot_instead_of_salvage(self.ctrl, listed, &bad, log).is_none()
                    && !self.is_held_locally(log)
            })
    }

    pub(super) fn salvage_volume(&self, why: &'static str) -> Option<Step> {
        let (inc, cluster_id) = (self.ctrl.inc, self.ctrl.cluster_id?);
        let salvage =
            DataEffect::SalvageCopy { inc, cluster_id, is_local: false, takes_database: false };
        Step::act(salvage, ReasonCode::Saving, why)
    }

    pub(crate) fn ask_about_last_writes(&self, proposal: Proposal) -> Option<Step> {
        let names =
            self.with_unsaved_writes().filter(|_| !mutant::is(Mutant::LastWritesUnasked))?;
        let why = format!("no snapshot holds the last writes before the sign-off of {names}");
        let otherwise = "add a snapshot of that data with `requorum snapshot adopt`, or bring back a volume that has it";
        Some(match self.propose(proposal, ApprovalReason::Loss, &why, otherwise)? {
            // The upload may still end, or the listing may have missed it.
            Step::Wait(why) if self.catalogue_is_old() => {
                Step::Do(self.list_snapshots().into(), why)
            }
            step @ (Step::Wait(_) | Step::Do(..)) => step,
        })
    }
}
