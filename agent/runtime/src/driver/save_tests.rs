//! Tests what a save leaves in the bucket if one of its steps fails, what it returns, and that the next save
//! succeeds.

use crate::driver::{
    failures::EffectResult,
    fakes::{FakePorts, Fault},
    snapshot::{SnapshotStore, failure::DataFailure},
};
use agent_ports::object_store::ObjectStore as _;
use protocol::{
    cluster::{ClusterId, SeatId},
    limits::{CHAIN_AGE_MAX, CHAIN_MAX, HASHED_ALWAYS},
    manifest::{Doubt, Manifest, SnapshotTrigger},
    turn::{FailureKind, Outcome, SaveRequest},
    wire::{Keys, encode_manifest},
};
use std::{future::poll_fn, pin::pin, sync::Arc, task::Poll};

pub(super) const UID: &str = "u";

pub(super) fn chained() -> SaveRequest {
    SaveRequest { chain: Some("chain-1".into()), ..SaveRequest::whole(SnapshotTrigger::Timer, 1) }
}

async fn save(snapshots: &SnapshotStore, save: &SaveRequest) -> EffectResult {
    let saved = snapshots.save(UID, SeatId(0), save).await;
    snapshots.finish_exports().await;
    saved
}

pub(super) async fn saved(snapshots: &SnapshotStore, what: &SaveRequest) -> Manifest {
    match save(snapshots, what).await {
        Ok(Outcome::Saved(manifest)) => manifest,
        other => panic!("it is not saved: {other:?}"),
    }
}

/// The file of a snapshot, downloaded by a store that has no state from the save.
async fn fetched(fakes: &Arc<FakePorts>, manifest: &Manifest) -> Vec<u8> {
    let fetched = fakes.snapshots().download(UID, manifest).await;
    let fetched = fetched.unwrap_or_else(|failure| panic!("{}", failure.text));
    std::fs::read(fetched.verified.path()).expect("the file is there")
}

#[tokio::test]
async fn a_failed_upload_does_not_change_the_chain() {
    let fakes = FakePorts::new(40);
    let snapshots = fakes.snapshots();
    let base = saved(&snapshots, &chained()).await;
    fakes.write(3);
    let first = saved(&snapshots, &chained()).await;
    assert_eq!(first.needs, std::slice::from_ref(&base.data));
    let before = (fakes.listed("/snap/"), fakes.listed("/data/"));
    fakes.write(3);
    fakes.write(5);
    fakes.fail_next(Fault::Stall);
    let failure = save(&snapshots, &chained()).await.expect_err("the bucket takes no more");
    assert_eq!(failure.kind, FailureKind::Unavailable);
    assert_eq!((fakes.listed("/snap/"), fakes.listed("/data/")), before, "nothing was left");
    // blocks that the failed save had read already must be in the next pack, because they are not in the
    // bucket
    fakes.write(7);
    let second = saved(&snapshots, &chained()).await;
    assert_eq!(second.needs, [base.data.clone(), first.data.clone()]);
    assert_eq!(fetched(&fakes, &second).await, fakes.file());
}

/// The agent cancels a regular save for a salvage, by dropping it wherever it waits.
#[tokio::test]
async fn a_chain_is_extended_after_a_cancelled_save() {
    for export in [false, true] {
        for waits in 0.. {
            let fakes = FakePorts::new(40);
            let (snapshots, request) = (fakes.snapshots(), SaveRequest { export, ..chained() });
            let base = saved(&snapshots, &request).await;
            fakes.write(3);
            if cancelled_after(waits, save(&snapshots, &request)).await.is_some() {
                assert!(waits > 1, "no save was cancelled halfway");
                break;
            }
            fakes.write(5);
            let next = saved(&snapshots, &request).await;
            assert_eq!(next.needs.first(), Some(&base.data), "after {waits} waits");
            assert_eq!(fetched(&fakes, &next).await, fakes.file(), "after {waits} waits");
        }
    }
}

/// The result of `work`, unless it has to wait more than `waits` times.
async fn cancelled_after<T>(mut waits: usize, work: impl Future<Output = T>) -> Option<T> {
    let mut work = pin!(work);
    poll_fn(|context| match work.as_mut().poll(context) {
        Poll::Pending if waits > 0 => {
            waits -= 1;
            Poll::Pending
        }
        Poll::Pending => Poll::Ready(None),
        Poll::Ready(result) => Poll::Ready(Some(result)),
    })
    .await
}

#[tokio::test]
async fn no_pack_builds_on_data_without_a_manifest() {
    let fakes = FakePorts::new(40);
    let snapshots = fakes.snapshots();
    let base = saved(&snapshots, &chained()).await;
    fakes.write(3);
    fakes.fail_next(Fault::Put);
    save(&snapshots, &chained()).await.expect_err("the manifest can't be written");
    fakes.write(5);
    // the pack without a manifest will be deleted by retention, so no other may build on it
    let next = saved(&snapshots, &chained()).await;
    assert_eq!(next.needs, [base.data]);
    assert_eq!(fetched(&fakes, &next).await, fakes.file());
}

#[tokio::test]
async fn no_pack_builds_on_deleted_data() {
    let fakes = FakePorts::new(40);
    let snapshots = fakes.snapshots();
    saved(&snapshots, &chained()).await;
    let manifests = fakes.listed("/snap/");
    fakes.write(3);
    // as if the save took so long that another chain was begun and retention deleted this one
    fakes.fail_next(Fault::DataDeleted);
    let failure = save(&snapshots, &chained()).await.expect_err("its base is gone");
    assert_eq!(failure.kind, FailureKind::Unavailable);
    assert_eq!(
        fakes.listed("/snap/"),
        manifests,
        "a snapshot that can't be restored gets no manifest"
    );
    let next = saved(&snapshots, &chained()).await;
    assert!(next.needs.is_empty(), "a new chain begins");
    assert_eq!(fetched(&fakes, &next).await, fakes.file());
}

/// Saves so many regular snapshots, each after a write.
async fn save_many(fakes: &FakePorts, snapshots: &SnapshotStore, number: usize) -> Vec<Manifest> {
    let mut all = Vec::new();
    for _ in 0..number {
        fakes.write(3);
        all.push(saved(snapshots, &chained()).await);
    }
    all
}

fn full_key(key: &str) -> String {
    Keys::new("p", UID).under(key)
}

#[tokio::test]
async fn an_export_extends_the_chain_and_keeps_no_second_copy() {
    let fakes = FakePorts::new(40);
    let snapshots = fakes.snapshots();
    for (earlier, keeps_foreign_file) in [false, true, true, false].into_iter().enumerate() {
        fakes.write(3);
        let request = SaveRequest { export: true, keeps_foreign_file, ..chained() };
        assert_eq!(saved(&snapshots, &request).await.needs.len(), earlier);
        assert_eq!(fakes.object("p/snapshot.db"), fakes.file());
        assert_eq!(
            fakes.listed("p/snapshot"),
            ["p/snapshot.db"],
            "its own file is not copied aside"
        );
    }
    let stored: usize = fakes.listed("/data/").iter().map(|key| fakes.object(key).len()).sum();
    assert!(stored < fakes.file().len() / 10, "the base is compressed: {stored} bytes in all");
}

#[tokio::test]
async fn a_doubtful_or_failed_save_leaves_the_export_as_it_is() {
    let fakes = FakePorts::new(40);
    let (snapshots, request) = (fakes.snapshots(), SaveRequest { export: true, ..chained() });
    let first = saved(&snapshots, &request).await;
    let sound = fakes.file();
    for fault in [Fault::Stall, Fault::Put, Fault::DataDeleted] {
        fakes.write(3);
        fakes.fail_next(fault);
        save(&snapshots, &request).await.expect_err("the save fails");
        assert_eq!(fakes.object("p/snapshot.db"), sound, "{fault:?}");
    }
    fakes.set_live_keys(3);
    assert_eq!(saved(&snapshots, &request).await.doubt, Some(Doubt::Shrunk));
    snapshots.export_stream(&first, false).await.expect_err("the keys vanished after the save");
    assert_eq!(fakes.object("p/snapshot.db"), sound);
}

#[tokio::test]
async fn a_regular_export_keeps_a_foreign_file() {
    let fakes = FakePorts::new(4);
    fakes.put("p/snapshot.db".into(), b"foreign".to_vec());
    let (snapshots, request) = (fakes.snapshots(), SaveRequest { export: true, ..chained() });
    saved(&snapshots, &SaveRequest { keeps_foreign_file: true, ..request.clone() }).await;
    assert_eq!(fakes.object("p/snapshot.db"), b"foreign");
    fakes.write(1);
    saved(&snapshots, &request).await;
    assert_eq!(fakes.object("p/snapshot.db"), fakes.file());
    assert_eq!(fakes.object(&fakes.listed("p/snapshot-")[0]), b"foreign");
}

#[tokio::test]
async fn a_save_by_hand_succeeds_beside_another_agents_export() {
    // A file that is not recorded yet is copied aside first, and then that copy is overtaken.
    for (request, has_file) in [
        (chained(), false),
        (chained(), true),
        (SaveRequest::whole(SnapshotTrigger::Hand, 1), true),
    ] {
        let fakes = FakePorts::new(4);
        if has_file {
            fakes.put("p/snapshot.db".into(), b"not recorded yet".to_vec());
        }
        fakes.fail_next(Fault::OtherExport);
        let request = SaveRequest { reason: SnapshotTrigger::Hand, export: true, ..request };
        saved(&fakes.snapshots(), &request).await;
        assert_eq!(fakes.object("p/snapshot.db"), fakes.file());
        assert_eq!(fakes.object(&fakes.listed("p/snapshot-")[0]), b"another export");
    }
}

#[tokio::test]
async fn the_longest_chain_is_checked_with_few_requests_and_can_be_restored() {
    let fakes = FakePorts::new(200);
    let snapshots = fakes.snapshots();
    saved(&snapshots, &chained()).await;
    for earlier in 1..CHAIN_MAX {
        drop((fakes.reads(), fakes.listings()));
        let manifest = save_many(&fakes, &snapshots, 1).await.remove(0);
        let requests = fakes.reads() + fakes.listings().len();
        assert!(requests <= 12, "{requests} requests after {earlier} snapshots");
        assert_eq!(manifest.needs.len(), earlier);
        if earlier == CHAIN_MAX - 1 {
            assert_eq!(fetched(&fakes, &manifest).await, fakes.file());
            // docs/reference/aws.md prices the checks by these numbers
            assert!(fakes.reads() <= 4 * CHAIN_MAX && fakes.listings().len() <= 1);
        }
        drop((fakes.reads(), fakes.listings()));
        assert_eq!(snapshots.look_at(UID, &manifest.key()).await, Ok(()));
        let (reads, listings) = (fakes.reads(), fakes.listings().len());
        assert!(reads + 12 * listings <= 15, "{reads} reads and {listings} listings for a look");
    }
    let next = save_many(&fakes, &snapshots, 1).await;
    assert!(next[0].needs.is_empty(), "released agents read no more than {CHAIN_MAX} packs");
}

#[tokio::test]
async fn no_chain_is_extended_after_four_hours() {
    let fakes = FakePorts::new(200);
    let snapshots = fakes.snapshots();
    saved(&snapshots, &chained()).await;
    for (passed, needed) in [(CHAIN_AGE_MAX.0 - 1, 1), (1, 0), (1, 1)] {
        fakes.pass(passed);
        assert_eq!(save_many(&fakes, &snapshots, 1).await[0].needs.len(), needed);
    }
}

#[tokio::test]
async fn a_save_notices_any_missing_object_of_a_long_chain() {
    for position in [0, 7, 19] {
        let fakes = FakePorts::new(200);
        let snapshots = fakes.snapshots();
        let gone = save_many(&fakes, &snapshots, 20).await.swap_remove(position).data;
        fakes.delete(&full_key(&gone)).await.expect("it is deleted");
        fakes.write(3);
        let failure = save(&snapshots, &chained()).await.expect_err("the chain has a gap");
        assert!(failure.text.starts_with(&gone), "{}", failure.text);
    }
}

#[tokio::test]
async fn a_restore_knows_a_snapshot_before_a_long_chain_and_which_object_is_damaged() {
    let fakes = FakePorts::new(200);
    let snapshots = fakes.snapshots();
    (1..=40).for_each(|_| fakes.write(1));
    (1..=40).for_each(|revision| drop(put(&fakes, revision, 100, None)));
    let chain = save_many(&fakes, &snapshots, 70).await;
    let read = fakes.snapshots().manifests(UID, 1, &[]).await.expect("the bucket answers");
    assert_eq!((read.len(), read[70].revision), (71, 40));
    let newest = protocol::source::from_manifest(&chain[69], 0);
    for (position, is_deleted) in [(50, false), (30, true), (0, false)] {
        let (key, sound) = (&chain[position].data, fakes.object(&full_key(&chain[position].data)));
        fakes.put(full_key(key), [&[!sound[0]], &sound[1..]].concat());
        if is_deleted {
            fakes.delete(&full_key(key)).await.expect("it is deleted");
        }
        let verified = fakes.snapshots().verify(UID, &newest).await;
        assert!(matches!(&verified, Err(DataFailure::Damaged(at, _)) if at == key), "{verified:?}");
        fakes.put(full_key(key), sound);
    }
}

#[tokio::test]
async fn a_salvage_that_fails_its_check_after_the_upload_gets_no_manifest() {
    let fakes = FakePorts::new(4);
    fakes.add_log();
    let salvage =
        async || fakes.snapshots().salvage(UID, SeatId(0), 1, ClusterId(7), false, false).await;
    fakes.fail_next(Fault::Damaged);
    let failure = salvage().await.expect_err("the file is damaged");
    assert_eq!(failure.kind, FailureKind::Unavailable, "the member's data is not at fault");
    assert_eq!((fakes.listed("/data/").len(), fakes.listed("/snap/").len()), (1, 0));
    let Ok(Outcome::Saved(manifest)) = salvage().await else { panic!("the next try succeeds") };
    assert_eq!(fetched(&fakes, &manifest).await, fakes.file());
}

#[tokio::test]
async fn the_log_of_another_cluster_is_not_salvaged() {
    for is_local in [false, true] {
        let fakes = FakePorts::new(4);
        fakes.add_log();
        let salvaged =
            fakes.snapshots().salvage(UID, SeatId(0), 1, ClusterId(8), is_local, false).await;
        assert!(salvaged.is_err_and(|it| it.text.contains("holds a member of cluster")));
        assert!(fakes.listed("/data/").is_empty());
    }
}

#[tokio::test]
async fn a_recovery_stores_compressed_files_and_keeps_its_salvage() {
    let fakes = FakePorts::new(40);
    let snapshots = fakes.snapshots();
    fakes.add_log();
    let is_small = |it: &Manifest| {
        it.needs.is_empty()
            && fakes.object(&fakes.listed(&it.data)[0]).len() < fakes.file().len() / 10
    };
    for reason in [SnapshotTrigger::Suspicion, SnapshotTrigger::Opened] {
        assert!(is_small(&saved(&snapshots, &SaveRequest::whole(reason, 1)).await));
        fakes.write(3);
    }
    let salvaged = snapshots.salvage(UID, SeatId(0), 1, ClusterId(7), false, false).await;
    let Ok(Outcome::Saved(it)) = salvaged else { panic!("{salvaged:?}") };
    assert!(is_small(&it));
    fakes.put(fakes.listed(&it.data).remove(0), Vec::new()); // a download would fail
    let object = protocol::registry::ObjectRef { key: it.data, sha256: it.sha256 };
    assert!(snapshots.cached_or_fetched(UID, &object, it.size).await.is_ok());
}

/// Writes through a member wait while it computes HashKV.
#[tokio::test]
async fn a_regular_save_of_a_large_database_asks_for_no_hash() {
    let fakes = FakePorts::new(4);
    let has_hash = async |save: SaveRequest| {
        fakes.write(3);
        let manifest = saved(&fakes.snapshots(), &save).await;
        assert_eq!(manifest.live_keys, Some(100), "deleted keys are always noticed");
        assert_eq!(manifest.check.is_some(), manifest.compact.is_some());
        manifest.check.is_some()
    };
    fakes.set_database_size(HASHED_ALWAYS);
    assert!(has_hash(chained()).await);
    fakes.set_database_size(HASHED_ALWAYS + 1);
    assert!(!has_hash(chained()).await);
    for peers in [vec!["http://b:2379".into()], Vec::new()] {
        assert!(has_hash(SaveRequest { peers: Some(peers), ..chained() }).await);
    }
    assert!(!has_hash(SaveRequest::whole(SnapshotTrigger::Hand, 1)).await);
    assert!(has_hash(SaveRequest::whole(SnapshotTrigger::Opened, 1)).await);
}

/// etcd goes on with a hash after its client has given up.
#[tokio::test(start_paused = true)]
async fn no_two_members_compute_a_hash_at_once() {
    for (seconds, host, asked) in [(20, "b", 3), (100, "b", 3), (20, "slow", 2)] {
        let (fakes, time) = (FakePorts::new(4), std::time::Duration::from_secs(seconds));
        fakes.set_hash_time(time);
        let peers = Some(vec![format!("http://{host}:2379"), "http://c:2379".into()]);
        saved(&fakes.snapshots(), &SaveRequest { peers, ..chained() }).await;
        let began = fakes.hashes();
        assert!(began.is_sorted_by(|earlier, later| *earlier + time <= *later), "{began:?}");
        assert_eq!(began.len(), asked);
    }
}

#[tokio::test(start_paused = true)]
async fn slow_members_do_not_hide_one_that_differs() {
    let fakes = FakePorts::new(4);
    fakes.set_hash_time(std::time::Duration::from_secs(20));
    let peers = ["slow-1", "slow-2", "differs"].map(|host| format!("http://{host}:2379"));
    let (store, save) = (fakes.snapshots(), SaveRequest { peers: Some(peers.into()), ..chained() });
    for doubt in [None, None, Some(Doubt::Differs), Some(Doubt::Differs)] {
        fakes.write(1);
        assert_eq!(saved(&store, &save).await.doubt, doubt);
    }
}

/// Writes the manifest of a snapshot without data.
pub(super) fn put(
    fakes: &FakePorts,
    revision: u64,
    live_keys: u64,
    doubt: Option<Doubt>,
) -> Manifest {
    let manifest = Manifest {
        uid: UID.into(),
        data: Keys::data(1, &format!("{revision}")),
        live_keys: Some(live_keys),
        cluster_id: ClusterId(7),
        taken_by: SeatId(1),
        doubt,
        ..protocol::example::manifest(revision)
    };
    fakes.put(Keys::new("p", UID).under(&manifest.key()), encode_manifest(&manifest));
    manifest
}

#[tokio::test]
async fn many_doubtful_snapshots_do_not_hide_good_ones() {
    let fakes = FakePorts::new(4);
    let sound: Vec<Manifest> = (1..=12).map(|revision| put(&fakes, revision, 100, None)).collect();
    for revision in 13..=52 {
        put(&fakes, revision, 3, Some(Doubt::Shrunk));
    }
    let read = fakes.snapshots().manifests(UID, 1, &[]).await.expect("the bucket answers");
    // the 40 doubtful ones, and 8 before them that are not doubtful; the newest first
    assert_eq!(read.len(), 48);
    assert_eq!(read[40..].iter().rev().collect::<Vec<_>>(), sound[4..].iter().collect::<Vec<_>>());
    // the next snapshot is compared with the last one that is not doubtful
    (0..60).for_each(|_| fakes.write(1));
    fakes.set_live_keys(3);
    assert_eq!(saved(&fakes.snapshots(), &chained()).await.doubt, Some(Doubt::Shrunk));
    fakes.write(1);
    fakes.set_live_keys(60);
    assert_eq!(saved(&fakes.snapshots(), &chained()).await.doubt, None);
}

#[tokio::test]
async fn a_regular_save_lists_nothing_until_a_vote_names_another_snapshot() {
    let fakes = FakePorts::new(4);
    let snapshots = fakes.snapshots();
    fakes.set_live_keys(100);
    saved(&snapshots, &chained()).await;
    assert!(!fakes.listings().is_empty());
    fakes.write(1);
    assert_eq!(saved(&snapshots, &chained()).await.doubt, None);
    assert_eq!(fakes.listings(), [0; 0]);
    // somebody has saved by hand on another node, when there were many more keys
    let pointers = vec![put(&fakes, 1_000, 900, None).key()];
    fakes.write(2);
    assert_eq!(
        saved(&snapshots, &SaveRequest { pointers, ..chained() }).await.doubt,
        Some(Doubt::Shrunk)
    );
}

#[tokio::test]
async fn expired_leases_make_no_snapshot_doubtful_before_or_after_a_restore() {
    let fakes = FakePorts::new(4);
    let save = async |live, leased, request: &SaveRequest| {
        fakes.write(1);
        fakes.set_live_keys(live);
        fakes.set_leased_keys(leased);
        saved(&fakes.snapshots(), request).await
    };
    let first = save(70, 60, &chained()).await;
    assert_eq!((first.live_keys, first.unleased_keys), (Some(70), Some(10)));
    let source = protocol::source::from_manifest(&first, 0);
    let source_manifest = protocol::snapshot_checks::source_manifest(&source);
    let restored =
        SaveRequest { inc: 2, source_keys: source.live_keys, source_manifest, ..chained() };
    for request in [chained(), restored] {
        assert_eq!(save(64, 60, &request).await.doubt, Some(Doubt::Shrunk));
        assert_eq!(save(10, 0, &request).await.doubt, None);
    }
}

#[tokio::test]
async fn a_save_without_a_listing_is_compared_with_the_one_before() {
    let fakes = FakePorts::new(4);
    let snapshots = fakes.snapshots();
    for (keys, doubt) in
        [(10, None), (100, None), (40, Some(Doubt::Shrunk)), (40, Some(Doubt::Shrunk))]
    {
        fakes.write(1);
        fakes.set_live_keys(keys);
        assert_eq!(saved(&snapshots, &chained()).await.doubt, doubt, "with {keys} keys");
    }
}

#[tokio::test]
async fn at_most_32_manifests_are_read_if_none_is_doubtful() {
    let fakes = FakePorts::new(4);
    (1..=50).for_each(|revision| drop(put(&fakes, revision, 100, None)));
    let read = fakes.snapshots().manifests(UID, 1, &[]).await.expect("the bucket answers");
    assert_eq!(read.iter().map(|manifest| manifest.revision).min(), Some(19));
    let pointed = fakes.listed("/snap/").swap_remove(0);
    let pointed = pointed.trim_start_matches("p/requorum/u/").to_owned();
    let read = fakes.snapshots().manifests(UID, 1, &[pointed]).await.expect("the bucket answers");
    assert_eq!(read.iter().map(|manifest| manifest.revision).min(), Some(1), "it was pointed to");
}

#[tokio::test]
async fn a_snapshot_is_kept_even_if_its_export_fails() {
    let fakes = FakePorts::new(4);
    let snapshots = fakes.snapshots();
    fakes.fail_next(Fault::Export);
    let by_hand = SaveRequest { export: true, ..SaveRequest::whole(SnapshotTrigger::Hand, 1) };
    let failure =
        save(&snapshots, &by_hand).await.expect_err("a save by hand fails if the export does");
    let kept = fakes.listed("/snap/");
    assert_eq!(kept.len(), 1);
    assert!(failure.text.contains(kept[0].trim_start_matches("p/requorum/u/")), "{}", failure.text);
    assert!(fakes.listed("exported").is_empty());
    // a regular save succeeds, and the next export writes the file
    fakes.write(1);
    fakes.fail_next(Fault::Export);
    let by_clock = SaveRequest { export: true, ..chained() };
    let manifest = saved(&snapshots, &by_clock).await;
    assert!(fakes.listed("snapshot.db").is_empty());
    assert_eq!(fetched(&fakes, &manifest).await, fakes.file());
    fakes.write(2);
    saved(&snapshots, &by_clock).await;
    assert_eq!(fakes.listed("snapshot.db").len(), 1);
}

#[tokio::test]
async fn only_peers_of_the_same_cluster_make_a_snapshot_doubtful() {
    for (host, is_doubtful) in [("differs", true), ("foreign-differs", false)] {
        let peers = Some(vec![format!("http://{host}:1"), format!("http://{host}:2")]);
        let fakes = FakePorts::new(40);
        let manifest = saved(&fakes.snapshots(), &SaveRequest { peers, ..chained() }).await;
        assert_eq!(manifest.doubt.is_some(), is_doubtful, "{host}");
    }
}
