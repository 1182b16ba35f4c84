//! Makes one picture of the cluster from this node's outlook and the reports of all agents.
//!
//! Each agent measures its timers alone, and only the leader knows why an attempt waits. So the forecast is taken
//! from one agent: the leader, else the one that will act first. Every node chooses the same one. A report counts
//! only while its vote is fresh, and a forecast only while the cluster is as its agent saw it.

use super::{
    advice::{ActionDocument, ProtectionDocument},
    cost::RequestReport,
    node::{
        DecisionDocument, DiskReport, Forecast, NextDocument, NodeReport, ReasonDocument,
        SnapshotDocument,
    },
    progress::ProgressDocument,
    sentences,
    storage::StorageOverview,
    units::listed,
};
use protocol::{
    cluster::SeatId,
    coordinator::{
        Advice, AgentReports, ClusterState, ClusterStatus, MemberState, MemberStatus, NextStep,
        Outlook,
    },
    manifest::Manifest,
    reason::{Reason, ReasonCode},
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Reasons that only repeat the state of the cluster, or say who reports it.
const REPEATING: [ReasonCode; 5] = [
    ReasonCode::AllWell,
    ReasonCode::Degraded,
    ReasonCode::LeaseHeld,
    ReasonCode::Observing,
    ReasonCode::Blind,
];

/// The detail of a member whose revision belongs to data that it no longer has.
const DIVERGED: &str = "its data has diverged from the recorded cluster";

/// The cluster at a glance. Times are seconds since 1970, by the stores' clock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OverviewDocument {
    /// When it was made.
    pub now: u64,
    /// The state of the cluster in one word.
    pub state: String,
    /// What that means for clients.
    pub summary: String,
    /// What the agents do next.
    pub next: NextDocument,
    /// What is asked of an operator; empty: nothing.
    pub asked: Vec<String>,
    /// The latest decision, or null.
    pub decided: Option<DecisionDocument>,
    /// The reasons of all agents.
    pub reasons: Vec<SharedReason>,
    /// Each member, in the order of the seats.
    pub members: Vec<MemberOverview>,
    /// The newest snapshot that any running agent saved, or null.
    pub snapshot: Option<SnapshotDocument>,
    /// The quorum has been lost for the whole confirmation time.
    pub is_lost_long: bool,
    /// Whether a lost quorum would be restored; null from an agent of an earlier release.
    #[serde(default)]
    pub protection: Option<ProtectionDocument>,
    /// The commands behind `asked`.
    #[serde(default)]
    pub actions: Vec<ActionDocument>,
    /// This node's agent has just started, and does not know the state of the cluster yet.
    #[serde(default)]
    pub is_starting: bool,
    /// Why the bucket grows without limit, if it does.
    #[serde(default)]
    pub storage: StorageOverview,
}

/// A reason, and who gives it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedReason {
    /// The reason.
    #[serde(flatten)]
    pub reason: ReasonDocument,
    /// The members whose agents give it; empty: all that report.
    pub members: Vec<String>,
}

impl SharedReason {
    /// Its sentence, after the names of those who give it.
    pub fn sentence(&self) -> String {
        match self.members.as_slice() {
            [] => self.reason.text.clone(),
            members => format!("on {}: {}", listed(members), self.reason.text),
        }
    }
}

/// One member at a glance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberOverview {
    /// Its name.
    pub name: String,
    /// Its state in one word.
    pub state: String,
    /// Since when, or null.
    pub since: Option<u64>,
    /// What the state means.
    pub detail: String,
    /// Its node's long work, or null.
    pub progress: Option<ProgressDocument>,
    /// Its node's disk as last reported, or null.
    pub disk: Option<DiskReport>,
    /// Its agent's requests to the stores, or null.
    #[serde(default)]
    pub requests: Option<RequestReport>,
}

impl MemberOverview {
    /// Whether its data has diverged, so that the revision in its vote does not describe it.
    pub fn has_diverged(&self) -> bool {
        self.detail == DIVERGED
    }
}

/// All that an overview is made from.
pub(crate) struct OverviewSources<'a> {
    pub(crate) status: &'a ClusterStatus,
    pub(crate) outlook: &'a Outlook,
    /// The members whose data has diverged.
    pub(crate) diverged: &'a [String],
    /// The nodes that a restore would wait for.
    pub(crate) awaited: &'a [String],
    /// The last report of each seat, however old.
    pub(crate) reports: &'a BTreeMap<SeatId, NodeReport>,
    /// This node's member, and the present report of this process. An observer has no member.
    pub(crate) own: (Option<SeatId>, &'a NodeReport),
    /// When snapshots were last pruned, if the history was read.
    pub(crate) pruned: Option<Option<u64>>,
}

impl OverviewDocument {
    /// The overview of a node that has not read the cluster's records.
    pub(crate) fn unknown(why: &Reason, own: &NodeReport, observes: bool) -> Self {
        let mut reasons = own.reasons.clone();
        reasons.retain(|reason| reason.code != why.code.name() && !is_repeating(reason));
        reasons.insert(0, why.into());
        // the test of the stores fails for the same cause
        if reasons.iter().any(|reason| reason.code == ReasonCode::StoreUnreachable.name()) {
            reasons.retain(|reason| reason.code != ReasonCode::StoresUnproven.name());
        }
        let action = if observes {
            "no agent answers on this node, so this node takes no snapshots and makes no repairs"
                .into()
        } else if why.code == ReasonCode::NoSeat {
            "until this node has a seat, its agent takes no snapshots and makes no repairs".into()
        } else if why.code == ReasonCode::Foreign {
            "until an operator acts, this node's agent takes no snapshots and makes no repairs"
                .into()
        } else {
            "this node's agent keeps retrying; until it succeeds, it takes no snapshots and makes no repairs".into()
        };
        Self {
            now: own.written,
            state: ClusterState::Unknown.name().into(),
            summary: "this node does not know the state of the cluster; etcd may be fine, and `requorum check` asks it directly".into(),
            next: NextDocument { step: "unknown".into(), action, due: None, condition: None },
            asked: Vec::new(),
            decided: None,
            reasons: reasons.into_iter().map(|reason| SharedReason { reason, members: Vec::new() }).collect(),
            members: Vec::new(),
            snapshot: None,
            is_lost_long: false,
            protection: None,
            actions: Vec::new(),
            is_starting: false,
            storage: StorageOverview::default(),
        }
    }

    pub(crate) fn with_advice(self, advice: &Advice) -> Self {
        let actions: Vec<ActionDocument> = advice.actions.iter().map(Into::into).collect();
        // there is no command for a reason of a later release
        let later = self
            .reasons
            .iter()
            .filter(|it| it.reason.needs_operator && it.reason.parse().is_none());
        let asked =
            actions.iter().map(ActionDocument::sentence).chain(later.map(SharedReason::sentence));
        Self {
            asked: asked.collect(),
            actions,
            protection: Some((&advice.protection).into()),
            ..self
        }
    }

    /// Says that this node's member has no quorum, if nothing else is known about the cluster.
    pub(crate) fn mark_without_quorum(&mut self) {
        if self.next.step == "unknown" {
            self.summary =
                "this node's member has no quorum, and the state of the others is unknown; \
                            `requorum check` asks them directly"
                    .into();
        }
    }

    /// Says that the agent has just started, unless it knows of a problem already.
    pub(crate) fn mark_starting(&mut self) {
        let is_unsettled = matches!(
            ClusterState::parse(&self.state),
            Some(ClusterState::Unknown | ClusterState::Degraded)
        );
        if is_unsettled && self.asked.is_empty() {
            self.is_starting = true;
            self.summary = "this node's agent has just started; try again in a few seconds".into();
            self.next = NextDocument {
                step: "unknown".into(),
                action: "the agent reads the lock table and the votes".into(),
                ..NextDocument::default()
            };
        }
    }
}

/// What the coordinator needs for its advice. `own`: this node's name, and the present report of this process.
pub(crate) fn agent_reports(
    members: &[MemberStatus],
    read: &BTreeMap<SeatId, NodeReport>,
    (name, own): (&str, &NodeReport),
    observes: bool,
) -> AgentReports {
    let others = members.iter().filter(|member| observes || member.name != name);
    let others = others.filter_map(|it| Some((&*it.name, read.get(&it.seat_id)?, it.fresh)));
    let mut all: Vec<_> = others.chain([(name, own, true)]).collect();
    all.sort_by_key(|(name, ..)| *name); // the same order on every node
    let mut reports = AgentReports {
        backup: own.backup.clone(),
        unix_time: own.written,
        ..AgentReports::default()
    };
    for (name, report, _) in all.into_iter().filter(|(.., is_fresh)| *is_fresh) {
        let reasons = report.reasons.iter().filter_map(ReasonDocument::parse);
        reports.reasons.extend(reasons.map(|reason| (name.into(), reason)));
        reports.units.extend(report.unit.clone().map(|unit| (name.into(), unit)));
    }
    reports
}

fn is_repeating(reason: &ReasonDocument) -> bool {
    REPEATING.iter().any(|code| code.name() == reason.code)
}

impl<'a> OverviewSources<'a> {
    pub(crate) fn overview(&self) -> OverviewDocument {
        let (mut forecast, reasons) = (self.chosen_forecast(), self.reasons());
        let has_alarm = reasons.iter().any(|it| it.reason.code == ReasonCode::EtcdAlarm.name());
        let has_quorum =
            matches!(self.outlook.state, ClusterState::Healthy | ClusterState::Degraded);
        let (state, summary) = if has_alarm && has_quorum {
            let summary = "etcd accepts no writes because of an alarm, although it has a quorum";
            (ClusterState::Degraded, summary.into())
        } else {
            (self.outlook.state, sentences::summary(self.status, self.outlook, self.diverged))
        };
        if has_alarm && self.outlook.next == NextStep::Nothing {
            forecast.next.action =
                "nothing: the agents disarm the alarm only once its cause is gone".into();
        }
        let all = || self.reports.values().chain([self.own.1]);
        let snapshots = all().filter_map(|report| report.snapshot.as_ref());
        let snapshots = snapshots.filter(|it| Manifest::inc_of(&it.key) == Some(self.status.inc));
        let decisions = all().filter_map(|report| report.decided.as_ref());
        let members = self.status.members.iter().zip(&self.outlook.members);
        OverviewDocument {
            now: self.own.1.written,
            state: state.name().into(),
            summary,
            asked: Vec::new(),
            next: forecast.next,
            decided: decisions.max_by_key(|it| (it.at, it.version, &it.text)).cloned(),
            reasons,
            members: members.map(|(member, state)| self.member(member, *state)).collect(),
            snapshot: snapshots.max_by_key(|it| (it.revision, it.taken)).cloned(),
            is_lost_long: forecast.is_lost_long,
            protection: None,
            actions: Vec::new(),
            is_starting: false,
            storage: StorageOverview::of(
                all().map(|it| &it.storage),
                self.pruned,
                self.own.1.written,
            ),
        }
    }

    /// The report of a member's agent, if that runs.
    fn report_of(&self, member: &MemberStatus) -> Option<&'a NodeReport> {
        if self.own.0 == Some(member.seat_id) {
            return Some(self.own.1);
        }
        self.reports.get(&member.seat_id).filter(|_| member.fresh)
    }

    fn chosen_forecast(&self) -> Forecast {
        let own = sentences::forecast(self.status, self.outlook, self.awaited, self.own.1.written);
        let leader = self.status.leader.as_ref().map(|(name, _)| name);
        let valid = self.status.members.iter().filter_map(|member| {
            let forecast = self.report_of(member)?.forecast.as_ref()?;
            let rank = (Some(&member.name) != leader, forecast.next.due.unwrap_or(u64::MAX));
            (forecast.basis == own.basis).then_some((rank, forecast))
        });
        let valid: Vec<_> = valid.collect();
        let is_lost_long = own.is_lost_long || valid.iter().any(|(_, it)| it.is_lost_long);
        let chosen = valid.into_iter().min_by_key(|(rank, _)| *rank).map(|(_, it)| it.clone());
        Forecast { is_lost_long, ..chosen.unwrap_or(own) }
    }

    fn reasons(&self) -> Vec<SharedReason> {
        let members = self.status.members.iter();
        let reporting: Vec<_> =
            members.filter_map(|member| Some((&member.name, self.report_of(member)?))).collect();
        let mut shared: Vec<SharedReason> = Vec::new();
        for (name, report) in &reporting {
            for reason in &report.reasons {
                match shared.iter_mut().find(|it| it.reason == *reason) {
                    Some(same) => same.members.push((*name).clone()),
                    None => shared.push(SharedReason {
                        reason: reason.clone(),
                        members: vec![(*name).clone()],
                    }),
                }
            }
        }
        for it in &mut shared {
            it.members.dedup();
            if it.members.len() == reporting.len() && reporting.len() > 1 {
                it.members.clear();
            }
        }
        // an observer reads some reasons from the votes themselves, also from those of agents without reports
        let blind =
            if let NextStep::Unknown(why) = &self.outlook.next { Some(why.into()) } else { None };
        for reason in self.own.1.reasons.iter().chain(&blind) {
            if !shared.iter().any(|it| it.reason.code == reason.code) {
                shared.push(SharedReason { reason: reason.clone(), members: Vec::new() });
            }
        }
        shared.retain(|it| !is_repeating(&it.reason) && self.still_holds(&it.reason));
        shared.sort_by_key(|it| !it.reason.needs_operator);
        shared
    }

    /// A report may be some seconds older than the records.
    fn still_holds(&self, reason: &ReasonDocument) -> bool {
        let is = |code: ReasonCode| reason.code == code.name();
        let parks = is(ReasonCode::ApprovalNeeded) || is(ReasonCode::MinMembers);
        let is_answered = parks && self.status.parked.is_none();
        let is_resumed = is(ReasonCode::Paused) && self.status.paused.is_none();
        !is_answered && !is_resumed
    }

    fn member(&self, member: &MemberStatus, state: MemberState) -> MemberOverview {
        let (current, last) = (self.report_of(member), self.reports.get(&member.seat_id));
        let now = self.own.1.written;
        let since = match current {
            Some(report) if report.state == state.name() => Some(report.since),
            Some(_) => Some(now).filter(|_| state != MemberState::Unknown),
            None if member.fresh => None,
            None => last
                .map(|last| last.written)
                .or_else(|| Some(now.saturating_sub(member.age? / 1000))),
        };
        let detail =
            if member.fresh && state != MemberState::Fenced && self.diverged.contains(&member.name)
            {
                DIVERGED
            } else {
                sentences::detail(member, state, current.is_some_and(|report| report.is_mute))
            };
        MemberOverview {
            name: member.name.clone(),
            state: state.name().into(),
            since: since.filter(|_| state != MemberState::Unknown || member.fresh),
            detail: detail.into(),
            progress: current.and_then(|report| report.progress.clone()),
            disk: current.or(last).map(|report| report.disk.clone()),
            requests: current.and_then(|report| report.requests.clone()),
        }
    }
}
