//! When the lock table may be moved.

use crate::records;
use protocol::{
    cluster::{Member, MemberId, Nonce},
    lock::{MoveFacts, MoveRefusal},
    registry::{ClusterRecord, Owner, Phase, Records, SeatRecord},
    vote::Vote,
};
use std::sync::Arc;

/// The refusal for an idle cluster of one member whose agent votes, after `change`.
fn refusal(change: impl FnOnce(&mut ClusterRecord, &mut Vote)) -> Option<MoveRefusal> {
    let mut seat = records::full_ctrl().seats.remove(0);
    seat.name = "a".into();
    let seat_id = seat.id;
    let members = vec![Member { seat_id, id: MemberId(1) }];
    let mut ctrl = ClusterRecord {
        inc: 1,
        version: 5,
        phase: Phase::Idle,
        members,
        ..ClusterRecord::new("u".into(), vec![seat])
    };
    let earlier =
        Vote { seat_id, seq: 7, stores: Some(Default::default()), ..records::minimal_vote() };
    let owner =
        records::full_slot().owner.map(|owner| Owner { nonce: earlier.nonce.clone(), ..owner });
    let seats = vec![(seat_id, SeatRecord { owner, ..SeatRecord::default() })];
    let (reached, mut vote) = (ctrl.reached(), Vote { seq: 8, ..earlier.clone() });
    change(&mut ctrl, &mut vote);
    let records = &Records { seats, ..Records::default() };
    let (earlier_votes, votes) = (&[Arc::new(earlier)], &[Arc::new(vote)]);
    MoveFacts { ctrl: &ctrl, records, reached, earlier_votes, votes }.refusal()
}

#[test]
fn only_the_current_table_of_an_idle_cluster_is_moved() {
    assert_eq!(refusal(|_, _| {}), None);
    assert_eq!(refusal(|ctrl, _| ctrl.version = 4), Some(MoveRefusal::Outdated));
    for phase in Phase::ALL.iter().filter(|phase| **phase != Phase::Idle) {
        assert_eq!(refusal(|ctrl, _| ctrl.phase = *phase), Some(MoveRefusal::Busy));
    }
    let ClusterRecord { op, request, .. } = records::full_ctrl();
    assert_eq!(refusal(|ctrl, _| ctrl.op = op), Some(MoveRefusal::Busy));
    assert_eq!(refusal(|ctrl, _| ctrl.request = request), Some(MoveRefusal::Busy));
}

#[test]
fn no_agent_is_left_behind() {
    let silent = Some(MoveRefusal::Silent("a".into()));
    assert_eq!(refusal(|_, vote| vote.seq = 7), silent);
    assert_eq!(refusal(|_, vote| vote.nonce = Nonce("not the owner's".into())), silent);
    let too_old = Some(MoveRefusal::AgentTooOld("a".into()));
    assert_eq!(refusal(|_, vote| vote.stores = None), too_old);
    let removed =
        |ctrl: &mut ClusterRecord, vote: &mut Vote| (ctrl.members, vote.seq) = (Vec::new(), 7);
    assert_eq!(refusal(removed), None);
}
