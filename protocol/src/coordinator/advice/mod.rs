//! Tells operators whether the cluster is protected, and which commands to run.
//!
//! In: the latest view and the reports of all agents. Out: [`Advice`]. No decision of the agents depends on it.
//!
//! `protection` answers whether a lost quorum would be restored, and `backup` how much is not saved. The actions come
//! from `for_members`, `for_pods` and `for_cluster`, which read records and votes, and from `reported`, for what only one
//! agent knows. `for_checks` covers the checks of the backups, and `for_statefulsets` turns commands for machines into
//! those for pods. `findings` adds this agent's own problems to its report.
//! `stalls` covers any operation that stops making progress, `silence` missing votes, and `promise` what is said if there is
//! no action.

mod action;
mod backup;
mod findings;
mod for_checks;
mod for_cluster;
mod for_diverged;
mod for_members;
mod for_pods;
mod for_statefulsets;
mod for_unrecorded_voters;
mod promise;
mod protection;
mod reported;
mod silence;
mod stalls;

use crate::{
    coordinator::state::Coordinator,
    detail::Detail,
    reason::{Reason, ReasonCode},
    registry::Phase,
    time::{Moment, Span},
};
pub use action::{OperatorAction, Precondition, PreconditionKind};
use alloc::{vec, vec::Vec};
pub use backup::BackupState;
pub use promise::Promise;
pub use protection::Protection;
pub use reported::AgentReports;

/// Whether the cluster is protected, and what an operator has to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Advice {
    /// Whether a lost quorum would be restored.
    pub protection: Protection,
    /// The commands to run. Several for one problem are alternatives if their preconditions differ.
    pub actions: Vec<OperatorAction>,
}

impl Coordinator {
    /// The advice at this moment.
    pub fn advice(&self, now: Moment, reports: &AgentReports) -> Advice {
        let mut advice = self.advice_for_machines(now, reports);
        if let Some(volume) = &self.volume {
            advice.actions.iter_mut().for_each(|it| it.adapt_to_pods(&volume.settings.namespace));
        }
        advice
    }

    fn advice_for_machines(&self, now: Moment, reports: &AgentReports) -> Advice {
        let view = self.last_view(now).and_then(|view| view.why_unknown().map_or(Ok(view), Err));
        let view = match view {
            Ok(view) => view,
            Err(why) => return self.advice_without_view(why, reports),
        };
        if let Some(action) = view.for_failing_salvage(reports) {
            return Advice { protection: view.protection(reports), actions: vec![action] };
        }
        // No choice of data leads to a restore until these machines are back or attested.
        let is_choosing = view.open_choice().is_some() && !view.quorum_is_proven();
        let seats = view.ctrl.seats.iter();
        let (blocking, others): (Vec<_>, Vec<_>) =
            seats.partition(|seat| is_choosing && view.withholds_diverged_data(seat.id));
        let for_member = |seat| view.member_actions(seat, reports);
        let mut actions = view
            .for_doubtful_sign_off()
            .unwrap_or_else(|| Vec::from_iter(view.for_rebound_volume(reports)));
        actions.extend(view.ctrl.seats.iter().filter_map(|seat| view.for_unsaved_volume(seat)));
        actions.extend(blocking.into_iter().flat_map(for_member));
        actions.extend(view.cluster_actions(reports));
        actions.extend(others.into_iter().flat_map(for_member));
        actions.extend(view.for_missing_machines());
        // The choices come from the records. Reports lag behind them, and may still ask for one that was made.
        let mut reasons = reports.reasons.clone();
        reasons.retain(|(_, it)| it.detail() != Some(Detail::ChoiceNeeded));
        reasons.retain(|(node, it)| {
            it.code != ReasonCode::NoSeat || view.ctrl.seat_named(node).is_none()
        });
        // A restore replaces the data that was held, and its agent then ends the hold within a vote or two.
        let is_opening = view.ctrl.phase == Phase::Open && view.in_phase() < view.timers().lin;
        if !view.ctrl.opened || is_opening {
            reasons.retain(|(_, it)| it.detail() != Some(Detail::Held));
        }
        if view.awaits_setup(reports).is_some() {
            reasons.retain(|(_, it)| it.code != ReasonCode::GateMissing); // each choice adds the gate
        }
        reported::add_remedies(&mut actions, &reasons);
        actions.extend(view.check_actions(reports));
        actions.extend(view.stall_actions(reports));
        view.withhold_choices(&mut actions);
        if actions.iter().all(|it| it.only_diagnoses() && it.code != ReasonCode::Retrying) {
            actions.extend(view.for_broken_promise(reports));
        }
        // Without a quorum, the end of a pause begins a restore, which may have to do without a node that is still broken.
        let is_last =
            |it: &OperatorAction| it.argv == ["requorum", "resume"] && !view.quorum_is_proven();
        // An expired certificate is the cause of other failures that are reported with it.
        let is_cause = |it: &OperatorAction| it.code == ReasonCode::CertificateExpired;
        actions.sort_by_key(|it| (is_last(it), it.only_diagnoses(), !is_cause(it)));
        Advice { protection: view.protection(reports), actions }
    }

    /// Whether this agent, which has run for `uptime`, has not had the time yet to claim its seat and read the votes.
    pub fn is_starting(&self, now: Moment, uptime: Span) -> bool {
        let has_voted = self.last_view(now).is_ok_and(|view| {
            view.vote(view.seat_id).is_some_and(|vote| vote.nonce == self.me.nonce)
        });
        !self.policy.observes && !has_voted && uptime < self.policy.timers.lin.times(2)
    }

    fn advice_without_view(&self, why: Reason, reports: &AgentReports) -> Advice {
        let name = &self.me.name;
        let mut own = reports.reasons.clone();
        own.retain(|(node, reason)| node == name && reason.code != why.code);
        own.insert(0, (name.clone(), why.clone()));
        // the test of the stores fails for the same cause
        if own.iter().any(|(_, reason)| reason.code == ReasonCode::StoreUnreachable) {
            own.retain(|(_, reason)| reason.code != ReasonCode::StoresUnproven);
        }
        let mut actions = Vec::from_iter(self.action_without_records(&why, reports));
        reported::add_remedies(&mut actions, &own);
        actions.extend(self.for_signed_off_volume());
        let protection = Protection { gaps: vec![why], needs_approval: false, unsaved: None };
        Advice { protection, actions }
    }
}
