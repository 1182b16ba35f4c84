//! What the checks of the backups mean for operators: gaps in the protection, actions, and a summary.

use super::{action::OperatorAction, reported::AgentReports};
use crate::{
    checks::{CheckSummary, FailedCheck, Fault},
    cluster::{Member, Seat, quorum},
    coordinator::{cluster_view::ClusterView, outlook::MemberState, state::Coordinator},
    reason::{Reason, ReasonCode},
    time::Moment,
};
use alloc::{format, string::String, vec::Vec};

/// A test may be late by its interval, and at least by the turns of so many nodes.
const TURNS_LATE: u64 = 4;

impl Coordinator {
    /// The state of the checks; `None` without a view, or if this coordinator makes none.
    pub fn check_summary(&self, now: Moment) -> Option<CheckSummary> {
        let view = self.last_view(now).ok()?;
        let (checks, voters) = (view.checks()?, view.ctrl.members.len());
        let failures = checks.failures(&view).into_iter();
        // A member in quarantine votes healthy too, but must still be restarted.
        let serves = |it: &&Member| view.current_state(it.seat_id) == MemberState::Healthy;
        let spare = view.ctrl.members.iter().filter(serves).count().saturating_sub(quorum(voters));
        let due = checks.due(&view);
        Some(CheckSummary {
            tested: checks.own.tested.clone(),
            due,
            is_due_unknown: due.is_none() && checks.interval.0 > 0,
            is_overdue: view.is_test_overdue(),
            failures: failures
                .map(|(seat, it)| (seat.name.clone(), it.since, it.why.clone()))
                .collect(),
            voters,
            spare: (view.ctrl.opened && view.quorum_is_proven()).then_some(spare),
            witness: view.witness_summary(),
        })
    }
}

impl<'a> ClusterView<'a> {
    fn failed_checks(&self) -> Vec<(&'a Seat, &'a FailedCheck)> {
        let mut all = self.checks().map(|it| it.failures(self)).unwrap_or_default();
        // a missing key has its own message
        all.retain(|(seat, it)| {
            it.fault != Fault::Unreadable || self.missing_keys(seat.id).is_none()
        });
        all
    }

    fn is_test_overdue(&self) -> bool {
        self.checks().is_some_and(|checks| {
            let grace = checks.interval.max(self.timers().slow_reread().times(TURNS_LATE));
            checks.due(self).is_some_and(|due| due + grace.0 / 1000 < checks.unix(self.now))
        })
    }

    pub(super) fn check_gaps(&self) -> impl Iterator<Item = Reason> {
        let overdue = "the test of a restore is overdue; it begins once no member has failed or changed for some minutes";
        let of_snapshots = self.failed_checks().into_iter().find(|it| it.1.fault != Fault::Unready);
        let failed = (of_snapshots.map(|(seat, it)| describe(seat, it)))
            .or_else(|| self.is_test_overdue().then(|| overdue.into()));
        let lacking = self.ctrl.seats.iter().filter(|seat| self.missing_keys(seat.id).is_some());
        let lacking = Vec::from_iter(lacking.map(|seat| &*seat.name)).join(", ");
        let keys = (!lacking.is_empty())
            .then(|| format!("{lacking} can't decrypt what some other nodes save"));
        let gaps = [(ReasonCode::SettingsConflict, keys), (ReasonCode::RehearsalFailed, failed)];
        gaps.into_iter().filter_map(|(code, text)| Some(Reason::new(code, text?)))
    }

    pub(super) fn unready_node(&self) -> Option<Reason> {
        let (seat, it) =
            self.failed_checks().into_iter().find(|it| it.1.fault == Fault::Unready)?;
        Some(Reason::new(ReasonCode::RehearsalFailed, describe(seat, it)))
    }

    /// What the agents can't repair. A missing key or permission, or a node that is not ready, also matters during an outage.
    pub(super) fn check_actions(&self, reports: &AgentReports) -> Vec<OperatorAction> {
        let code = ReasonCode::RehearsalFailed;
        let rehearse =
            |text: String| OperatorAction::new(code, text, &["requorum", "snapshot", "rehearse"]);
        let has_quorum = self.ctrl.opened && self.quorum_is_proven();
        let mut actions = Vec::from_iter(self.ctrl.seats.iter().filter_map(|seat| {
            let text = format!("{}: {}", seat.name, self.missing_keys(seat.id)?);
            let action =
                OperatorAction::new(ReasonCode::SettingsConflict, text, &["requorum", "status"]);
            Some(action.once_fixed_on(&seat.name))
        }));
        let mut failures = self.failed_checks();
        failures
            .retain(|(_, it)| has_quorum || matches!(it.fault, Fault::Unreadable | Fault::Unready));
        failures.dedup_by(|one, other| {
            one.0.id == other.0.id
                || (one.1.fault, other.1.fault) == (Fault::Damaged, Fault::Damaged)
        });
        for (seat, failure) in failures {
            let age = reports.unix_time.saturating_sub(failure.since);
            let text = describe(seat, failure);
            actions.extend(match failure.fault {
                Fault::Damaged if self.timers().snapshot.0 == 0 && self.is_backup_broken() => {
                    Some(OperatorAction::new(code, text, &["requorum", "save"]).on(&seat.name))
                }
                // no new base counts until the doubt is settled, which has its own action
                Fault::Damaged if self.report_doubtful_snapshot().is_some() => None,
                Fault::Damaged | Fault::Unconfirmed if age < self.look_period().0 / 1000 => None,
                Fault::Unready => {
                    Some(OperatorAction::new(code, text, &["requorum", "doctor"]).on(&seat.name))
                }
                Fault::Damaged
                | Fault::Unreadable
                | Fault::Unable
                | Fault::Tools
                | Fault::Unconfirmed => Some(rehearse(text).once_fixed_on(&seat.name)),
            });
        }
        actions
    }
}

fn describe(seat: &Seat, failure: &FailedCheck) -> String {
    let (name, why) = (&seat.name, &failure.why);
    if failure.fault == Fault::Unready {
        format!("{name} is not ready for a restore: {why}")
    } else {
        format!("a check of the snapshots failed on {name}: {why}")
    }
}
