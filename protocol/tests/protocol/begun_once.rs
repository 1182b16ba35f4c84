//! Checks that a member starts with an empty data dir only once. If it did so again with its old id, it would
//! have forgotten what it acknowledged and whom it voted for (boot rule 3).

#![cfg(debug_assertions)] // `coordinator::model` exists only with debug assertions

use protocol::{
    cluster::{ClusterId, Instance, Member, MemberId, Nonce, SeatId},
    coordinator::{
        CheckPolicy, Coordinator, Policy,
        model::{HASTY, TurnInput},
    },
    example::seats,
    observation::{
        Identity, LogState, MemberData, MemberHost, NodeObservation, PersistentState, ProbeResult,
        Process,
    },
    registry::{
        Change, ClusterRecord, Lease, Operation, Owner, Phase, Records, Row, SeatRecord, Stage,
        WriteOutcome,
    },
    time::Moment,
    turn::{Effect, Event, Failure, FailureKind, Lane, Outcome, RequestedEffect, TableEffect},
    version::InstalledVersions,
};

const CLUSTER: ClusterId = ClusterId(7);

fn ran(member_id: u64) -> MemberHost {
    let (instance, fs) = (Instance("a1".into()), "fs-a1".into());
    MemberHost { inc: 1, instance, member_id: MemberId(member_id), plan: String::new(), fs }
}

/// The agent of seat a, before it has read anything.
pub(crate) fn new_agent(bootstrap: bool, checks: Option<CheckPolicy>) -> Coordinator {
    let policy = Policy { checks, ..Policy::new(HASTY, seats(&["a", "b", "c"]), bootstrap) };
    let (instance, nonce) = (Instance("a1".into()), Nonce("a1-1".into()));
    let me = Identity {
        instance,
        nonce,
        name: "a".into(),
        boot_id: "b1".into(),
        location: None,
        signed_off: None,
    };
    Coordinator::new(policy, me)
}

/// The agent of seat a, after it has read the cluster's uid.
fn agent() -> Coordinator {
    let mut core = new_agent(false, None);
    let failed = || Failure { kind: FailureKind::Unavailable, text: "not now".into() };
    core.begin_turn(&TurnInput { timers: HASTY, seed: 0, votes: &[], expired_lease: None });
    let nothing = look(Process::Stopped, None, None);
    let asked = core.read_and_decide(None, Outcome::Failed(failed()), nothing).effects;
    for RequestedEffect { effect, .. } in asked {
        let uid = Outcome::Discovered(Some("u".into()));
        let known = effect == Effect::Table(TableEffect::Discover);
        core.answer_between_turns(
            effect.lane(),
            if known { uid } else { Outcome::Failed(failed()) },
        );
    }
    core
}

/// The state of its machine: `memory` is the member that the root disk records, and `data` the one in the
/// data dir.
pub(crate) fn look(process: Process, memory: Option<u64>, data: Option<u64>) -> NodeObservation {
    let log = data.map_or(LogState::Missing, |id| LogState::Present {
        cluster_id: CLUSTER,
        member_id: MemberId(id),
    });
    NodeObservation {
        peer_names: None,
        process,
        etcd: ProbeResult::NoAnswer,
        data: MemberData {
            log,
            occupied: data.is_some(),
            ..MemberData::empty(Some("fs-a1".into()))
        }
        .into(),
        persistent_state: PersistentState {
            uid: Some("u".into()),
            seat_id: Some(SeatId(0)),
            opened: memory.map_or(0, |_| 1),
            ran: memory.map(ran),
            ..PersistentState::default()
        }
        .into(),
        conflict: None,
        etcd_error: None,
        versions: InstalledVersions::default(),
    }
}

pub(crate) fn records(ctrl: ClusterRecord, ran: Option<MemberHost>) -> Outcome {
    let (instance, nonce) = (Instance("a1".into()), Nonce("a1-1".into()));
    let owner = Owner { instance, nonce, rvn: String::new(), location: None, client_url: None };
    let mine = SeatRecord { gen_: 1, owner: Some(owner), ran, ..SeatRecord::default() };
    Outcome::Records(
        Records { ctrl: Some(ctrl), seats: vec![(SeatId(0), mine)], ..Records::default() }.into(),
    )
}

pub(crate) fn members(seats: &[u8]) -> Vec<Member> {
    let member =
        |seat_id: &u8| Member { seat_id: SeatId(*seat_id), id: MemberId(u64::from(*seat_id) + 1) };
    seats.iter().map(member).collect()
}

/// The agent's effects on its machine and on its seat's record.
fn turn(core: &mut Coordinator, records: Outcome, look: NodeObservation) -> Vec<&'static str> {
    core.begin_turn(&TurnInput { timers: HASTY, seed: 0, votes: &[], expired_lease: None });
    let effects = core.read_and_decide(None, records, look).effects;
    let asked = effects.iter().map(|requested| &requested.effect).filter(|effect| {
        let of_seat = |change: &Change| matches!(change.record.row(), Row::Seat(_));
        effect.lane() == Lane::Machine
            || matches!(effect, Effect::Table(TableEffect::Write(change)) if of_seat(change))
    });
    asked.map(Effect::name).collect()
}

#[test]
fn a_learner_that_joined_with_the_listed_id_keeps_its_data() {
    // The learner was started while another learner replaced the one that the start was meant for. etcd takes
    // the id that the others list for its peer URL, so 11 and not 10.
    let op = Operation {
        seat_id: SeatId(0),
        removed: Some(MemberId(10)),
        added: Some(MemberId(11)),
        stage: Stage::Added,
        on_other_volume: false,
        because: "its data is lost".into(),
    };
    let (nonce, rvn) = (Nonce("b1-1".into()), String::new());
    let lease = Lease { holder: SeatId(1), nonce, epoch: 1, rvn, released: false };
    let ctrl = ClusterRecord {
        inc: 1,
        phase: Phase::Idle,
        opened: true,
        cluster_id: Some(CLUSTER),
        members: members(&[1, 2]),
        op: Some(op),
        lease: Some(lease),
        ..ClusterRecord::new("u".into(), seats(&["a", "b", "c"]))
    };
    let mut core = agent();
    let runs = Process::Running { quarantined: false };
    let now = records(ctrl.clone(), Some(ran(10)));
    assert_eq!(turn(&mut core, now, look(runs, Some(10), Some(11))), ["adopted"]);
    // Once that is on record, it never starts as a new member again, not even if its disk is lost at once.
    core.answer_between_turns(Lane::LockTable, Outcome::Written(WriteOutcome::Applied));
    let now = || records(ctrl.clone(), Some(ran(11)));
    let empty = |memory| look(Process::Stopped, Some(memory), None);
    assert_eq!(turn(&mut core, now(), empty(10)), ["remember ran"]);
    core.answer_between_turns(Lane::Machine, Outcome::Ok);
    assert!(turn(&mut core, now(), empty(11)).is_empty());
}

#[test]
fn an_adopted_member_does_not_start_anew_when_its_disk_is_lost() {
    let mut core = agent();
    let founding = ClusterRecord::new("u".into(), seats(&["a", "b", "c"]));
    let runs = Process::Running { quarantined: false };
    let asked = turn(&mut core, records(founding.clone(), None), look(runs, None, Some(1)));
    assert_eq!(asked, ["adopted"]);
    core.answer_between_turns(Lane::LockTable, Outcome::Written(WriteOutcome::Applied));
    let adopted = ClusterRecord {
        inc: 1,
        phase: Phase::Idle,
        opened: true,
        cluster_id: Some(CLUSTER),
        members: members(&[0, 1, 2]),
        ..founding
    };
    let now = records(adopted, Some(ran(1)));
    let asked = turn(&mut core, now, look(Process::Stopped, Some(1), None));
    assert!(asked.is_empty(), "it would start empty under its old id: {asked:?}");
}

/// The log of this member may be on another disk. A new cluster with its data would end its own cluster.
#[test]
fn no_cluster_is_created_if_the_data_can_not_be_read() {
    for bootstrap in [false, true] {
        let mut core = new_agent(bootstrap, None);
        let seen = look(Process::Stopped, None, None);
        let log = LogState::Unreadable("its log is elsewhere".into());
        let data = MemberData { log, ..(*seen.data).clone() }.into();
        let seen =
            NodeObservation { data, persistent_state: PersistentState::default().into(), ..seen };
        let done = |lane, outcome| Event::Done { lane, asked: Moment(0), outcome };
        core.turn(Moment(0), Event::Tick);
        core.turn(Moment(0), done(Lane::Observe, Outcome::Observed(seen, None)));
        let nothing = Outcome::Discovered(None);
        let turn = core.turn(Moment(0), done(Effect::Table(TableEffect::Discover).lane(), nothing));
        let creates = |requested: &RequestedEffect| {
            matches!(
                requested.effect,
                Effect::Table(TableEffect::Write(_) | TableEffect::CreateCluster(_))
            )
        };
        assert!(!turn.effects.iter().any(creates), "{:?}", turn.effects);
        let texts: Vec<&str> = turn.reasons.iter().map(|note| &*note.reason.text).collect();
        assert!(texts.iter().any(|text| text.contains("its log is elsewhere")), "{texts:?}");
        assert!(!texts.iter().any(|text| text.contains("--bootstrap")), "{texts:?}");
    }
}
