//! Checks the write by which another machine takes a member over, after it got the volume of the member's
//! terminated machine. The conditions are evaluated as DynamoDB does. The late fence of the old machine is
//! tested only here, because neither explorer nor simulator reaches that case (`protocol/src/mutant.rs`).

use protocol::{
    change,
    cluster::{Instance, MemberId, Nonce, SeatId},
    observation::{AttemptId, EntryId, LogSummary, MemberHost, OperatorStop},
    registry::{
        Attestation, Change, ClusterRecord, Evidence, Fence, Guard, Owner, Phase, Records, Row,
        SeatRecord, WriteOutcome,
    },
    wire,
};

const SEAT: SeatId = SeatId(0);

fn ctrl() -> ClusterRecord {
    let seated = ClusterRecord::new("u".into(), Vec::new());
    ClusterRecord { inc: 2, attempt: 7, phase: Phase::Fencing, opened: true, ..seated }
}

fn ran(machine: &str) -> MemberHost {
    let (instance, fs) = (Instance(machine.into()), "uuid:1".into());
    MemberHost { inc: 2, instance, member_id: MemberId(1), plan: String::new(), fs }
}

fn new_owner() -> Owner {
    let (instance, nonce) = (Instance("i-2".into()), Nonce("n".into()));
    Owner { instance, nonce, rvn: "r".into(), location: None, client_url: None }
}

fn fence(attempt: u64) -> Fence {
    let instance = Instance("i-1".into());
    Fence {
        inc: 2,
        attempt,
        kind: Evidence::Consent,
        instance,
        log: None,
        earlier_log: None,
        database: None,
    }
}

/// The seat of a terminated machine, which another machine owns now.
fn seat() -> SeatRecord {
    SeatRecord { gen_: 4, owner: Some(new_owner()), ran: Some(ran("i-1")), ..SeatRecord::default() }
}

/// The result of `change`, if the seat's record is `now` when the write arrives.
fn result_of(now: &SeatRecord, change: &Change) -> WriteOutcome {
    table(now).write(&wire::changed(change, "op"))
}

fn table(seat: &SeatRecord) -> wire::InMemoryTable {
    let mut table = wire::InMemoryTable::default();
    let (row, set) = (wire::row_name(Row::Seat(SEAT)), wire::encode_slot(seat));
    let guard = Guard::All(Vec::new());
    table.write(&wire::WireChange { row, guard, set, remove: Vec::new(), checks: Vec::new() });
    table
}

fn take_over(ctrl: &ClusterRecord, read: &SeatRecord) -> Change {
    change::take_over(ctrl, SEAT, read, &new_owner(), ran("i-2"))
}

#[test]
fn a_member_is_taken_over_only_from_the_machine_that_was_read() {
    assert_eq!(result_of(&seat(), &take_over(&ctrl(), &seat())), WriteOutcome::Applied);
    let by_another = SeatRecord { ran: Some(ran("i-3")), ..seat() };
    assert_eq!(result_of(&by_another, &take_over(&ctrl(), &seat())), WriteOutcome::Refused);
    let next = SeatRecord { gen_: 5, ..seat() };
    assert_eq!(
        result_of(&next, &take_over(&ctrl(), &seat())),
        WriteOutcome::Refused,
        "the seat has another owner"
    );
}

#[test]
fn takeover_is_refused_until_the_attempt_is_aborted() {
    let fenced = SeatRecord { fence: Some(fence(7)), ..seat() };
    assert_eq!(result_of(&fenced, &take_over(&ctrl(), &seat())), WriteOutcome::Refused);
    let aborted = ClusterRecord { aborted: Some(AttemptId { inc: 2, attempt: 7 }), ..ctrl() };
    assert_eq!(result_of(&fenced, &take_over(&aborted, &fenced)), WriteOutcome::Applied);
    let of_before = ClusterRecord { aborted: Some(AttemptId { inc: 1, attempt: 7 }), ..ctrl() };
    assert_eq!(result_of(&fenced, &take_over(&of_before, &fenced)), WriteOutcome::Refused);
}

#[test]
fn an_attested_member_is_not_taken_over() {
    let (instance, by) = (Instance("i-1".into()), "ada".into());
    let attest = Some(Attestation { inc: 2, instance, by, because: String::new() });
    let attested = SeatRecord { attest, ..seat() };
    assert_eq!(result_of(&attested, &take_over(&ctrl(), &seat())), WriteOutcome::Refused);
}

#[test]
fn a_late_fence_of_the_old_machine_is_refused() {
    let late = change::fence_own(SEAT, &seat(), fence(7));
    assert_eq!(result_of(&seat(), &late), WriteOutcome::Applied);
    let taken_over = SeatRecord { ran: Some(ran("i-2")), ..seat() };
    assert_eq!(
        result_of(&taken_over, &late),
        WriteOutcome::Refused,
        "its member runs, and would count as stopped"
    );
}

#[test]
fn a_late_fence_of_a_replaced_member_is_refused() {
    let late = change::fence_own(SEAT, &seat(), fence(7));
    let ran = Some(MemberHost { member_id: MemberId(2), ..ran("i-1") });
    let replaced = SeatRecord { ran, ..seat() };
    assert_eq!(result_of(&replaced, &late), WriteOutcome::Refused, "it has another member's log");
}

#[test]
fn an_operators_stop_on_the_old_machine_does_not_count_on_the_new_one() {
    let stopped = Some(OperatorStop { boot_id: "the old machine's".into() });
    let before = SeatRecord { stopped, ..seat() };
    let mut table = table(&before);
    let taken_over = take_over(&ctrl(), &before);
    assert_eq!(table.write(&wire::changed(&taken_over, "op")), WriteOutcome::Applied);
    let read: Records = wire::parse_records(table.read()).expect("what was written can be read");
    assert_eq!(read.seat(SEAT).ran, Some(ran("i-2")));
    assert_eq!(read.seat(SEAT).stopped, None, "no operator stopped it on the new machine");
}

/// The owner took the seat for a restore and was terminated before it started anything. The machine before it
/// ran the previous incarnation.
#[test]
fn an_attestation_names_the_machine_that_may_start_the_member() {
    let unstarted = SeatRecord { ran: Some(MemberHost { inc: 1, ..ran("i-1") }), ..seat() };
    let attest = |machine: &str| {
        let (instance, by) = (Instance(machine.into()), "ada".into());
        change::attest(
            SEAT,
            &unstarted,
            Attestation { inc: 2, instance, by, because: String::new() },
        )
    };
    assert_eq!(
        result_of(&unstarted, &attest("i-1")),
        WriteOutcome::Refused,
        "this machine may not start the member"
    );
    let mut table = table(&unstarted);
    assert_eq!(table.write(&wire::changed(&attest("i-2"), "op")), WriteOutcome::Applied);
    let read = wire::parse_records(table.read()).expect("what was written can be read");
    assert!(read.is_attested(SEAT, 2));
    let fenced = |now: &SeatRecord| {
        let machine = Instance("i-2".into());
        result_of(now, &change::fence_attested(SEAT, read.seat(SEAT), &ctrl(), &machine, None))
    };
    assert_eq!(fenced(read.seat(SEAT)), WriteOutcome::Applied);
    let (instance, nonce) = (Instance("i-3".into()), Nonce("m".into()));
    let successor = Some(Owner { instance, nonce, ..new_owner() });
    let (owner, op_id) = (successor, "another".into());
    let taken_over = SeatRecord { owner, op_id, ..read.seat(SEAT).clone() };
    assert_eq!(fenced(&taken_over), WriteOutcome::Refused, "another machine may start it now");
}

/// The lock table was restored from a copy that is older than the replacement of the member.
#[test]
fn the_log_of_another_member_is_removed_from_the_fence() {
    let log = LogSummary::of_database(EntryId { term: 2, index: 9 });
    let fence = Fence { log: Some(log), ..fence(3) };
    let before = SeatRecord { fence: Some(fence), ..seat() };
    let has_log_after_restating = |member_id| {
        let mut table = table(&before);
        let change = change::restate_ran(SEAT, &before, MemberHost { member_id, ..ran("i-1") });
        assert_eq!(table.write(&wire::changed(&change, "op")), WriteOutcome::Applied);
        let read = wire::parse_records(table.read()).expect("what was written can be read");
        read.seat(SEAT).fence.as_ref().expect("the fence is on record").log.is_some()
    };
    assert_eq!(
        (has_log_after_restating(MemberId(1)), has_log_after_restating(MemberId(7))),
        (true, false)
    );
}
