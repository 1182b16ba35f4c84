//! Repairs the cluster record after the lock table was restored from an older copy.
//!
//! From what the lock table, this machine, the bucket's plans and etcd show, it makes the one conditional
//! write that brings the record up to date. If that can't be proven, it returns the reason and what to do.
//!
//! Why this is safe:
//! - If a quorum of an incarnation answers a linearizable read, no attempt against it was ever committed,
//!   because a commit leaves no quorum that can run. So all its attempts are over, and their fence markers
//!   are void.
//! - If no quorum answers, the bucket must not have a plan of a later incarnation, because a plan is written
//!   before its commit. Then nobody can compare the members with etcd's list, so no restore begins unless an
//!   operator asks for one.
//! - A member that was started with `--force-new-cluster` is a quorum by itself. So if etcd's list lacks a quorum of the
//!   recorded voters, it counts as no quorum, unless an operator says that they are gone.
//! - In all cases the seats' own records must name the members at the moment of the write. A seat with an
//!   older record would count as one that never ran, and would start with a new member.

use crate::{
    change,
    cluster::{ClusterId, Member, Seat, SeatId, quorum},
    detail::Drift,
    observation::{AttemptId, PersistentState, TableState},
    plan::Plan,
    reason::{Reason, ReasonCode},
    registry::{Change, ClusterRecord, Lease, ObjectRef, Phase, RecordChange, Records},
    turn::ListedMember,
};
use alloc::{format, string::String, vec::Vec};

/// How many attempt numbers are skipped, because machines that are away may know of attempts that this one
/// does not.
const ATTEMPTS: u64 = 100;
/// How many versions and epochs are skipped, so that a write that was made before the repair fails, however
/// late it arrives.
const VERSIONS: u64 = 1_000_000;

/// What is known about the cluster.
pub struct RepairFacts<'a> {
    /// All records in the lock table.
    pub records: &'a Records,
    /// The state on disk of the machine where the repair was requested.
    pub persistent_state: &'a PersistentState,
    /// A lower bound on the lock table's state, derived from the votes, plans and snapshots in the bucket.
    pub shown: TableState,
    /// The cluster that a member serves at its client URL, and its members after a linearizable read. `None`
    /// if no quorum answers.
    pub serving: Option<(ClusterId, Vec<ListedMember>)>,
    /// The plans in the bucket, from the recorded incarnation on.
    pub plans: Vec<(ObjectRef, Plan)>,
}

impl RepairFacts<'_> {
    /// The incarnation that has this cluster id; `None` for an unrelated etcd.
    pub fn incarnation_of(&self, id: ClusterId) -> Option<u64> {
        let recorded = self.records.ctrl.iter().filter(|ctrl| ctrl.cluster_id == Some(id));
        let planned = self.plans.iter().filter(|(_, plan)| plan.cluster_id() == id);
        recorded.map(|ctrl| ctrl.inc).chain(planned.map(|(_, plan)| plan.inc)).max()
    }

    /// A lower bound on the cluster record's state, derived from all these facts.
    pub fn reached(&self) -> TableState {
        self.persistent_state.reached().furthest(self.records.reached()).furthest(self.shown)
    }
}

/// The write that repairs the cluster record; `None` if the record is up to date. `unique`: a text that was
/// never used before. `gone`: the nodes of which an operator says that they were removed, or have no data any
/// more. They lose their seats.
///
/// # Errors
/// Why it can't be proven what the state of the cluster is, and what to do.
pub fn repair_change(
    facts: &RepairFacts<'_>,
    unique: String,
    gone: &[String],
) -> Result<Option<Change>, Reason> {
    let Some(ctrl) = &facts.records.ctrl else {
        let text =
            "the lock table has no record of this cluster: restore the table from its backup";
        return Err(Reason::new(ReasonCode::RegistryLost, text));
    };
    let latest = facts.reached();
    if !ctrl.reached().is_behind(latest) {
        return Ok(None);
    }
    let found = match &facts.serving {
        Some((cluster, _)) => serving(facts, ctrl, *cluster)?,
        None => latest_without_quorum(facts, ctrl, latest)?,
    };
    if found.inc < latest.inc {
        return refuse(format!(
            "etcd serves incarnation {}, but incarnation {} was committed after it: the serving members no longer \
             belong to the cluster; stop them, and start the agents of the others",
            found.inc, latest.inc
        ));
    }
    let (found, is_compared) = with_members(facts, ctrl, found, gone)?;
    let attempt = latest.attempt.max(found.attempt) + ATTEMPTS;
    let planned = facts.plans.iter().map(|(_, plan)| plan.epoch).max().unwrap_or_default();
    let epoch = planned.max(latest.epoch).max(ctrl.reached().epoch);
    let lease = Lease {
        holder: ctrl.lease.as_ref().map_or(SeatId(0), |lease| lease.holder),
        nonce: crate::cluster::Nonce(String::new()),
        epoch: epoch + VERSIONS,
        rvn: unique,
        released: true,
    };
    let after = ClusterRecord {
        version: ctrl.version.max(latest.version) + VERSIONS,
        intent: None,
        lease: Some(lease),
        phase: Phase::Healing,
        resume: None,
        opened: true,
        attempt,
        aborted: Some(AttemptId { inc: found.inc, attempt }),
        request: None,
        op: None,
        drift: Drift::encode((!is_compared).then_some(Drift::NotCompared)),
        aborts: 0,
        parked: None,
        approved: Vec::new(),
        ..found
    };
    Ok(Some(change::repair(ctrl, after)))
}

/// Whether the record shows a repair whose answer was lost. No other write skips so many versions.
pub fn is_applied(repair: &Change, now: &ClusterRecord) -> bool {
    let RecordChange::Ctrl { after, .. } = &*repair.record else { return false };
    now.version >= after.version && now.seats == after.seats
}

/// `found` with its present voters and without the seats in `gone`, and whether those voters are etcd's.
fn with_members(
    facts: &RepairFacts<'_>,
    ctrl: &ClusterRecord,
    found: ClusterRecord,
    gone: &[String],
) -> Result<(ClusterRecord, bool), Reason> {
    let listed = facts.serving.as_ref().map(|(_, it)| listed_members(facts.records, &found, it));
    let listed = listed.transpose()?;
    let lacks = |voter: &&Member| {
        listed.as_ref().is_some_and(|all| all.iter().all(|it| it.seat_id != voter.seat_id))
    };
    let lacking = found.members.iter().filter(lacks).filter_map(|it| found.seat(it.seat_id));
    let names = Vec::from_iter(lacking.clone().map(|seat| seat.name.as_str()));
    if let Some(other) = gone.iter().find(|name| !names.contains(&name.as_str())) {
        return refuse(format!(
            "--without names {other}, which is not a recorded voter that a serving etcd has removed; run this \
             command without it"
        ));
    }
    let (named, others): (Vec<_>, Vec<_>) = lacking.partition(|seat| gone.contains(&seat.name));
    let mut rest = named.iter().fold(found.clone(), |ctrl, seat| ctrl.without_seat(seat.id));
    rest.members.retain(|voter| named.iter().all(|seat| seat.id != voter.seat_id));
    let recorded = || recorded_members(facts.records, &rest);
    let (members, is_compared) = match listed {
        None => (recorded()?, false),
        Some(listed) if others.is_empty() || names.len() < quorum(found.members.len()) => {
            (listed, true)
        }
        Some(_) => {
            let members =
                latest_without_quorum(facts, ctrl, facts.reached()).and_then(|_| recorded());
            let text = format!(
                "etcd's member list lacks {}, which may have later writes if it was made with --force-new-cluster: \
                 start their agents, and run this command again in a moment. Name those that were removed, or are \
                 gone with their disks, in `requorum repair-table --without NAMES`",
                Vec::from_iter(others.iter().map(|seat| seat.name.as_str())).join(", ")
            );
            (members.or_else(|_| refuse(text))?, false)
        }
    };
    Ok((ClusterRecord { members, ..rest }, is_compared))
}

fn refuse<T>(text: String) -> Result<T, Reason> {
    Err(Reason::new(ReasonCode::RegistryOutdated, text))
}

/// The record of an incarnation that a plan created.
fn planned(ctrl: &ClusterRecord, (plan_ref, plan): &(ObjectRef, Plan)) -> ClusterRecord {
    // A node that was removed and joined again since the backup has another seat now.
    let is_former =
        |old: &&Seat| plan.seats.iter().any(|it| it.name == old.name && it.id != old.id);
    let former = ctrl.seats.iter().filter(is_former);
    let ctrl = former.fold(ctrl.clone(), |ctrl, seat| ctrl.without_seat(seat.id));
    ClusterRecord {
        inc: plan.inc,
        token: plan.token.clone(),
        cluster_id: Some(plan.cluster_id()),
        plan: Some(plan_ref.clone()),
        source: Some(plan.source.clone()),
        seats: ctrl.seats_with(&plan.seats),
        members: plan.members(),
        unattended: Vec::new(),
        attempt: ctrl.attempt.max(plan.attempt),
        ..ctrl
    }
}

/// The record of the incarnation that serves clients. Its cluster id follows from its plan and belongs to no
/// other one.
fn serving(
    facts: &RepairFacts<'_>,
    ctrl: &ClusterRecord,
    cluster: ClusterId,
) -> Result<ClusterRecord, Reason> {
    if ctrl.cluster_id == Some(cluster) {
        return Ok(ctrl.clone());
    }
    let plan = facts.plans.iter().find(|(_, plan)| plan.cluster_id() == cluster);
    plan.map(|plan| planned(ctrl, plan)).map_or_else(
        || {
            refuse(format!(
                "the bucket has no plan that created etcd cluster {cluster}, which serves clients: restore \
                 the table from a later backup, or see docs/guides/restore-the-lock-table.md#without-a-backup"
            ))
        },
        Ok,
    )
}

/// The record of the latest incarnation, if no quorum answers. The seats' records name the plan that their
/// members were restored by.
fn latest_without_quorum(
    facts: &RepairFacts<'_>,
    ctrl: &ClusterRecord,
    latest: TableState,
) -> Result<ClusterRecord, Reason> {
    let next = "start etcd on the members that have their data, and run this command again once there is a quorum; if \
                too many lost their data, restore the table from a later backup";
    if let Some((plan_ref, plan)) = facts.plans.iter().find(|(_, plan)| plan.inc > latest.inc) {
        return refuse(format!(
            "no quorum is reachable, and the bucket has a plan of incarnation {} ({}), which may or may not \
             have been committed; {next}",
            plan.inc, plan_ref.key
        ));
    }
    if facts.persistent_state.opened < latest.inc {
        return refuse(format!(
            "no quorum is reachable, and this machine has no record that incarnation {} was opened to \
             clients: run this command on another node; {next}",
            latest.inc
        ));
    }
    let records = facts.records.seats.iter().filter_map(|(_, record)| record.ran.as_ref());
    let made_by = records
        .filter(|ran| ran.inc == latest.inc && !ran.plan.is_empty())
        .map(|ran| &ran.plan)
        .next();
    let plan = facts.plans.iter().find(|(plan_ref, _)| Some(&plan_ref.sha256.short()) == made_by);
    match plan {
        Some(plan) if plan.1.inc == latest.inc => Ok(planned(ctrl, plan)),
        Some(_) | None if ctrl.inc == latest.inc => Ok(ctrl.clone()),
        Some(_) | None => refuse(format!(
            "no quorum is reachable, and the bucket has no plan that the members of incarnation {} were made \
             from; {next}",
            latest.inc
        )),
    }
}

/// etcd's own voters. The record of each seat must name its member. Voters that were recorded without an
/// agent are kept.
fn listed_members(
    records: &Records,
    ctrl: &ClusterRecord,
    listed: &[ListedMember],
) -> Result<Vec<Member>, Reason> {
    let voters = || listed.iter().filter(|member| !member.learner);
    let recorded = |id| ctrl.members.iter().find(|member| member.id == id);
    let unattended = |id| recorded(id).is_some_and(|member| ctrl.seat(member.seat_id).is_none());
    let seated = voters().filter(|member| !unattended(member.id)).filter_map(|member| {
        // the URL of an adopted member may differ from that in the settings
        let runs = |seat: &&Seat| {
            let ran = records.seat(seat.id).ran.as_ref();
            ran.is_some_and(|ran| ran.inc == ctrl.inc && ran.member_id == member.id)
        };
        let at_url = |seat: &&Seat| seat.peer_url == member.peer_url;
        let seat = ctrl.seats.iter().find(runs).or_else(|| ctrl.seats.iter().find(at_url))?;
        Some(Member { seat_id: seat.id, id: member.id })
    });
    let kept = voters().filter(|member| unattended(member.id));
    let members: Vec<Member> =
        seated.chain(kept.filter_map(|member| recorded(member.id).copied())).collect();
    let is_member = |id| members.iter().any(|member| member.id == id);
    if let Some(other) = listed.iter().find(|member| !member.learner && !is_member(member.id)) {
        return refuse(format!(
            "etcd lists voter {} at {}, which has no seat in this copy of the table: if it got one since, restore a \
             later backup; otherwise remove it with `etcdctl member remove {}`",
            other.id, other.peer_url, other.id
        ));
    }
    let is_recorded = |member: &&Member| {
        let ran = records.seat(member.seat_id).ran.as_ref();
        ran.is_some_and(|ran| ran.inc == ctrl.inc && ran.member_id == member.id)
    };
    let attended = |member: &&Member| ctrl.seat(member.seat_id).is_some();
    match members.iter().filter(attended).find(|member| !is_recorded(member)) {
        None => Ok(members),
        Some(member) => refuse(format!(
            "the agent of {} has not put member {} of incarnation {} on record again: start the agent, and run this \
             command again in a moment; if its machine is gone, run `etcdctl member remove {}`, and the seat gets a \
             new member",
            name(ctrl, member.seat_id),
            member.id,
            ctrl.inc,
            member.id
        )),
    }
}

/// The members that the seats' records name, one for each seat, and the recorded ones without an agent.
fn recorded_members(records: &Records, ctrl: &ClusterRecord) -> Result<Vec<Member>, Reason> {
    let member = |seat_id: SeatId| {
        let ran = records.seat(seat_id).ran.as_ref().filter(|ran| ran.inc == ctrl.inc)?;
        Some(Member { seat_id, id: ran.member_id })
    };
    let silent = ctrl.seats.iter().filter(|seat| member(seat.id).is_none());
    let silent: Vec<&str> = silent.map(|seat| seat.name.as_str()).collect();
    if silent.is_empty() {
        let unattended = ctrl.members.iter().filter(|member| ctrl.seat(member.seat_id).is_none());
        let seated = ctrl.seats.iter().filter_map(|seat| member(seat.id));
        return Ok(seated.chain(unattended.copied()).collect());
    }
    refuse(format!(
        "no quorum is reachable, and the agents of {} have not put their members of incarnation {} on record \
         again: start them, and run this command again in a moment; if their machines are gone, restore the \
         table from a later backup",
        silent.join(", "),
        ctrl.inc
    ))
}

fn name(ctrl: &ClusterRecord, seat_id: SeatId) -> &str {
    ctrl.seat(seat_id).map_or("?", |seat| seat.name.as_str())
}
