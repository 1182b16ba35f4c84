//! Makes this agent's report, and holds what the loop, its effects and the background tasks share for that.

use crate::report::{
    bundle::BundleDocument,
    checks::ChecksDocument,
    history::HistoryEvent,
    node::{
        DecisionDocument, DiskReport, NodeReport, ReasonDocument, RuleDocument, SnapshotDocument,
    },
    promise::PromiseDocument,
    sentences,
    storage::StorageReport,
};
use protocol::{
    checks::{CheckInput, CheckReport},
    cluster::SeatId,
    coordinator::{ClusterStatus, Outlook},
    reason::Reason,
    time::{Moment, Span},
};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

/// The most events that wait while the bucket does not answer.
const WAITING_MAX: usize = 200;

/// What is shared. Its lock is never held while anything is waited for.
#[derive(Debug, Default)]
pub(crate) struct ReportState {
    /// What is attached to the next vote.
    pub(crate) own: Option<NodeReport>,
    /// What is attached to the last vote while the agent can't vote.
    pub(crate) silence: Option<CheckReport>,
    /// The last report of each seat.
    pub(crate) read: BTreeMap<SeatId, NodeReport>,
    /// The same for the checks of the backups.
    pub(crate) read_checks: BTreeMap<SeatId, CheckReport>,
    /// What the coordinator has not been told yet about this node's keys and rehearsals.
    pub(crate) check_inputs: Vec<CheckInput>,
    /// The state of the checks in the last view.
    pub(crate) checks: Option<ChecksDocument>,
    /// The promise in the last view.
    pub(crate) promise: Option<PromiseDocument>,
    /// The rules of the last turn that had reasons.
    pub(crate) rules: Vec<RuleDocument>,
    /// How etcd's last run ended, as last observed.
    pub(crate) last_exit: Option<String>,
    /// Why it is unknown whether etcd runs.
    pub(crate) doubt: Option<String>,
    pub(crate) disk: DiskReport,
    /// Reasons that the coordinator can't know, such as an expired certificate.
    pub(crate) local_reasons: Vec<Reason>,
    pub(crate) bundle: Option<BundleDocument>,
    pub(crate) bundle_failure: Option<String>,
    /// Where this cluster was rebuilt, as last read.
    pub(crate) rebuilt_in: Vec<String>,
    pub(crate) decided: Option<DecisionDocument>,
    /// Events that are not in the bucket yet.
    pub(crate) events: Vec<HistoryEvent>,
    pub(crate) storage: StorageReport,
    /// When snapshots were last pruned.
    pub(crate) pruned: Option<u64>,
    /// The same, or else when the history was begun.
    pub(crate) unpruned_since: Option<u64>,
    /// Since when there are writes that no snapshot holds.
    pub(crate) unsaved_since: Option<u64>,
    pub(crate) divergence: Divergence,
}

/// What the last view has found about diverged data.
#[derive(Clone, Debug, Default)]
pub(crate) struct Divergence {
    /// The id of the choice that an operator must make, and its description.
    pub(crate) open_choice: Option<(String, Reason)>,
    /// The last restore has kept one of several histories.
    pub(crate) is_set_aside: bool,
}

impl ReportState {
    pub(crate) fn record(&mut self, event: HistoryEvent) {
        self.decided = event.decision().or_else(|| self.decided.take());
        if self.events.len() >= WAITING_MAX {
            self.events.remove(0);
        }
        self.events.push(event);
    }
}

/// A handle of the [`ReportState`].
#[derive(Clone, Debug, Default)]
pub(crate) struct SharedReports(Arc<Mutex<ReportState>>);

impl SharedReports {
    pub(crate) fn lock(&self) -> MutexGuard<'_, ReportState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// What the loop remembers for its report.
#[derive(Debug, Default)]
pub(super) struct Reporter {
    /// The reasons that need an operator, each with the last turn that gave it.
    needed: Vec<(Reason, Moment)>,
    /// The state of the own member, and since when.
    state: Option<(&'static str, u64)>,
}

impl Reporter {
    /// Takes the reasons of a turn. A turn in which the leader renews its lease does not say what it waits for, so
    /// reasons that need an operator stay for `linger`.
    pub(super) fn take_reasons(&mut self, reasons: &[Reason], now: Moment, linger: Span) {
        let is_replaced = |old: &Reason| reasons.iter().any(|new| new.code == old.code);
        self.needed.retain(|(old, at)| now.since(*at) < linger && !is_replaced(old));
        let needed = reasons.iter().filter(|reason| reason.code.needs_operator());
        self.needed.extend(needed.map(|reason| (reason.clone(), now)));
    }

    /// The report with the reasons of the last turn. `now`: seconds since 1970.
    pub(super) fn report(
        &mut self,
        seen: Option<(&ClusterStatus, &Outlook)>,
        seat_id: Option<SeatId>,
        reasons: &[Reason],
        awaited: &[String],
        now: u64,
    ) -> NodeReport {
        let state = seen.and_then(|(status, outlook)| {
            let mut members = status.members.iter().zip(&outlook.members);
            Some(members.find(|(member, _)| Some(member.seat_id) == seat_id)?.1.name())
        });
        let same = self.state.filter(|(before, _)| Some(*before) == state);
        self.state = same.or_else(|| Some((state?, now)));
        let (state, since) = self.state.unwrap_or_default();
        let others = reasons.iter().filter(|reason| !reason.code.needs_operator());
        let reasons = self.needed.iter().map(|(reason, _)| reason).chain(others);
        NodeReport {
            written: now,
            state: state.into(),
            since,
            is_mute: seen.is_some_and(|(_, outlook)| outlook.is_mute),
            forecast: seen
                .map(|(status, outlook)| sentences::forecast(status, outlook, awaited, now)),
            reasons: reasons.map(ReasonDocument::from).collect(),
            snapshot: seen
                .and_then(|(status, _)| status.newest.as_ref())
                .map(SnapshotDocument::from),
            ..NodeReport::default()
        }
    }
}
