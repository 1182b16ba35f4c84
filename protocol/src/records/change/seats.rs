//! Makes the conditional writes to a seat's record. Their conditions decide who may write what
//! (`docs/protocol/fences.md#who-may-write-a-fence`).

use super::{number, text};
use crate::{
    cluster::{Instance, Nonce, SeatId},
    mutant::{self, Mutant},
    observation::{LogSummary, MemberHost, MemberProgress, OperatorStop},
    registry::{
        Attestation, Change, ClusterRecord, Evidence, Fence, Guard, Listing, Owner, RecordChange,
        RestoreReport, Row, Salvage, SeatRecord, SkippedSave,
    },
};
use alloc::{boxed::Box, string::String, vec, vec::Vec};

pub(super) fn slot_change(
    name: &'static str,
    seat_id: SeatId,
    before: &SeatRecord,
    guard: Guard,
    after: SeatRecord,
) -> Change {
    let record = Box::new(RecordChange::Seat { seat_id, before: before.clone(), after });
    Change { name, guard, record, checks: Vec::new() }
}

fn as_owner(before: &SeatRecord, me: &Owner) -> Vec<Guard> {
    vec![text("owner.nonce", &me.nonce.0), number("gen", before.gen_)]
}

/// The name of the write that records a new member before its first start.
pub(crate) const FIRST_START: &str = "first start";

/// Claims a seat that is free, or whose owner has not voted for long enough. `ran`: the member that ran here
/// before Requorum was installed. It is recorded by the same write: a leader that sees all seats claimed and
/// no such member creates an empty cluster.
pub fn claim(
    seat_id: SeatId,
    before: &SeatRecord,
    owner: Owner,
    ran: Option<MemberHost>,
) -> Change {
    let free = match &before.owner {
        None => Guard::Absent("owner"),
        Some(old) => text("owner.rvn", &old.rvn),
    };
    let guard = match ran {
        Some(_) => Guard::All(vec![free, Guard::Absent("ran")]),
        None => free,
    };
    let after = SeatRecord {
        owner: Some(owner),
        ran: ran.or_else(|| before.ran.clone()),
        gen_: before.gen_ + 1,
        restore: None,
        salvage: None,
        stopped: None,
        ..before.clone()
    };
    slot_change("claim", seat_id, before, guard, after)
}

/// Empties the record of an unused seat number, so that the next seat with this number inherits nothing.
pub(crate) fn vacate(ctrl: &ClusterRecord, seat_id: SeatId, before: &SeatRecord) -> Change {
    assert!(ctrl.seat(seat_id).is_none(), "the record of a seat is never emptied");
    // The other attributes name the machine or the process that they belong to.
    let after = SeatRecord {
        gen_: before.gen_ + 1,
        owner: None,
        ran: None,
        attest: None,
        fence: None,
        salvage: None,
        restore: None,
        stopped: None,
        reached: None,
        ..before.clone()
    };
    let checks = vec![(Row::Ctrl, number("v", ctrl.version))];
    Change { checks, ..slot_change("vacate", seat_id, before, number("gen", before.gen_), after) }
}

/// Records that this machine runs a member of the present incarnation, before the member's first start. The
/// condition: nobody ran it yet, and the seat is not fenced. Within an incarnation a second member may follow
/// only if a replacement has removed the first.
pub(crate) fn first_start(
    ctrl: &ClusterRecord,
    seat_id: SeatId,
    before: &SeatRecord,
    me: &Owner,
    ran: MemberHost,
) -> Change {
    assert_eq!(ran.inc, ctrl.inc, "only the recorded incarnation is ever started");
    let is_past_removed =
        ctrl.op.as_ref().is_some_and(|op| op.seat_id == seat_id && op.stage.may_start());
    let is_member = |id| ctrl.members.iter().any(|member| member.id == id);
    let before_it = before.ran.as_ref().map(|ran| ran.member_id);
    let removed = before_it.filter(|id| is_past_removed && !is_member(*id));
    let mut unrun = vec![Guard::Absent("ran"), Guard::Below("ran.inc", ctrl.inc)];
    unrun.extend(removed.map(|id| text("ran.member_id", &alloc::format!("{id}"))));
    let mut guards = as_owner(before, me);
    if !mutant::is(Mutant::FirstStartUnguarded) {
        guards.extend([Guard::Any(unrun), unfenced(ctrl)]);
    }
    // A stop of the earlier member and its log say nothing about the new one. The rest of its fence record
    // stays, so that a late fence of the same attempt can't be written.
    let after =
        SeatRecord { ran: Some(ran), stopped: None, fence: without_log(before), ..before.clone() };
    slot_change(FIRST_START, seat_id, before, Guard::All(guards), after)
}

/// The seat's fence record without the log, which belonged to an earlier member.
fn without_log(before: &SeatRecord) -> Option<Fence> {
    before.fence.clone().map(|fence| Fence { log: None, earlier_log: None, ..fence })
}

/// Records that a member continues with its volume on another machine, because its own machine never runs
/// again. The seat must not be fenced, because a leader may have counted on the old machine being gone. Nor
/// may the old machine have been attested since, because then the member's data counts as gone too.
pub fn take_over(
    ctrl: &ClusterRecord,
    seat_id: SeatId,
    before: &SeatRecord,
    me: &Owner,
    ran: MemberHost,
) -> Change {
    assert_eq!(ran.inc, ctrl.inc, "only the recorded incarnation is ever started");
    let mut guards = as_owner(before, me);
    guards.extend(may_take_over(ctrl, before));
    // a stop on the old machine says nothing about this one
    let after = SeatRecord { ran: Some(ran), stopped: None, ..before.clone() };
    slot_change("take over", seat_id, before, Guard::All(guards), after)
}

pub(super) fn may_take_over(ctrl: &ClusterRecord, before: &SeatRecord) -> Vec<Guard> {
    let old = before.ran.as_ref().map(|ran| ran.instance.0.as_str()).unwrap_or_default();
    let unattested = match &before.attest {
        None => Guard::Absent("attest"),
        Some(earlier) => text("attest.instance", &earlier.instance.0),
    };
    vec![number("ran.inc", ctrl.inc), text("ran.instance", old), unfenced(ctrl), unattested]
}

/// There is no fence record, or its attempt was aborted.
fn unfenced(ctrl: &ClusterRecord) -> Guard {
    let aborted = ctrl.aborted.filter(|aborted| aborted.inc == ctrl.inc);
    Guard::Any(vec![
        Guard::Absent("fence"),
        Guard::Below("fence.inc", ctrl.inc),
        Guard::AtMost("fence.attempt", aborted.map_or(0, |aborted| aborted.attempt)),
    ])
}

/// Relabels a `first_start` write for a member that has already run and must never be started as a new one.
pub(crate) fn of_running_member(first_start: Change) -> Change {
    Change { name: "adopted", ..first_start }
}

/// Records a member that ran before Requorum was installed.
pub(crate) fn record_adopted_member(
    seat_id: SeatId,
    before: &SeatRecord,
    me: &Owner,
    ran: MemberHost,
) -> Change {
    let mut guards = as_owner(before, me);
    guards.push(Guard::Absent("ran"));
    slot_change(
        "adopted",
        seat_id,
        before,
        Guard::All(guards),
        SeatRecord { ran: Some(ran), ..before.clone() },
    )
}

/// Records again which member this machine ran, after the lock table was restored from an older copy. Only
/// the machine that ran the member writes this, whether it owns the seat or not, and only over the record
/// that was read.
pub fn restate_ran(seat_id: SeatId, before: &SeatRecord, ran: MemberHost) -> Change {
    let guard = match &before.ran {
        None => Guard::Absent("ran"),
        Some(old) => Guard::All(vec![
            number("ran.inc", old.inc),
            text("ran.instance", &old.instance.0),
            text("ran.member_id", &alloc::format!("{}", old.member_id)),
        ]),
    };
    let same = before.ran.as_ref().is_some_and(|old| old.member_id == ran.member_id);
    let fence = if same { before.fence.clone() } else { without_log(before) };
    let after = SeatRecord {
        ran: Some(ran),
        fence,
        reached: None,
        restore: None,
        salvage: None,
        stopped: None, // these were about the member before it
        ..before.clone()
    };
    slot_change("states its member", seat_id, before, guard, after)
}

/// The write for any kind of fence record. Only a seat's first fence in an attempt is kept, so that what a leader
/// counted can't change.
fn fence_change(seat_id: SeatId, before: &SeatRecord, witness: Guard, fence: Fence) -> Change {
    let first =
        Guard::Any(vec![Guard::Absent("fence"), Guard::Below("fence.attempt", fence.attempt)]);
    let after = SeatRecord { fence: Some(fence), ..before.clone() };
    slot_change("fence", seat_id, before, Guard::All(vec![first, witness]), after)
}

/// A `consent` or `data-lost` fence, written by the machine that ran the member, whether it owns the seat or not.
pub fn fence_own(seat_id: SeatId, before: &SeatRecord, fence: Fence) -> Change {
    let mut witness = vec![number("ran.inc", fence.inc), text("ran.instance", &fence.instance.0)];
    // The write may arrive after the member was replaced, and must not count for the new member.
    let member = before.ran.as_ref().map(|ran| alloc::format!("{}", ran.member_id));
    witness.extend(member.map(|id| text("ran.member_id", &id)));
    fence_change(seat_id, before, Guard::All(witness), fence)
}

/// A `never-ran` fence, written by the owner of a seat that never ran this incarnation.
pub(crate) fn fence_never_ran(
    seat_id: SeatId,
    before: &SeatRecord,
    me: &Owner,
    fence: Fence,
) -> Change {
    let mut guards = as_owner(before, me);
    if !mutant::is(Mutant::StrangerNeverRan) {
        guards.push(Guard::Any(vec![Guard::Absent("ran"), Guard::Below("ran.inc", fence.inc)]));
    }
    fence_change(seat_id, before, Guard::All(guards), fence)
}

/// An `attested` fence: the leader turns an attestation into a fence record. The attested machine must be the one that
/// may still start the member. `log`: what an earlier attempt read of the member's log.
pub fn fence_attested(
    seat_id: SeatId,
    before: &SeatRecord,
    ctrl: &ClusterRecord,
    machine: &Instance,
    log: Option<LogSummary>,
) -> Change {
    let mut attested = vec![
        number("attest.inc", ctrl.inc),
        text("attest.instance", &machine.0),
        may_start(ctrl.inc, machine),
    ];
    if mutant::is(Mutant::AttestUnbound) {
        attested.truncate(1);
    }
    let fence = Fence {
        inc: ctrl.inc,
        attempt: ctrl.attempt,
        kind: Evidence::Attested,
        instance: machine.clone(),
        log,
        earlier_log: None,
        database: None,
    };
    fence_change(seat_id, before, Guard::All(attested), fence)
}

/// `machine` may start the seat's member of `inc` (see
/// [`SeatRecord::starter`](crate::registry::SeatRecord::starter)).
pub(super) fn may_start(inc: u64, machine: &Instance) -> Guard {
    let unrun = Guard::Any(vec![Guard::Absent("ran"), Guard::Below("ran.inc", inc)]);
    Guard::Any(vec![
        Guard::All(vec![number("ran.inc", inc), text("ran.instance", &machine.0)]),
        Guard::All(vec![unrun, text("owner.instance", &machine.0)]),
    ])
}

/// Records an attestation: the machine that ran the seat's member, or was to run it, is gone.
pub fn attest(seat_id: SeatId, before: &SeatRecord, attest: Attestation) -> Change {
    let guard = may_start(attest.inc, &attest.instance);
    slot_change(
        "attest",
        seat_id,
        before,
        guard,
        SeatRecord { attest: Some(attest), ..before.clone() },
    )
}

/// Records that `owner`, which took the seat of the attested machine, is gone too. The row has room for one attestation,
/// so the seat goes back to that machine and is vacant again. `rvn` is new, and ends the owner's process.
pub(crate) fn attest_successor(
    seat_id: SeatId,
    before: &SeatRecord,
    owner: &Owner,
    attested: &Attestation,
    rvn: String,
) -> Change {
    let guard = Guard::All(vec![
        text("owner.rvn", &owner.rvn),
        may_start(attested.inc, &attested.instance),
    ]);
    let (instance, nonce) = (attested.instance.clone(), Nonce(rvn.clone()));
    let owner = Some(Owner { instance, nonce, rvn, ..owner.clone() });
    let after = SeatRecord { owner, gen_: before.gen_ + 1, ..before.clone() };
    slot_change("attest", seat_id, before, guard, after)
}

/// Records the progress of the seat's restore.
pub fn report(seat_id: SeatId, before: &SeatRecord, me: &Owner, restored: RestoreReport) -> Change {
    let after = SeatRecord { restore: Some(restored), ..before.clone() };
    slot_change("report", seat_id, before, Guard::All(as_owner(before, me)), after)
}

/// Records the snapshot that was saved from the seat's data for this attempt.
pub(crate) fn record_salvage(seat_id: SeatId, before: &SeatRecord, salvage: Salvage) -> Change {
    // A survivor that the last plan left out has only the fence of its own incarnation.
    let fenced = before.fence.as_ref().map_or(salvage.attempt, |fence| fence.attempt);
    let guard = number("fence.attempt", fenced.min(salvage.attempt));
    slot_change(
        "salvage",
        seat_id,
        before,
        guard,
        SeatRecord { salvage: Some(salvage), ..before.clone() },
    )
}

/// Records whether an operator stopped the member. Only the machine that ran the member may write this. The
/// condition does not name the agent's process, because the process of etcd's unit writes this too.
pub fn record_stop(
    seat_id: SeatId,
    before: &SeatRecord,
    ran: &MemberHost,
    stopped: Option<OperatorStop>,
) -> Change {
    let witness = vec![number("ran.inc", ran.inc), text("ran.instance", &ran.instance.0)];
    let after = SeatRecord { stopped, ..before.clone() };
    let name = if after.stopped.is_some() { "stop noted" } else { "stop over" };
    slot_change(name, seat_id, before, Guard::All(witness), after)
}

/// Records a raft index that the member has on disk. Only the machine that runs the member may write this.
pub(crate) fn record_progress(
    seat_id: SeatId,
    before: &SeatRecord,
    ran: &MemberHost,
    reached: MemberProgress,
) -> Change {
    let witness = vec![
        number("ran.inc", ran.inc),
        text("ran.instance", &ran.instance.0),
        text("ran.member_id", &alloc::format!("{}", reached.member_id)),
    ];
    let after = SeatRecord { reached: Some(reached), ..before.clone() };
    slot_change("progress", seat_id, before, Guard::All(witness), after)
}

/// Records that the member's data is on another file system now. Its log is there, so the data was copied, or
/// the file system has another name.
pub(crate) fn record_file_system(
    seat_id: SeatId,
    before: &SeatRecord,
    ran: &MemberHost,
    fs: &str,
) -> Change {
    let witness = vec![number("ran.inc", ran.inc), text("ran.instance", &ran.instance.0)];
    let after =
        SeatRecord { ran: Some(MemberHost { fs: fs.into(), ..ran.clone() }), ..before.clone() };
    slot_change("moved", seat_id, before, Guard::All(witness), after)
}

/// Records that the seat's owner has `REQUORUM_RESTORE=survivor-first`.
pub(crate) fn survivor_first(seat_id: SeatId, before: &SeatRecord, me: &Owner) -> Change {
    let after = SeatRecord { survivor_first: Some(me.nonce.clone()), ..before.clone() };
    slot_change("survivor first", seat_id, before, text("owner.nonce", &me.nonce.0), after)
}

/// Records that the seat's owner has left out the last snapshot before a fence.
pub(crate) fn skipped_save(
    seat_id: SeatId,
    before: &SeatRecord,
    me: &Owner,
    skipped: SkippedSave,
) -> Change {
    let after = SeatRecord { skipped_save: Some(skipped), ..before.clone() };
    slot_change("skipped save", seat_id, before, text("owner.nonce", &me.nonce.0), after)
}

/// Records where the cloud lists a machine. A late copy of a machine's first write can't undo its exclusion.
pub(crate) fn listing(seat_id: SeatId, before: &SeatRecord, listing: Listing) -> Change {
    let read = before.listed.as_ref();
    let guard = read.map_or(Guard::Absent("listed"), |it| text("listed.instance", &it.instance.0));
    let after = SeatRecord { listed: Some(listing), ..before.clone() };
    slot_change("listed", seat_id, before, guard, after)
}
