//! Tests that an agent lists only a small part of an old bucket, and finds what a whole listing would show.

use crate::driver::{
    fakes::{FakePorts, Fault},
    listing::{ManifestFolder, subfolders},
    save_tests::{UID, chained, put, saved},
};
use agent_ports::object_store::ObjectStore as _;
use protocol::{
    manifest::{Doubt, Manifest, SnapshotTrigger},
    registry::ClusterRecord,
    turn::SaveRequest,
    wire::Keys,
};
use std::{ops::RangeInclusive, sync::Arc};

/// A snapshot a minute for two weeks.
const OLD: u64 = 20_160;

fn add(fakes: &FakePorts, revisions: RangeInclusive<u64>, doubt: Option<Doubt>) {
    for revision in revisions {
        let data = put(fakes, revision, 100, doubt).data;
        fakes.put(Keys::new("p", UID).under(&data), Vec::new());
    }
}

fn old_bucket() -> Arc<FakePorts> {
    let fakes = FakePorts::new(4);
    add(&fakes, 1..=OLD, None);
    fakes
}

#[track_caller]
fn assert_listed_at_most(fakes: &FakePorts, requests: usize, keys: usize) {
    let listings = fakes.listings();
    assert!(listings.len() <= requests && listings.iter().sum::<usize>() <= keys, "{listings:?}");
}

#[tokio::test]
async fn the_newest_names_are_the_end_of_the_whole_listing() {
    let keys = Keys::new("p", UID);
    let folder = keys.under(&Manifest::folder(1));
    for seed in 0..200 {
        let (fakes, mut random) = (FakePorts::new(1), fastrand::Rng::with_seed(seed));
        let mut names = Vec::new();
        // runs of equal, close or distant revisions, anywhere up to the highest name
        for _ in 0..random.usize(..5) {
            let [first, spread] = [0; 2].map(|_| 10_u128.pow(random.u32(..=20)));
            let end = ["json", "json", "json.bak"][random.usize(..3)];
            for _ in 0..random.usize(..120) {
                let revision = (first - 1 + random.u128(..spread)).min(10_u128.pow(20) - 1);
                let key = format!("{folder}{revision:020}-{:012x}.{end}", random.u64(..1 << 48));
                let size = random.usize(..10);
                fakes.put(key.clone(), vec![0; size]);
                names.extend((end == "json" && size <= 8).then_some(key));
            }
        }
        names.sort_by(|one, other| other.cmp(one));
        let (wanted, guess) = (random.usize(1..6), random.choice(&names).filter(|_| seed % 2 == 0));
        let folder = ManifestFolder { store: &*fakes.bucket, keys: &keys, inc: 1, largest: 8 };
        let found = folder.newest(wanted, guess.map(String::as_str)).await.expect("it is listed");
        let listed: Vec<String> = found.listed.into_iter().map(|object| object.key).collect();
        assert!(names.starts_with(&listed), "seed {seed}");
        assert!(listed.len() >= if found.is_all { names.len() } else { wanted }, "seed {seed}");
        assert_listed_at_most(&fakes, 90, usize::MAX);
    }
}

#[tokio::test]
async fn a_save_lists_once_after_the_first_and_a_regular_one_not_at_all() {
    let fakes = old_bucket();
    let snapshots = fakes.snapshots();
    (0..=OLD).for_each(|_| fakes.write(1));
    saved(&snapshots, &chained()).await;
    assert_listed_at_most(&fakes, 16, 3_000);
    for _ in 0..3 {
        fakes.write(1);
        assert_eq!(saved(&snapshots, &chained()).await.doubt, None);
        assert_eq!(fakes.listings(), [0; 0]);
    }
    fakes.write(1);
    saved(&snapshots, &SaveRequest::whole(SnapshotTrigger::Hand, 1)).await;
    assert_eq!(fakes.listings(), [36]);
}

#[tokio::test]
async fn the_newest_are_found_after_others_saved_or_deleted_many() {
    let fakes = FakePorts::new(4);
    let snapshots = fakes.snapshots();
    let assert_newest = async |newest: u64| {
        let read = snapshots.manifests(UID, 1, &[]).await.expect("the bucket answers");
        assert!(read.iter().map(|it| it.revision).eq((1..=newest).rev().take(32)), "{newest}");
        assert_listed_at_most(&fakes, 16, 3_000);
    };
    for (first, last) in [(1, 3), (4, 100), (101, OLD)] {
        add(&fakes, first..=last, None);
        assert_newest(last).await;
    }
    for key in fakes.listed("/snap/").iter().rev().take(500) {
        fakes.bucket.delete(key).await.expect("it is deleted");
    }
    assert_newest(OLD - 500).await;
}

#[tokio::test]
async fn the_listing_goes_back_as_far_as_snapshots_are_doubtful() {
    let fakes = old_bucket();
    add(&fakes, OLD + 1..=OLD + 300, Some(Doubt::Shrunk));
    let snapshots = fakes.snapshots();
    for (requests, keys) in [(30, 12_000), (1, 308)] {
        let read = snapshots.manifests(UID, 1, &[]).await.expect("the bucket answers");
        assert_eq!((read.len(), read[300].revision), (308, OLD));
        assert_listed_at_most(&fakes, requests, keys);
    }
}

#[tokio::test]
async fn an_outdated_lock_table_is_recognised_without_listing_all() {
    let fakes = old_bucket();
    let outdated = ClusterRecord { inc: 0, ..ClusterRecord::new(UID.into(), Vec::new()) };
    let reached = fakes.executor().highest_state_in_bucket(&outdated).await;
    assert_eq!(reached.map(|reached| reached.inc), Ok(1));
    assert_listed_at_most(&fakes, 20, 5_000);
}

#[tokio::test]
async fn the_folders_of_clusters_are_found_without_listing_all() {
    let fakes = old_bucket();
    for key in ["cluster.json", "u-/x", "u0", "u0/x", "v/x"] {
        fakes.put(format!("p/requorum/{key}"), Vec::new());
    }
    let found = subfolders(&*fakes.bucket, "p/requorum/", 64).await.expect("it is listed");
    assert_eq!(Vec::from_iter(found), ["u", "u-", "u0", "v"]);
    assert_listed_at_most(&fakes, 2, 200);
}

#[tokio::test]
async fn data_that_may_not_be_read_is_not_missing() {
    let fakes = FakePorts::new(4);
    let snapshots = fakes.snapshots();
    let mut manifest = saved(&snapshots, &chained()).await;
    fakes.fail_next(Fault::Tail);
    assert_eq!(snapshots.first_missing(UID, &[], &manifest.data).await, Ok(None));
    manifest.data.pop();
    fakes.fail_next(Fault::Tail);
    snapshots.first_missing(UID, &[], &manifest.data).await.expect_err("it is not listed either");
}
