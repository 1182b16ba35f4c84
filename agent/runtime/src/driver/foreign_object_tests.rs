//! Tests that foreign and damaged objects in the bucket, of any size and number, do not keep an agent from
//! voting, saving or finding the cluster's snapshots, and that the agent does not read too many of them.

use crate::driver::{
    fakes::{FakePorts, Fault},
    save_tests::{UID, chained, put, saved},
    snapshot::SnapshotStore,
};
use protocol::{
    cluster::{Digest, SeatId},
    limits::{MANIFEST_BYTES, MANIFESTS_READ, MANIFESTS_USELESS, SLOTS_MAX, VOTE_BYTES},
    manifest::{Doubt, Manifest, SnapshotTrigger},
    turn::{Outcome, SaveRequest},
    vote::{Health, Vote},
    wire::{Keys, encode_manifest, encode_vote, parse_manifest, parse_vote},
};
use std::sync::Arc;

fn vote(seat_id: u8) -> Vote {
    Vote { revision: 9, ..protocol::example::vote(SeatId(seat_id), Health::NoQuorum) }
}

fn vote_key(seat_id: u8) -> String {
    Keys::new("p", UID).vote(SeatId(seat_id))
}

/// Contents that are no vote of seat 0 or 1, small and large.
fn no_votes() -> [Vec<u8>; 5] {
    let lists = "[".repeat(VOTE_BYTES / 2) + &"]".repeat(VOTE_BYTES / 2);
    [
        Vec::new(),
        b"hello".to_vec(),
        lists.into(),
        vec![b' '; 17 << 20],
        encode_vote(&vote(7).into()),
    ]
}

#[tokio::test]
async fn an_agent_replaces_any_object_at_the_key_of_its_vote() {
    for foreign in no_votes() {
        let fakes = FakePorts::new(1);
        let size = foreign.len();
        fakes.put(vote_key(0), foreign);
        let exchanged = fakes.executor().exchange_votes(UID, Some(&vote(0)), None).await;
        assert!(exchanged.is_ok(), "over {size} bytes: {exchanged:?}");
        assert!(fakes.reads() <= SLOTS_MAX + 1, "its version, and each vote once");
        let stored = fakes.object(&vote_key(0));
        assert_eq!(parse_vote(&stored), Ok(vote(0).into()), "over {size} bytes");
    }
}

/// The object may be encrypted with a key that the agent may not use, or a policy may forbid to read it.
#[tokio::test]
async fn an_agent_replaces_an_unreadable_object_at_the_key_of_its_vote() {
    let fakes = FakePorts::new(1);
    fakes.put(vote_key(0), b"encrypted".to_vec());
    fakes.make_unreadable(vote_key(0));
    let exchanged = fakes.executor().exchange_votes(UID, Some(&vote(0)), None).await;
    assert!(exchanged.is_ok(), "{exchanged:?}");
    assert_eq!(parse_vote(&fakes.object(&vote_key(0))), Ok(vote(0).into()));
}

#[tokio::test]
async fn an_invalid_vote_is_reported_and_the_others_are_read() {
    for foreign in no_votes() {
        let fakes = FakePorts::new(1);
        fakes.put(vote_key(1), foreign);
        fakes.put(vote_key(2), encode_vote(&vote(2).into()));
        let exchanged = fakes.executor().exchange_votes(UID, Some(&vote(0)), None).await;
        let Ok(Outcome::Votes { read, unreadable, .. }) = exchanged else {
            panic!("the votes are not read: {exchanged:?}")
        };
        assert_eq!(read, [Arc::new(vote(0)), Arc::new(vote(2))]);
        let [(seat_id, why)] = unreadable.as_slice() else {
            panic!("one is no vote: {unreadable:?}")
        };
        assert!(*seat_id == SeatId(1) && why.contains(&vote_key(1)), "{why}");
    }
}

#[tokio::test]
async fn an_unreadable_vote_is_reported_and_the_others_are_read() {
    let fakes = FakePorts::new(1);
    fakes.put(vote_key(2), encode_vote(&vote(2).into()));
    fakes.make_unreadable(vote_key(1));
    let exchanged = fakes.executor().exchange_votes(UID, Some(&vote(0)), None).await;
    let Ok(Outcome::Votes { read, unreadable, .. }) = exchanged else {
        panic!("the votes are not read: {exchanged:?}")
    };
    assert_eq!(read, [Arc::new(vote(0)), Arc::new(vote(2))]);
    assert!(matches!(unreadable.as_slice(), [(SeatId(1), why)] if why.contains(&vote_key(1))));

    // an agent that may read no vote at all gets an error, and not an empty list
    (0..SLOTS_MAX as u8).for_each(|seat_id| fakes.make_unreadable(vote_key(seat_id)));
    let exchanged = fakes.executor().exchange_votes(UID, None, None).await;
    assert!(exchanged.is_err(), "{exchanged:?}");
}

/// The seats whose votes an exchange reads, counts as missing, and knows nothing about.
async fn seats_by_result(fakes: &Arc<FakePorts>) -> [Vec<u8>; 3] {
    let exchanged = fakes.executor().exchange_votes(UID, Some(&vote(1)), None).await;
    let Ok(Outcome::Votes { read, unreadable, failed, .. }) = exchanged else {
        panic!("the votes are not read: {exchanged:?}")
    };
    let seats =
        |errors: Vec<(SeatId, String)>| errors.iter().map(|(seat_id, _)| seat_id.0).collect();
    [read.iter().map(|vote| vote.seat_id.0).collect(), seats(unreadable), seats(failed)]
}

#[tokio::test(start_paused = true)]
async fn a_failed_read_of_one_vote_does_not_fail_the_exchange() {
    for fault in [Fault::GetUnavailable, Fault::GetHangs] {
        let fakes = FakePorts::new(1);
        fakes.fail_next(fault);
        assert_eq!(seats_by_result(&fakes).await, [vec![1], vec![], vec![0]], "{fault:?}");
    }
}

#[tokio::test]
async fn a_forbidden_vote_counts_as_missing_only_if_nobody_writes_it() {
    let fakes = FakePorts::new(1);
    fakes.put(vote_key(0), encode_vote(&vote(0).into()));
    fakes.make_unreadable(vote_key(0));
    assert_eq!(seats_by_result(&fakes).await, [vec![1], vec![], vec![0]]);
    // in this bucket each write takes a second
    (0..60).for_each(|_| fakes.put("other".into(), Vec::new()));
    assert_eq!(seats_by_result(&fakes).await, [vec![1], vec![0], vec![]]);
}

#[tokio::test]
async fn an_agent_keeps_its_cluster_if_cluster_json_is_damaged() {
    let key = Keys::cluster_json("p");
    for (content, goes_on) in [(&b"{"[..], true), (b"{\"v\":1}", true), (b"{\"v\":3}", false)] {
        let fakes = FakePorts::new(1);
        fakes.put(key.clone(), content.to_vec());
        let found = fakes.executor().discover(Some(UID)).await;
        let same = matches!(&found, Ok(Outcome::Discovered(Some(uid))) if uid == UID);
        assert_eq!(same, goes_on, "a later version may say more than the uid: {found:?}");
    }
}

const MANY: u64 = 100_000;

/// A bucket with this number of snapshots and many foreign objects, with these names, next to their
/// manifests.
fn beside(snapshots: u64, name: impl Fn(u64) -> String, bytes: &[u8]) -> Arc<FakePorts> {
    let fakes = FakePorts::new(4);
    (1..=snapshots).for_each(|revision| drop(put(&fakes, revision * 100, 100, None)));
    let keys = Keys::new("p", UID);
    let foreign = (1..=MANY).map(|number| Manifest::folder(1) + &name(number));
    foreign.for_each(|key| fakes.put(keys.under(&key), bytes.to_vec()));
    fakes
}

/// A name that a manifest could have, but none has.
fn named(revision: u64) -> String {
    format!("{revision:020}-{}.json", Digest::of(format!("foreign {revision}").as_bytes()).short())
}

async fn newest(snapshots: &SnapshotStore, pointers: &[String]) -> Option<u64> {
    let read = snapshots.manifests(UID, 1, pointers).await.expect("the bucket answers");
    read.iter().map(|manifest| manifest.revision).max()
}

#[tokio::test]
async fn objects_not_named_like_manifests_are_not_read() {
    let names: [fn(u64) -> String; 4] = [
        |number| format!("{number}.json"),
        |number| format!("zzz/{}", named(number)),
        |number| format!("{}.bak", named(number)),
        |number| named(number).to_uppercase(),
    ];
    for name in names {
        let fakes = beside(3, name, b"{}");
        let snapshots = fakes.snapshots();
        assert_eq!(newest(&snapshots, &[]).await, Some(300));
        assert_eq!(fakes.reads(), 3, "beside {}", name(1));
        let (all, unreadable) =
            snapshots.listed_manifests(UID, 1, usize::MAX).await.expect("the bucket answers");
        assert_eq!((all.len(), unreadable.len(), fakes.reads()), (3, 0, 0), "beside {}", name(1));
    }
}

/// How many objects may be read to find the newest snapshots: useless ones in a row, the latest ones, and
/// those that are tried on the way to the next manifests.
const READ_MOST: usize = MANIFESTS_USELESS + 2 * MANIFESTS_READ + 64;

#[tokio::test]
async fn objects_named_like_manifests_do_not_hide_snapshots() {
    let of_another = put(&FakePorts::new(1), 7, 100, None);
    let of_another = encode_manifest(&Manifest { uid: "another".into(), ..of_another });
    for foreign in [&b"hello"[..], &of_another] {
        let fakes = beside(60, |number| named(1_000_000 + number), foreign);
        let snapshots = fakes.snapshots();
        assert_eq!(newest(&snapshots, &[]).await, Some(6_000));
        let reads = fakes.reads();
        assert!(reads <= READ_MOST, "{reads} objects were read");
        fakes.write(1);
        saved(&snapshots, &chained()).await;
        let reads = fakes.reads();
        assert!(reads <= 8, "{reads} objects were read for a save, and all were known");
    }
}

#[tokio::test]
async fn snapshots_among_objects_named_like_manifests_are_found() {
    let fakes = beside(60, |number| named(4_000 + number), b"hello");
    let snapshots = fakes.snapshots();
    put(&fakes, 6_100, 100, None);
    assert_eq!(newest(&snapshots, &[]).await, Some(6_100), "it was written last");
    let reads = fakes.reads();
    assert!(reads <= READ_MOST, "{reads} objects were read");
    let fakes = beside(60, named, b"hello");
    let pointed = put(&FakePorts::new(1), 6_000, 100, None).key();
    assert_eq!(newest(&fakes.snapshots(), &[pointed]).await, Some(6_000), "a vote points to it");
}

/// If doubtful snapshots are kept for long and most others are deleted, few of the others are left among
/// them.
#[tokio::test]
async fn doubtful_snapshots_do_not_hide_good_ones() {
    let fakes = FakePorts::new(4);
    let doubted = |revision: &u64| !(901..=960).contains(revision) && *revision > 100;
    for revision in 1..=1_800 {
        put(&fakes, revision, 100, doubted(&revision).then_some(Doubt::Shrunk));
    }
    let read = fakes.snapshots().manifests(UID, 1, &[]).await.expect("the bucket answers");
    let sound = read.iter().filter(|manifest| manifest.doubt.is_none());
    assert_eq!(sound.map(|manifest| manifest.revision).max(), Some(960));
}

#[tokio::test]
async fn a_save_replaces_a_damaged_manifest_of_the_same_content() {
    let whole = SaveRequest::whole(SnapshotTrigger::Timer, 1);
    for damage in [b"hello".to_vec(), vec![b' '; MANIFEST_BYTES + 1]] {
        let fakes = FakePorts::new(1);
        let key = Keys::new("p", UID).under(&saved(&fakes.snapshots(), &whole).await.key());
        fakes.put(key.clone(), damage);
        let again = saved(&fakes.snapshots(), &whole).await;
        assert_eq!(parse_manifest(&fakes.object(&key)), Ok(again));
    }
}

/// A store may refuse to return an object for a while, for example while its encryption key is disabled.
#[tokio::test]
async fn a_manifest_that_can_not_be_read_is_not_replaced() {
    let fakes = FakePorts::new(1);
    let key = Keys::new("p", UID).under(&put(&fakes, 1, 100, None).key());
    let before = fakes.object(&key);
    fakes.fail_next(Fault::Get);
    let replaced = fakes.snapshots().replace_damaged(UID, &key, b"another".to_vec()).await;
    assert!(replaced.is_err(), "{replaced:?}");
    assert_eq!(fakes.object(&key), before);
}

#[tokio::test]
async fn objects_too_large_for_a_manifest_are_not_read() {
    let fakes = FakePorts::new(4);
    put(&fakes, 1, 100, None);
    let keys = Keys::new("p", UID);
    let large = (2..=100).map(|number| keys.under(&(Manifest::folder(1) + &named(number))));
    large.for_each(|key| fakes.put(key, vec![b' '; MANIFEST_BYTES + 1]));
    let snapshots = fakes.snapshots();
    assert_eq!((newest(&snapshots, &[]).await, fakes.reads()), (Some(1), 1));
    let (_, unreadable) =
        snapshots.listed_manifests(UID, 1, usize::MAX).await.expect("the bucket answers");
    assert_eq!((unreadable.len(), fakes.reads()), (99, 0), "they are named");
}
