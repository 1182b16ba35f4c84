//! Makes every conditional write to the lock table: the new record and the conditions under which it may be
//! written (`docs/protocol/records.md#conditional-writes`).
//!
//! A leader's write requires the fencing token (`lease.epoch`) and the version (`v`) that the leader read. An
//! operator's command requires only the version. A write to a seat's record requires that the writer is
//! entitled to it.

mod diverged;
mod seats;
mod volumes;

use crate::{
    cluster::{ClusterId, Instance, Member, Seat, SeatId},
    fence::{is_misread, seats_concerned},
    mutant::{self, Mutant},
    observation::{AttemptId, OperatorStop},
    pace::AgentPace,
    plan::Plan,
    registry::{
        Change, ClusterRecord, Guard, Lease, LocalSalvage, ObjectRef, Owner, Phase, Question,
        RecordChange, Records, Row, Salvage, Saver, Scalar, SeatRecord, UnattendedMember,
        WaitingFor, Witness,
    },
};
use alloc::{borrow::ToOwned, boxed::Box, string::String, vec, vec::Vec};
pub(crate) use diverged::{RECORD_DIVERGED, record_diverged, record_origin, unless_diverged_since};
pub use seats::*;
pub(crate) use volumes::{move_volume, sign_off, succeed, withdraw};

/// The name of the write that [`acquire`] makes.
pub(crate) const ACQUIRE: &str = "acquire";

fn number(path: &'static str, value: u64) -> Guard {
    Guard::Is(path, Scalar::Number(value))
}

fn text(path: &'static str, value: &str) -> Guard {
    Guard::Is(path, Scalar::Text(value.to_owned()))
}

/// Invariant S19: no attempt, replacement or removal begins while the agents are paused.
fn unpaused() -> Guard {
    if mutant::is(Mutant::PausedIgnored) {
        return Guard::All(Vec::new());
    }
    Guard::Absent("paused")
}

fn phase_is(phase: Phase) -> Guard {
    text("phase", phase.name())
}

/// A leader's write. It is applied only if the leader's epoch is still the latest and the record has not
/// changed since it was read. The condition on `v` covers every other field, so conditions on phase and
/// attempt are only for clarity.
fn by_leader(
    name: &'static str,
    before: &ClusterRecord,
    extra: Vec<Guard>,
    after: ClusterRecord,
) -> Change {
    let epoch = before.lease.as_ref().map_or(0, |lease| lease.epoch);
    let mut guards = vec![number("v", before.version), number("lease.epoch", epoch)];
    guards.extend(extra);
    if mutant::is(Mutant::CommitUnconditional) {
        guards.clear();
    }
    if mutant::is(Mutant::StaleToken) {
        guards.retain(|guard| !matches!(guard, Guard::Is("lease.epoch" | "v", _)));
    }
    assert!(after.inc >= before.inc, "S11: an incarnation never goes back");
    assert!(after.attempt >= before.attempt, "S11: the number of an attempt never falls");
    let after = ClusterRecord { version: before.version + 1, ..after };
    let record = Box::new(RecordChange::Ctrl { before: Some(before.clone()), after });
    Change { name, guard: Guard::All(guards), record, checks: Vec::new() }
}

/// Writes the first record of a new cluster.
pub fn genesis(ctrl: ClusterRecord) -> Change {
    let record = Box::new(RecordChange::Ctrl { before: None, after: ctrl });
    Change { name: "genesis", guard: Guard::Absent("uid"), record, checks: Vec::new() }
}

/// Writes the first record of a cluster that begins with a snapshot. Nothing has run, so its plan is committed at once.
pub fn genesis_from(ctrl: &ClusterRecord, plan: &Plan, plan_ref: &ObjectRef) -> Change {
    genesis(incarnation(ctrl, plan, plan_ref))
}

/// Takes the lease if there is none, if it was released, or if its `rvn` has not changed for long enough.
pub fn acquire(ctrl: &ClusterRecord, holder: SeatId, owner: &Owner, rvn: String) -> Change {
    let guard = match &ctrl.lease {
        None => Guard::Absent("lease"),
        Some(lease) => text("lease.rvn", &lease.rvn),
    };
    let epoch = ctrl.lease.as_ref().map_or(0, |lease| lease.epoch) + 1;
    let lease = Lease { holder, nonce: owner.nonce.clone(), epoch, rvn, released: false };
    lease_change(ACQUIRE, ctrl, guard, lease)
}

/// Renews the lease.
pub fn renew(ctrl: &ClusterRecord, lease: &Lease, rvn: String) -> Change {
    lease_change("renew", ctrl, holder_is(lease), Lease { rvn, ..lease.clone() })
}

/// Releases the lease. The entry stays in the record, so that a late write of this leader can't remove its successor's
/// lease.
pub fn release(ctrl: &ClusterRecord, lease: &Lease, rvn: String) -> Change {
    lease_change("release", ctrl, holder_is(lease), Lease { rvn, released: true, ..lease.clone() })
}

fn holder_is(lease: &Lease) -> Guard {
    Guard::All(vec![number("lease.epoch", lease.epoch), text("lease.nonce", &lease.nonce.0)])
}

/// Writes to the lease don't change `v`. Otherwise a renewal would make the leader's own decision fail.
fn lease_change(name: &'static str, ctrl: &ClusterRecord, guard: Guard, lease: Lease) -> Change {
    let after = ClusterRecord { lease: Some(lease), ..ctrl.clone() };
    Change {
        name,
        guard,
        record: Box::new(RecordChange::Ctrl { before: Some(ctrl.clone()), after }),
        checks: Vec::new(),
    }
}

/// Begins the next attempt.
pub(crate) fn start_fencing(ctrl: &ClusterRecord) -> Change {
    let attempt = ctrl.attempt + 1;
    let resume = if ctrl.phase == Phase::Aborted { ctrl.resume } else { Some(ctrl.phase) };
    let request = ctrl
        .request
        .clone()
        .map(|request| crate::registry::RestoreRequest { attempt: Some(attempt), ..request });
    let extra = vec![
        phase_is(ctrl.phase),
        number("attempt", ctrl.attempt),
        number("inc", ctrl.inc),
        unpaused(),
    ];
    let after = ClusterRecord {
        attempt,
        phase: Phase::Fencing,
        resume,
        request,
        parked: None,
        approved: Vec::new(),
        ..ctrl.clone()
    };
    by_leader("start fencing", ctrl, extra, after)
}

/// Commits the attempt, which ends the present incarnation.
///
/// In the same transaction, each seat's fence and salvage must be as the leader read them. If another fence record or
/// salvage arrived since, a restart may be enough (S8) or better data may exist (S12), so the leader evaluates them
/// again.
pub fn commit(
    ctrl: &ClusterRecord,
    records: &Records,
    plan: &Plan,
    plan_ref: &ObjectRef,
    counted: &[SeatId],
) -> Change {
    assert!(plan.inc == ctrl.inc + 1, "S11: an attempt ends one incarnation and begins the next");
    let extra =
        vec![phase_is(Phase::Fencing), number("attempt", ctrl.attempt), number("inc", ctrl.inc)];
    let mut change = by_leader("commit", ctrl, extra, incarnation(ctrl, plan, plan_ref));
    let as_counted = |seat_id: SeatId| {
        // a fence with a misread log does not count, but stays on record: an attempt keeps each seat's first fence
        let fence = if counted.contains(&seat_id) || is_misread(ctrl, records, seat_id) {
            Guard::All(vec![number("fence.attempt", ctrl.attempt), number("fence.inc", ctrl.inc)])
        } else {
            not_of("fence", "fence.attempt", ctrl.attempt)
        };
        Guard::All(vec![fence, salvage_as_seen(ctrl, records.seat(seat_id))])
    };
    let seats = seats_concerned(ctrl).into_iter();
    change.checks = seats.map(|seat_id| (Row::Seat(seat_id), as_counted(seat_id))).collect();
    if mutant::is(Mutant::CountedOnly) {
        change.checks.retain(|(row, _)| counted.iter().any(|seat_id| *row == Row::Seat(*seat_id)));
    }
    change
}

/// The attribute belongs to an earlier attempt, or does not exist.
fn not_of(name: &'static str, path: &'static str, attempt: u64) -> Guard {
    Guard::Any(vec![Guard::Absent(name), Guard::Below(path, attempt)])
}

fn salvage_as_seen(ctrl: &ClusterRecord, record: &SeatRecord) -> Guard {
    match record.salvage.as_ref().filter(|salvage| salvage.attempt == ctrl.attempt) {
        None => not_of("salvage", "salvage.attempt", ctrl.attempt),
        Some(Salvage { manifest: None, .. }) => Guard::Absent("salvage.manifest"),
        Some(Salvage { manifest: Some(_), .. }) => Guard::All(Vec::new()),
    }
}

/// Commits the first incarnation of a new cluster. There is nothing to fence.
pub(crate) fn commit_first(ctrl: &ClusterRecord, plan: &Plan, plan_ref: &ObjectRef) -> Change {
    let mut change = by_leader(
        "first commit",
        ctrl,
        vec![phase_is(Phase::Genesis)],
        incarnation(ctrl, plan, plan_ref),
    );
    let unrun = || Guard::Absent("ran");
    change.checks = ctrl.seats.iter().map(|seat| (Row::Seat(seat.id), unrun())).collect();
    change
}

fn incarnation(ctrl: &ClusterRecord, plan: &Plan, plan_ref: &ObjectRef) -> ClusterRecord {
    let removed = ctrl.leaving().filter(|id| plan.seats.iter().all(|seat| seat.id != *id));
    let ctrl = &removed.map_or_else(|| ctrl.clone(), |id| ctrl.clone().without_seat(id));
    ClusterRecord {
        inc: plan.inc,
        token: plan.token.clone(),
        cluster_id: Some(plan.cluster_id()),
        seats: ctrl.seats_with(&plan.seats),
        members: plan.members(),
        unattended: Vec::new(),
        phase: Phase::Committed,
        opened: mutant::is(Mutant::OpenedKept) && ctrl.opened,
        attempt: if mutant::is(Mutant::AttemptReset) { 0 } else { ctrl.attempt },
        plan: Some(plan_ref.clone()),
        source: Some(plan.source.clone()),
        draft: None,
        request: ctrl.request.clone().filter(|_| mutant::is(Mutant::RequestKept)),
        op: None,
        intent: None,
        drift: None,
        parked: None,
        asked: None,
        approved: Vec::new(),
        resume: None,
        aborts: 0,
        ..ctrl.clone()
    }
}

/// Adopts a running etcd cluster with these members. `unattended`: those without an agent.
pub fn adopt(
    ctrl: &ClusterRecord,
    cluster_id: ClusterId,
    members: Vec<Member>,
    unattended: Vec<UnattendedMember>,
) -> Change {
    let after = ClusterRecord {
        inc: 1,
        opened: true,
        phase: Phase::Idle,
        cluster_id: Some(cluster_id),
        members,
        unattended,
        ..ctrl.clone()
    };
    let ran = |member: Member| (Row::Seat(member.seat_id), number("ran.inc", 1));
    let checks = after.voters_with_agents().map(ran).collect();
    Change { checks, ..by_leader("adopt", ctrl, vec![phase_is(Phase::Genesis)], after) }
}

/// Aborts the attempt.
pub fn abort(ctrl: &ClusterRecord) -> Change {
    let guards = vec![phase_is(Phase::Fencing), number("attempt", ctrl.attempt)];
    by_leader("abort", ctrl, guards, aborted(ctrl))
}

/// The cluster record after an abort.
pub(crate) fn aborted(ctrl: &ClusterRecord) -> ClusterRecord {
    let carried =
        ctrl.request.as_ref().is_some_and(|request| request.attempt == Some(ctrl.attempt));
    ClusterRecord {
        phase: Phase::Aborted,
        aborted: Some(AttemptId { inc: ctrl.inc, attempt: ctrl.attempt }),
        request: if carried { None } else { ctrl.request.clone() },
        draft: None,
        parked: None,
        // An abort declines to give a survivor up, so the next attempt must ask again.
        asked: ctrl.asked.clone().filter(|it| it.approval.about.is_some()),
        approved: Vec::new(),
        aborts: ctrl.aborts.saturating_add(1),
        ..ctrl.clone()
    }
}

/// Records that the attempt waits for an operator or for more agents, or that it continues.
pub fn park(ctrl: &ClusterRecord, parked: Option<WaitingFor>) -> Change {
    assert!(
        matches!(ctrl.phase, Phase::Fencing | Phase::Restoring),
        "an attempt waits only in these phases"
    );
    by_leader("park", ctrl, vec![phase_is(ctrl.phase)], ClusterRecord { parked, ..ctrl.clone() })
}

/// Parks the attempt with a question. Approvals of a proposal with a smaller data loss are withdrawn.
pub(crate) fn ask(ctrl: &ClusterRecord, question: Question) -> Change {
    let mut after = ctrl.clone();
    after.approved.retain(|approval| {
        approval.about.is_some()
            || question.proposal.is_some_and(|it| ctrl.is_accepted(approval.parked, it))
    });
    (after.parked, after.asked) = (Some(question.approval.parked), Some(Box::new(question)));
    by_leader("park", ctrl, vec![phase_is(Phase::Fencing)], after)
}

/// Returns to the phase in which the aborted attempt began.
pub fn resume(ctrl: &ClusterRecord) -> Change {
    let phase = ctrl.resume.unwrap_or(Phase::Idle);
    let after = ClusterRecord { phase, resume: None, ..ctrl.clone() };
    by_leader("resume", ctrl, vec![phase_is(Phase::Aborted)], after)
}

/// Goes to the next phase of the same plan.
pub fn advance(ctrl: &ClusterRecord, to: Phase) -> Change {
    let plan = match &ctrl.plan {
        Some(plan_ref) => text("plan.sha256", &alloc::format!("{}", plan_ref.sha256)),
        None => Guard::Absent("plan"),
    };
    let opened = ctrl.opened || to == Phase::Open;
    let aborts = if to == Phase::Idle { 0 } else { ctrl.aborts };
    let (parked, approved) = (None, Vec::new());
    let after = ClusterRecord { phase: to, opened, aborts, parked, approved, ..ctrl.clone() };
    by_leader("advance", ctrl, vec![phase_is(ctrl.phase), plan], after)
}

/// Replaces the plan of this incarnation. Allowed only while none of its members was started.
pub fn replan(ctrl: &ClusterRecord, plan: &Plan, plan_ref: &ObjectRef) -> Change {
    let old = ctrl
        .plan
        .as_ref()
        .map(|plan_ref| alloc::format!("{}", plan_ref.sha256))
        .unwrap_or_default();
    let extra = vec![phase_is(Phase::Restoring), text("plan.sha256", &old)];
    let after = ClusterRecord {
        token: plan.token.clone(),
        cluster_id: Some(plan.cluster_id()),
        seats: ctrl.seats_with(&plan.seats),
        members: plan.members(),
        plan: Some(plan_ref.clone()),
        source: Some(plan.source.clone()),
        parked: None,
        approved: Vec::new(), // they were about the old source
        ..ctrl.clone()
    };
    by_leader("replan", ctrl, extra, after)
}

/// Goes to the next stage of a replacement.
pub fn operation(ctrl: &ClusterRecord, after: ClusterRecord) -> Change {
    by_leader("membership", ctrl, vec![phase_is(ctrl.phase), unpaused()], after)
}

/// Claims or renews the saver role, unless another agent has written the saver's record since it was read.
pub(crate) fn save_turn(before: Option<&Saver>, after: Saver) -> Change {
    let guard = match before {
        None => Guard::Absent("rvn"),
        Some(saver) => text("rvn", &saver.rvn),
    };
    let record = Box::new(RecordChange::Save { before: before.cloned(), after });
    Change { name: "save turn", guard, record, checks: Vec::new() }
}

/// Writes the repaired cluster record after the lock table was restored from an older copy. In the same
/// transaction, the record of each member's seat must name that member.
pub fn repair(ctrl: &ClusterRecord, after: ClusterRecord) -> Change {
    assert!(after.inc >= ctrl.inc && after.attempt > ctrl.attempt, "S11: neither goes back");
    let runs = |member: Member| {
        let id = text("ran.member_id", &alloc::format!("{}", member.id));
        (Row::Seat(member.seat_id), Guard::All(vec![number("ran.inc", after.inc), id]))
    };
    let checks = after.voters_with_agents().map(runs).collect();
    let after = ClusterRecord { draft: None, ..after };
    let record = Box::new(RecordChange::Ctrl { before: Some(ctrl.clone()), after });
    Change { name: "repair", guard: number("v", ctrl.version), record, checks }
}

/// Writes what an operator's command changes. It does not depend on who leads.
pub fn operator_command(ctrl: &ClusterRecord, after: ClusterRecord) -> Change {
    let after = ClusterRecord { version: ctrl.version + 1, ..after };
    let record = Box::new(RecordChange::Ctrl { before: Some(ctrl.clone()), after });
    Change { name: "operator", guard: number("v", ctrl.version), record, checks: Vec::new() }
}

/// Begins a replacement without the lease. The agent of the lost member may.
pub(crate) fn early_replacement(ctrl: &ClusterRecord, after: ClusterRecord) -> Change {
    Change { name: "early replacement", ..operator_command(ctrl, after) }
}

/// Records a draft, or removes it. Any agent may, because a draft decides nothing.
pub fn draft(ctrl: &ClusterRecord, draft: Option<Plan>) -> Change {
    let after = ClusterRecord { draft: draft.map(Box::new), ..ctrl.clone() };
    Change { name: "draft", ..operator_command(ctrl, after) }
}

/// Records a survivor's local salvage, or removes it. Any agent may.
pub(crate) fn local_salvage(ctrl: &ClusterRecord, local: Option<LocalSalvage>) -> Change {
    let after = ClusterRecord { local: local.map(Box::new), ..ctrl.clone() };
    Change { name: "local salvage", ..operator_command(ctrl, after) }
}

/// Changes the record of witness mode; `None` turns the mode off. Any agent may.
pub(crate) fn witness(ctrl: &ClusterRecord, witness: Option<Witness>) -> Change {
    operator_command(ctrl, ClusterRecord { witness: witness.map(Box::new), ..ctrl.clone() })
}

/// Records another pace. Any agent may.
pub fn pace(ctrl: &ClusterRecord, pace: AgentPace) -> Change {
    Change { name: "pace", ..operator_command(ctrl, ClusterRecord { pace, ..ctrl.clone() }) }
}

/// Adds a seat. No agent may have claimed its number.
pub(crate) fn add_seat(ctrl: &ClusterRecord, after: ClusterRecord, seat_id: SeatId) -> Change {
    let checks = vec![(Row::Seat(seat_id), Guard::Absent("owner"))];
    Change { name: "add seat", checks, ..operator_command(ctrl, after) }
}

/// Gives a seat the name of the machine that has claimed it.
pub(crate) fn hand_over(ctrl: &ClusterRecord, seat: Seat, machine: &Instance) -> Change {
    let checks = vec![(Row::Seat(seat.id), text("owner.instance", &machine.0))];
    let after = ClusterRecord { seats: ctrl.seats_with(&[seat]), ..ctrl.clone() };
    Change { name: "hand over", checks, ..operator_command(ctrl, after) }
}

/// Writes the restore request that an operator's start of etcd triggers. It is applied only if each of these seats is
/// still stopped by an operator, in the same boot of its machine.
pub(crate) fn restore_by_stops(
    ctrl: &ClusterRecord,
    after: ClusterRecord,
    stops: &[(SeatId, &OperatorStop)],
) -> Change {
    let stands = |(seat_id, stopped): &(SeatId, &OperatorStop)| {
        (Row::Seat(*seat_id), text("stopped.boot_id", &stopped.boot_id))
    };
    Change { checks: stops.iter().map(stands).collect(), ..operator_command(ctrl, after) }
}
