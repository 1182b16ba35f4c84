//! Checks which evidence is enough to repair the cluster record after the lock table was restored from an
//! older copy.

use protocol::{
    cluster::{ClusterId, Instance, Member, MemberId, Nonce, Seat, SeatId},
    example::seats,
    observation::{AttemptId, MemberHost, PersistentState, TableState},
    plan::Plan,
    reason::ReasonCode,
    registry::{
        Change, ClusterRecord, Fence, Lease, ObjectRef, Phase, RecordChange, Records,
        RestoreSource, SeatRecord, WriteOutcome,
    },
    repair::{RepairFacts, is_applied, repair_change},
    turn::ListedMember,
    wire,
};
use std::borrow::Cow;

const NAMES: [&str; 3] = ["a", "b", "c"];

fn plan(inc: u64) -> (ObjectRef, Plan) {
    let source = RestoreSource { revision: 7, live_keys: None, ..RestoreSource::empty() };
    let plan = Plan {
        uid: "u".into(),
        inc,
        attempt: inc + 1,
        epoch: 4,
        token: format!("u-{inc}-x"),
        seats: seats(&NAMES),
        source,
        fallbacks: Vec::new(),
        loss: 0,
        because: "a test".into(),
    };
    let sha256 = wire::plan_digest(&plan);
    (ObjectRef { key: wire::Keys::plan(inc, plan.attempt, plan.epoch, &sha256), sha256 }, plan)
}

/// The record of a seat whose machine has recorded its member again.
fn restated(seat_id: u8, inc: u64) -> (SeatId, SeatRecord) {
    let (pin, plan) = plan(inc);
    let ran = MemberHost {
        inc,
        instance: Instance(NAMES[usize::from(seat_id)].into()),
        member_id: plan.members()[usize::from(seat_id)].id,
        plan: pin.sha256.short(),
        fs: "fs".into(),
    };
    (SeatId(seat_id), SeatRecord { ran: Some(ran), ..SeatRecord::default() })
}

/// The lock table is at incarnation 1, and the cluster at 3.
fn table(stated_inc: [u64; 3]) -> Records {
    let ctrl = ClusterRecord {
        inc: 1,
        phase: Phase::Idle,
        opened: true,
        ..ClusterRecord::new("u".into(), seats(&NAMES))
    };
    let seats = (0..).zip(stated_inc).map(|(seat_id, inc)| restated(seat_id, inc)).collect();
    Records { ctrl: Some(ctrl), seats, ..Records::default() }
}

fn memory() -> PersistentState {
    let acted_on = Some(TableState { inc: 3, opened: 3, attempt: 8, version: 40, epoch: 6 });
    PersistentState { uid: Some("u".into()), opened: 3, acted_on, ..PersistentState::default() }
}

fn lease(epoch: u64) -> Lease {
    let nonce = Nonce("a".into());
    Lease { holder: SeatId(0), nonce, epoch, rvn: "1".into(), released: false }
}

fn listed(inc: u64) -> (ClusterId, Vec<ListedMember>) {
    let (_, plan) = plan(inc);
    let member = |(seat, member): (Seat, Member)| ListedMember {
        id: member.id,
        peer_url: seat.peer_url,
        learner: false,
        started: true,
    };
    (plan.cluster_id(), seats(&NAMES).into_iter().zip(plan.members()).map(member).collect())
}

fn repair(
    records: &Records,
    serving: Option<(ClusterId, Vec<ListedMember>)>,
    plans: &[u64],
) -> Result<Option<Change>, (ReasonCode, String)> {
    let memory = memory();
    let plans = plans.iter().map(|inc| plan(*inc)).collect();
    let known = RepairFacts {
        records,
        persistent_state: &memory,
        shown: TableState::default(),
        serving,
        plans,
    };
    repair_change(&known, "unique".into(), &[]).map_err(|note| (note.code, note.text.into_owned()))
}

fn after(change: &Change) -> &ClusterRecord {
    let RecordChange::Ctrl { after, .. } = &*change.record else { panic!("it changes ctrl") };
    after
}

#[test]
fn the_serving_cluster_is_put_on_record() {
    let records = table([3; 3]);
    for serving in [Some(listed(3)), None] {
        let change = repair(&records, serving.clone(), &[2, 3]).expect("proven").expect("older");
        let ctrl = after(&change);
        let (pin, plan) = plan(3);
        assert_eq!((ctrl.inc, &ctrl.token, &ctrl.plan), (3, &plan.token, &Some(pin)));
        assert_eq!((ctrl.cluster_id, &ctrl.members), (Some(plan.cluster_id()), &plan.members()));
        assert_eq!(ctrl.source, Some(plan.source));
        assert!(ctrl.attempt > 8, "no attempt is counted twice");
        let aborted = AttemptId { inc: 3, attempt: ctrl.attempt };
        assert_eq!(ctrl.aborted, Some(aborted), "all fence markers are void");
        assert_eq!(ctrl.drift.is_some(), serving.is_none(), "the members could not be compared");
        assert!(!ctrl.reached().is_behind(memory().reached()));
    }
}

#[test]
fn a_repair_whose_answer_was_lost_is_told_from_other_writes() {
    let records = table([3; 3]);
    let change = repair(&records, None, &[2, 3]).expect("proven").expect("older");
    let next = |ctrl: &ClusterRecord| ClusterRecord { version: ctrl.version + 1, ..ctrl.clone() };
    assert!(is_applied(&change, after(&change)) && is_applied(&change, &next(after(&change))));
    assert!(!is_applied(&change, &next(records.ctrl.as_ref().expect("there is one"))));
    assert!(!is_applied(&change, &ClusterRecord { seats: Vec::new(), ..after(&change).clone() }));
}

#[test]
fn attempts_that_only_a_fence_names_are_skipped() {
    let mut records = table([1; 3]);
    let ctrl = records.ctrl.as_mut().expect("there is one");
    (ctrl.inc, ctrl.cluster_id) = (3, Some(listed(3).0));
    let ran = restated(0, 3).1.ran.expect("it ran");
    let (kind, instance) = (protocol::registry::Evidence::Consent, ran.instance.clone());
    let fence =
        Fence { inc: 3, attempt: 50, kind, instance, log: None, earlier_log: None, database: None };
    records.seats = (0..3).map(|seat_id| restated(seat_id, 3)).collect();
    records.seats[0].1.fence = Some(fence);
    let change = repair(&records, Some(listed(3)), &[]).expect("proven").expect("older");
    assert!(after(&change).attempt > 50);
}

#[test]
fn a_repair_without_proof_is_refused() {
    let mut stranger = listed(3);
    (stranger.1[2].id, stranger.1[2].peer_url) = (MemberId(9), "http://d:2380".into());
    let cases = [
        (table([3; 3]), Some(listed(3)), &[2][..], "no plan that created etcd cluster"),
        (table([3; 3]), Some(listed(2)), &[2, 3], "was committed after it"),
        (table([3; 3]), Some(stranger), &[3], "which has no seat"),
        (table([3, 1, 3]), Some(listed(3)), &[3], "the agent of b has not put"),
        (table([3; 3]), None, &[3, 4], "a plan of incarnation 4"),
        (table([3; 3]), None, &[2], "no plan that the members"),
        (table([3, 1, 1]), None, &[3], "the agents of b, c have not put"),
    ];
    for (records, serving, plans, why) in cases {
        let refused = repair(&records, serving, plans).expect_err(why);
        assert!(
            refused.0 == ReasonCode::RegistryOutdated && refused.1.contains(why),
            "{refused:?}"
        );
    }
}

#[test]
fn a_list_that_lacks_a_quorum_of_the_voters_is_believed_only_if_they_are_gone() {
    let (cluster, mut members) = listed(3);
    members.truncate(1);
    let forced = Some((cluster, members));
    let change = repair(&table([3; 3]), forced.clone(), &[3]).expect("proven").expect("older");
    assert_eq!(after(&change).members, plan(3).1.members());
    assert!(after(&change).drift.is_some());

    let seats_after = |stated, gone: &[&str]| {
        let facts = RepairFacts {
            records: &table(stated),
            persistent_state: &memory(),
            shown: TableState::default(),
            serving: forced.clone(),
            plans: vec![plan(3)],
        };
        let gone = Vec::from_iter(gone.iter().map(ToString::to_string));
        let change = repair_change(&facts, "unique".into(), &gone).map_err(|why| why.text)?;
        let ctrl = after(change.as_ref().expect("older"));
        assert_eq!(ctrl.seats.len(), ctrl.members.len());
        Ok::<_, Cow<'_, str>>(String::from_iter(ctrl.seats.iter().map(|seat| seat.name.as_str())))
    };
    assert!(seats_after([3, 1, 1], &[]).is_err_and(|why| why.contains("lacks b, c,")));
    assert!(seats_after([3, 1, 1], &["b"]).is_err_and(|why| why.contains("lacks c,")));
    assert!(seats_after([3, 1, 1], &["a", "b", "c"]).is_err_and(|why| why.contains("names a,")));
    assert_eq!(seats_after([3, 1, 3], &["b"]), Ok("ac".into()));
    assert_eq!(seats_after([3, 1, 1], &["b", "c"]), Ok("a".into()));
}

#[test]
fn a_member_that_etcd_lists_at_another_url_keeps_its_seat() {
    let (cluster, mut members) = listed(3);
    members[2].peer_url = "http://10.0.0.3:2380".into();
    let change = repair(&table([3; 3]), Some((cluster, members)), &[3]).expect("proven");
    assert_eq!(after(&change.expect("older")).members, plan(3).1.members());
}

#[test]
fn a_node_that_had_another_seat_in_the_backup_keeps_only_that_of_the_plan() {
    let mut records = table([3; 3]);
    records.ctrl.as_mut().expect("a record").seats[2].id = SeatId(5);
    for serving in [Some(listed(3)), None] {
        let change = repair(&records, serving, &[2, 3]).expect("it is proven").expect("a change");
        assert_eq!(after(&change).seats, seats(&NAMES));
    }
}

/// While a phase lasts, only the lease and the seats change. An older copy of these would let a second machine
/// run a member.
#[test]
fn a_record_with_an_earlier_lease_is_an_older_copy() {
    let mut records = table([3; 3]);
    let ctrl = records.ctrl.as_mut().expect("there is one");
    (ctrl.inc, ctrl.attempt, ctrl.version) = (3, 8, 40);
    ctrl.lease = Some(lease(5));
    let change = repair(&records, Some(listed(3)), &[3]).expect("proven").expect("older");
    assert!(after(&change).lease.as_ref().is_some_and(|lease| lease.epoch > 6));
}

#[test]
fn a_current_record_is_not_changed() {
    let mut records = table([3; 3]);
    let ctrl = records.ctrl.as_mut().expect("there is one");
    (ctrl.inc, ctrl.attempt, ctrl.version) = (3, 8, 40);
    ctrl.lease = Some(lease(6));
    assert_eq!(repair(&records, Some(listed(3)), &[3]), Ok(None));
    let lost = Records::default();
    let refused = repair(&lost, None, &[]).expect_err("nothing to repair");
    assert_eq!(refused.0, ReasonCode::RegistryLost);
}

#[test]
fn the_repair_is_written_only_over_the_records_that_were_read() {
    let records = table([3; 3]);
    let change = repair(&records, Some(listed(3)), &[3]).expect("proven").expect("older");
    let write = |ctrl: &ClusterRecord, seats: &[(SeatId, SeatRecord)]| {
        let mut stored = wire::InMemoryTable::default();
        let rows = seats
            .iter()
            .map(|(seat_id, record)| (format!("slot#{seat_id}"), wire::encode_slot(record)));
        for (row, set) in rows.chain([("ctrl".to_owned(), wire::encode_ctrl(ctrl))]) {
            let guard = protocol::registry::Guard::All(Vec::new());
            let (remove, checks) = (Vec::new(), Vec::new());
            stored.write(&wire::WireChange { row, guard, set, remove, checks });
        }
        stored.write(&wire::changed(&change, "op"))
    };
    let ctrl = records.ctrl.clone().expect("there is one");
    assert_eq!(write(&ctrl, &records.seats), WriteOutcome::Applied);
    let decided = ClusterRecord { version: ctrl.version + 1, ..ctrl.clone() };
    assert_eq!(write(&decided, &records.seats), WriteOutcome::Refused);
    let mut other = records.seats;
    other[1] = restated(1, 1);
    assert_eq!(
        write(&ctrl, &other),
        WriteOutcome::Refused,
        "b's record is of an earlier incarnation"
    );
}
