//! Checks to which state `restore --undo` goes back, and when there is nothing to undo.

use protocol::{
    cluster::{ClusterId, SeatId},
    manifest::{Doubt, Manifest, SnapshotTrigger},
    old_members::{
        OLD_MEMBER, is_undo_useless, kept_acknowledged_writes, last_state, removal_time,
        was_restored, went_further_back,
    },
    registry::{Adoption, ClusterRecord, Predecessor},
    source,
};

fn snapshot(term: u64, revision: u64) -> Manifest {
    Manifest { term, ..protocol::example::manifest(revision) }
}

fn adopted(manifest: Manifest) -> Manifest {
    Manifest { reason: SnapshotTrigger::Adopted, ..manifest }
}

#[test]
fn the_last_state_is_the_one_that_raft_would_elect() {
    let beside = |other: Manifest| last_state(&[snapshot(2, 50), other]).map(|it| it.revision);
    let doubted = |doubt| Manifest { doubt: Some(doubt), ..snapshot(2, 60) };
    assert_eq!(beside(snapshot(2, 60)), Some(60));
    assert_eq!(beside(snapshot(1, 60)), Some(50), "the longer log of an earlier term loses");
    assert_eq!(beside(doubted(Doubt::Empty)), Some(60), "keys may be gone on purpose");
    assert_eq!(beside(doubted(Doubt::Corrupt)), Some(50));
    assert_eq!(beside(doubted(Doubt::Differs)), Some(50));
    assert_eq!(beside(adopted(snapshot(2, 60))), Some(50), "a file from elsewhere");
    let of_old_member = Manifest { etcd_version: OLD_MEMBER.into(), ..adopted(snapshot(2, 60)) };
    assert_eq!(beside(of_old_member), Some(60));
    assert_eq!(last_state(&[]), None);
}

#[test]
fn only_a_restore_that_lost_something_can_be_undone() {
    let (own, foreign) = (snapshot(2, 50), adopted(snapshot(0, 900)));
    let all = [own.clone(), foreign.clone()];
    let kept = |revision, from| was_restored(revision, &source::from_manifest(from, 0), &all);
    assert!(kept(50, &own) && !kept(51, &own));
    assert!(!kept(50, &foreign), "the revisions of another cluster say nothing");
}

#[test]
fn no_old_member_goes_early_and_no_two_seats_at_once() {
    let week = 7 * 86_400;
    let times = [0, 1, 2].map(|seat| removal_time(1000, week, SeatId(seat)) - 1000);
    assert_eq!(times, [week, week + 3600, week + 7200]);
}

#[test]
fn the_undo_of_a_stuck_restore_never_goes_further_back() {
    let oldest_undo = |from: Manifest, adopted_in| {
        let (sha256, by, because) = (from.sha256, String::new(), String::new());
        let ctrl = ClusterRecord {
            inc: 3,
            source: Some(source::from_manifest(&from, 0)),
            adopted: vec![Adoption { sha256, inc: adopted_in, by, because, unix_time: None }],
            ..ClusterRecord::new("u".into(), Vec::new())
        };
        let all = [from];
        (1..100).find(|revision| !is_undo_useless(&ctrl, 1, *revision, &all))
    };
    assert_eq!(oldest_undo(snapshot(2, 50), 1), Some(50));
    assert_eq!(oldest_undo(adopted(snapshot(0, 50)), 2), Some(50), "an undo on another node");
    assert_eq!(oldest_undo(adopted(snapshot(0, 50)), 1), Some(1), "a rollback to a foreign file");
}

#[test]
fn an_undo_looks_before_the_predecessor_only_if_its_plans_show_another_source() {
    let [taken, lost] = [40, 50].map(|it| source::from_manifest(&snapshot(2, it), 0));
    let ctrl =
        ClusterRecord { source: Some(taken.clone()), ..ClusterRecord::new("u".into(), Vec::new()) };
    assert!(went_further_back(&ctrl, &[Some(&lost)]));
    for planned in [&[][..], &[None], &[Some(&lost), None], &[Some(&lost), Some(&taken)]] {
        assert!(!went_further_back(&ctrl, planned), "{planned:?}");
    }
}

#[test]
fn only_whole_logs_of_enough_members_are_known_to_have_all_acknowledged_writes() {
    let kept = |was_intact, is_named, loss, inc| {
        let (survivors, unsaved, cluster_id) = (Vec::new(), Vec::new(), ClusterId(1));
        let ended = Predecessor {
            of: 3,
            inc: 2,
            cluster_id,
            survivors,
            unsaved,
            was_intact,
            loss,
            is_named,
        };
        let ctrl = ClusterRecord {
            inc: 3,
            predecessor: Some(ended.into()),
            ..ClusterRecord::new("u".into(), Vec::new())
        };
        kept_acknowledged_writes(&ctrl, inc)
    };
    assert!(kept(true, false, 0, 2), "a failover");
    assert!(!kept(false, false, 0, 2), "a lost quorum");
    assert!(!kept(true, true, 0, 2), "a rollback to a snapshot");
    assert!(!kept(true, false, 1, 2), "an approved loss");
    assert!(!kept(true, false, 0, 1), "an earlier incarnation");
}
