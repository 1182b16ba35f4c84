//! Builds the status that operators see from the latest view.

use crate::{
    cluster::SeatId,
    coordinator::{alarms::RaisedAlarm, cluster_view::ClusterView, state::Coordinator},
    fence,
    manifest::Manifest,
    pace::AgentPace,
    plan::Plan,
    reason::Reason,
    received_votes::QuorumState,
    registry::{Adoption, Evidence, Phase, RestoreRequest, RestoreSource, WaitingFor},
    time::{Moment, Span},
    version::InstalledVersions,
    vote::Health,
};
use alloc::{string::String, vec::Vec};

/// The cluster as this agent sees it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ClusterStatus {
    /// The cluster's id.
    pub uid: String,
    /// The present incarnation.
    pub inc: u64,
    /// The phase of the cluster.
    pub phase: Phase,
    /// The number of the latest attempt.
    pub attempt: u64,
    /// What the attempt waits for, if it needs help.
    pub parked: Option<WaitingFor>,
    /// The reason if an operator paused automation.
    pub paused: Option<String>,
    /// When that pause ends, in seconds since 1970.
    pub paused_until: Option<u64>,
    /// How often the agents poll the stores.
    pub pace: AgentPace,
    /// The version of the cluster record.
    pub version: u64,
    /// The plan of the present incarnation, if this agent has read it.
    pub plan: Option<Plan>,
    /// How often snapshots are saved; zero: only when an operator asks.
    pub save_period: Span,
    /// An operator's request for a restore that is not finished.
    pub request: Option<RestoreRequest>,
    /// How etcd's voters differ from those on record.
    pub drift: Option<String>,
    /// etcd's alarms, as this machine's member reports them.
    pub alarms: Vec<RaisedAlarm>,
    /// The seat that holds the lease, with its epoch; `None` if the lease is free, or that seat was removed.
    pub leader: Option<(String, u64)>,
    /// Whether this agent leads.
    pub leading: bool,
    /// Whether the votes prove a quorum or its loss.
    pub verdict: QuorumState,
    /// Whether clients are served.
    pub opened: bool,
    /// The status of each seat.
    pub members: Vec<MemberStatus>,
    /// The source from which the incarnation was restored.
    pub source: Option<RestoreSource>,
    /// The last snapshot of this agent.
    pub newest: Option<Manifest>,
    /// Snapshots that operators adopted.
    pub adopted: Vec<Adoption>,
    /// What each unfenced seat lacks while an attempt waits for fences, or while no quorum is proven.
    pub missing: Vec<String>,
}

/// The status of one seat.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct MemberStatus {
    /// Its name.
    pub name: String,
    /// Its number.
    pub seat_id: SeatId,
    /// The machine that owns it.
    pub instance: Option<String>,
    /// The last vote read.
    pub vote: Option<Health>,
    /// The age of the vote in milliseconds, if this agent has seen it change.
    pub age: Option<u64>,
    /// Whether the vote is fresh.
    pub fresh: bool,
    /// The highest revision in its vote.
    pub revision: u64,
    /// Its fence for the present attempt.
    pub fence: Option<Evidence>,
    /// The incarnation that its member last ran.
    pub ran: Option<u64>,
    /// Whether it has a voter of the present incarnation.
    pub member: bool,
    /// The versions in its last vote.
    pub versions: InstalledVersions,
}

impl Coordinator {
    /// The status, or the reason why there is none.
    pub fn status(&self, now: Moment) -> Result<ClusterStatus, Reason> {
        let view = self.last_view(now)?;
        let lease = view.ctrl.lease.as_ref().filter(|lease| !lease.released);
        let standing = fence::fence_status(view.ctrl, view.records);
        let fencing = view.ctrl.phase == Phase::Fencing;
        let idle = view.ctrl.phase == Phase::Idle;
        Ok(ClusterStatus {
            uid: view.ctrl.uid.clone(),
            inc: view.ctrl.inc,
            phase: view.ctrl.phase,
            attempt: view.ctrl.attempt,
            parked: view.ctrl.parked,
            paused: view.ctrl.paused.clone(),
            paused_until: view.ctrl.paused_until,
            pace: view.ctrl.pace,
            version: view.ctrl.version,
            plan: view.plan().cloned(),
            save_period: match (&view.records.save, self.policy.timers.snapshot) {
                (Some(saver), period) if period.0 > 0 => saver.period.max(period),
                (_, period) => period,
            },
            request: view.ctrl.request.clone(),
            drift: view.ctrl.drift.clone(),
            alarms: view.raised_alarms(),
            leader: lease.and_then(|it| Some((view.ctrl.seat(it.holder)?.name.clone(), it.epoch))),
            leading: self
                .known
                .watch
                .held(now, view.ctrl, &self.me.nonce, &self.policy.timers)
                .is_some(),
            verdict: view.verdict(),
            opened: view.ctrl.opened,
            members: view
                .ctrl
                .seats
                .iter()
                .map(|seat| view.member_status(seat.id, &seat.name))
                .collect(),
            source: view.ctrl.source.clone(),
            newest: self.known.saves.last.as_ref().map(|(_, manifest)| manifest.clone()),
            adopted: view.ctrl.adopted.clone(),
            missing: if fencing || (idle && view.verdict() != QuorumState::QuorumAlive) {
                view.missing_evidence(&standing)
            } else {
                Vec::new()
            },
        })
    }

    /// Whether the last restore chose among diverged histories. If so, its plan's loss excludes those set aside.
    pub fn has_set_history_aside(&self, now: Moment) -> bool {
        self.last_view(now).is_ok_and(|view| {
            let ended = view.ctrl.predecessor().map_or(0..0, |it| it.inc..view.ctrl.inc);
            view.records
                .ever_diverged()
                .any(|(_, it)| ended.contains(&it.inc) && it.saved.is_some())
        })
    }

    /// The id and the description of the choice that an operator must make, if any. All agents report the same id.
    pub fn open_choice(&self, now: Moment) -> Option<(String, Reason)> {
        let view = self.last_view(now).ok()?;
        let first = view.ctrl.seats.iter().find_map(|seat| view.diverged_at(seat.id))?;
        Some((first.id.clone(), view.open_choice()?))
    }

    /// The names of the members whose data has diverged.
    pub fn diverged_members(&self, now: Moment) -> Vec<String> {
        let Ok(view) = self.last_view(now) else { return Vec::new() };
        view.diverged_seats().map(|(seat, _)| seat.name.clone()).collect()
    }
}

impl ClusterView<'_> {
    fn member_status(&self, seat_id: SeatId, name: &str) -> MemberStatus {
        let record = self.records.seat(seat_id);
        let last = self.core.known.votes.last(seat_id);
        let fence = record
            .fence
            .as_ref()
            .filter(|fence| fence.inc == self.ctrl.inc && fence.attempt == self.ctrl.attempt);
        MemberStatus {
            name: name.into(),
            seat_id,
            instance: record.owner.as_ref().map(|owner| owner.instance.0.clone()),
            vote: last.map(|vote| vote.health),
            age: self.core.known.votes.age(seat_id, self.now).map(|age| age.0),
            fresh: self.vote(seat_id).is_some(),
            revision: last.map_or(0, |vote| vote.revision),
            fence: fence.map(|fence| fence.kind),
            ran: record.ran.as_ref().map(|ran| ran.inc),
            member: self.ctrl.is_member(seat_id),
            versions: last.map(|vote| vote.versions).unwrap_or_default(),
        }
    }
}
