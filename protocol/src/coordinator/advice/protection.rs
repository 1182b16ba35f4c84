//! Answers one question: if quorum were lost now, would the agents restore the cluster, and from how recent a snapshot?

use super::reported::AgentReports;
use crate::{
    cluster::blocking,
    coordinator::{
        cluster_view::ClusterView,
        outlook::{ClusterState, MemberState},
        policy::Mode,
    },
    limits::TURNS_MISSED,
    reason::{Reason, ReasonCode},
    time::Span,
    vote::Health,
};
use alloc::{format, string::String, vec, vec::Vec};

/// An agent that reports one of these cannot be relied on to save or to restore.
const DISABLING: [ReasonCode; 8] = [
    ReasonCode::BucketLost,
    ReasonCode::CertificateExpired,
    ReasonCode::EtcdRefuses,
    ReasonCode::GateMissing,
    ReasonCode::NoSpace,
    ReasonCode::RegistryOutdated,
    ReasonCode::SaveFailed,
    ReasonCode::StoreUnreachable,
];

/// Whether the agents would restore the cluster if it lost quorum now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Protection {
    /// What would prevent a restore, or limit it to an outdated snapshot. Empty: the cluster is protected.
    pub gaps: Vec<Reason>,
    /// The settings require an approval for every restore.
    pub needs_approval: bool,
    /// The age of the oldest write that is in no snapshot: zero if there is none, `None` if it is unknown.
    pub unsaved: Option<Span>,
}

impl ClusterView<'_> {
    pub(super) fn protection(&self, reports: &AgentReports) -> Protection {
        let gap = |code, text: &'static str| vec![Reason::new(code, text)];
        let gaps = match self.cluster_state() {
            _ if self.open_choice().is_some() => {
                gap(ReasonCode::Foreign, "data has diverged, which disables automatic restores")
            }
            ClusterState::Healthy | ClusterState::Degraded => {
                let mut gaps = self.restore_gaps();
                gaps.extend(self.snapshot_gaps(reports).chain(self.check_gaps()));
                gaps.extend(DISABLING.iter().filter_map(|code| self.disabled_by(*code, reports)));
                gaps.extend(self.unready_node().into_iter().chain(self.unread_log()));
                gaps.extend(self.doubtful_link().map(|why| Reason::new(ReasonCode::Degraded, why)));
                let survivor = self.survivor_without_agent().filter(|_| gaps.is_empty());
                gaps.extend(survivor.map(|why| Reason::new(ReasonCode::EvidenceMissing, why)));
                if gaps.is_empty() { Vec::from_iter(self.unchecked_nodes()) } else { gaps }
            }
            ClusterState::Founding => gap(
                ReasonCode::NotFounded,
                "the agents have not adopted or created the cluster yet",
            ),
            ClusterState::Stopped => gap(ReasonCode::StoppedByOperator, "operators stopped etcd"),
            ClusterState::QuorumLost => gap(ReasonCode::QuorumLost, "no member reports a quorum"),
            ClusterState::Restoring => gap(ReasonCode::Restoring, "a restore is in progress"),
            ClusterState::Unknown => gap(ReasonCode::Blind, "no agent reports a quorum"),
        };
        let unsaved = self.unsaved_for(&reports.backup, reports.unix_time);
        let unsaved = unsaved.filter(|_| !self.is_backup_suspect());
        Protection { gaps, needs_approval: self.policy().mode == Mode::Ask, unsaved }
    }

    /// Every agent reports the full disks of all nodes, so the reporter's name would mislead.
    fn disabled_by(&self, code: ReasonCode, reports: &AgentReports) -> Option<Reason> {
        let reported = reports.any_with_node(code)?;
        Some(self.shortages().filter(|it| it.code == code).unwrap_or(reported))
    }

    /// A firewall that rejects connections passes the check of the links, but still keeps a member out of the quorum.
    fn doubtful_link(&self) -> Option<String> {
        let nodes = self.able_seats(None);
        let is_long = |since| self.now.since(since) >= self.timers().confirm;
        let outside = nodes.iter().find(|it| {
            self.current_state(it.id) == MemberState::NoQuorum
                && self.failing_since(it.id).is_some_and(is_long)
        });
        let outside =
            || outside.map(|it| format!("{} runs, and does not join the quorum", it.name));
        self.cut_link(&nodes)
            .or_else(outside)
            .filter(|_| self.cluster_state() != ClusterState::Healthy)
    }

    /// A log that can't be read may hide a membership change, after which a voter without a fence is a quorum of its own.
    fn unread_log(&self) -> Option<Reason> {
        let voters = || self.ctrl.members.iter().map(|it| it.seat_id);
        let health = |seat_id| self.vote(seat_id).map(|it| it.health);
        let may_stay_unfenced = |seat_id| {
            matches!(health(seat_id), None | Some(Health::Unknown))
                && !self.records.is_attested(seat_id, self.ctrl.inc)
        };
        let (unread, other) = voters()
            .filter(|it| matches!(health(*it), Some(Health::Unknown | Health::Unmounted)))
            .find_map(|it| Some((it, voters().find(|id| *id != it && may_stay_unfenced(*id))?)))?;
        let (unread, other) = (self.name(unread), self.name(other));
        let text = format!(
            "the log of {unread} may be unreadable, so a restore would wait for {other}, whose state is not known"
        );
        Some(Reason::new(ReasonCode::EvidenceMissing, text))
    }

    /// That no problem is known is not enough: each node that a restore would use must have shown that it is ready.
    fn unchecked_nodes(&self) -> Option<Reason> {
        let mut seats = self.able_seats(None);
        seats.retain(|seat| !self.is_ready(seat.id));
        let names = Vec::from_iter(seats.iter().map(|seat| &*seat.name)).join(", ");
        let text = format!(
            "it is not known whether {names} could take part in a restore: no recent check is reported; an agent \
             reports one some seconds after its start, unless it is older than 0.5.0"
        );
        (!seats.is_empty()).then(|| Reason::new(ReasonCode::RehearsalFailed, text))
    }

    /// What would keep a restore from beginning or from being committed.
    pub(super) fn restore_gaps(&self) -> Vec<Reason> {
        let ctrl = self.ctrl;
        let gap = |code, text: String| Reason::new(code, text);
        let off = "REQUORUM_MODE is off, which disables automatic recovery; set it to `automatic` \
                   or `ask` and restart the agents";
        let fenceable = ctrl.members.iter().filter(|member| {
            self.vote(member.seat_id).is_some()
                || self.records.is_attested(member.seat_id, ctrl.inc)
        });
        let (fenceable, needed) = (fenceable.count(), blocking(ctrl.members.len()));
        let unfenced =
            format!("a restore must stop {needed} voters, but agents can stop {fenceable}");
        let unattended = ctrl.unattended.iter().filter(|member| !member.learner).count();
        let gaps = [
            self.pause().map(|why| gap(ReasonCode::Paused, format!("automation is paused: {why}"))),
            (self.policy().mode == Mode::Off).then(|| gap(ReasonCode::ApprovalNeeded, off.into())),
            ctrl.request.as_ref().map(|_| {
                let text = "a requested restore is waiting, and holds up automatic restores; \
                            `requorum abort` withdraws it";
                gap(ReasonCode::Requested, text.into())
            }),
            ctrl.drift.as_ref().map(|_| {
                let text =
                    "etcd's voters differ from the records, which disables automatic restores";
                gap(ReasonCode::MembershipDrift, text.into())
            }),
            (unattended > 0).then(|| {
                let text = format!("no agent can stop {unattended} of etcd's voters for a restore");
                gap(ReasonCode::UnattendedMember, text)
            }),
            self.too_few_nodes(None).or_else(|| {
                (fenceable < needed).then(|| gap(ReasonCode::EvidenceMissing, unfenced))
            }),
        ];
        gaps.into_iter().flatten().collect()
    }

    /// Why there may be no recent snapshot to restore.
    fn snapshot_gaps(&self, reports: &AgentReports) -> impl Iterator<Item = Reason> {
        let none = || Reason::new(ReasonCode::NoSnapshot, "no usable snapshot is known yet");
        let gaps = [
            self.unreadable_save_row(),
            self.report_doubtful_snapshot().map(|_| {
                let text = "the latest snapshot is doubtful, so a restore would wait for approval";
                Reason::new(ReasonCode::DoubtfulSnapshot, text)
            }),
            self.report_single_disk().filter(|_| self.local_gap().is_none()),
            self.local_gap()
                .or_else(|| self.overdue_save(reports))
                .or_else(|| self.knows_no_snapshot(reports).then(none)),
        ];
        gaps.into_iter().flatten()
    }

    /// The source of the last restore counts as saved, but no check shows that the bucket still has it.
    pub(super) fn knows_no_snapshot(&self, reports: &AgentReports) -> bool {
        reports.backup.saved.is_none() || self.lacks_checked_snapshot()
    }

    pub(super) fn unreadable_save_row(&self) -> Option<Reason> {
        let text = "the row `save` of the lock table cannot be decoded, so no snapshots are saved";
        self.records.save_unreadable.then(|| Reason::new(ReasonCode::RecordUnreadable, text))
    }

    /// Reports saves that hang, or stop for an unknown cause. The limit leaves another agent time to take them over.
    pub(super) fn overdue_save(&self, reports: &AgentReports) -> Option<Reason> {
        let is_explained = self.records.save_unreadable
            || self.report_doubtful_snapshot().is_some()
            || reports.reasons.iter().any(|(_, it)| it.is_unsaved_snapshot());
        let interval = Some(self.timers().snapshot).filter(|it| it.0 > 0 && !is_explained)?;
        let period =
            self.records.save.as_ref().map_or(interval, |saver| saver.period.max(interval));
        let limit = period.times(TURNS_MISSED + 2);
        let text = format!("writes older than {} s are in no snapshot", limit.0 / 1000);
        (self.unsaved_for(&reports.backup, reports.unix_time)? > limit)
            .then(|| Reason::new(ReasonCode::SaveFailed, text))
    }
}
