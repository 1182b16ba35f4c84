//! Puts 100,000 other objects beside the manifests, half of them with names like those of newer manifests.
//!
//! Checks that snapshots are saved, and that the newest one is found and restored.

use super::{Disks, damage::ClusterBucket, disks};
use crate::scenarios::test_cluster::{LOAD, TestCluster};
use protocol::{cluster::Digest, manifest::Manifest};
use sim_stores::trouble::Trouble;

const OBJECTS: u64 = 100_000;
/// In a bucket outside the drill each is a request that may cost money. These still fill several pages.
const OUTSIDE_OBJECTS: u64 = 3_000;

pub(super) async fn run(test: &mut TestCluster) -> Result<(), Trouble> {
    test.load(LOAD).await?;
    let bucket = ClusterBucket::of(test).await?;
    let folder = Manifest::folder(test.inc);
    let under = |name: String| bucket.keys.under(&format!("{folder}{name}"));
    let objects = if test.cluster.stores.is_outside() { OUTSIDE_OBJECTS } else { OBJECTS };
    let others = (0..objects).map(|number| {
        let named = Digest::of(&number.to_be_bytes()).short();
        under(if number % 2 == 0 {
            format!("{number}.txt")
        } else {
            format!("{:020}-{named}.json", 1_000_000_000 + number)
        })
    });
    test.cluster.stores.fill(b"not a manifest", others).await?;
    test.print(format!("{objects} other objects are beside the manifests"));
    disks::all_lost(test, Disks::Wiped).await
}
