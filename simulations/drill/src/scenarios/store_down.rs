//! S3 can't be reached while the quorum is lost. Nothing is deleted or overwritten meanwhile, and the
//! restore begins when S3 answers again.

use crate::{
    host::Wipe,
    scenarios::test_cluster::{LOAD, Loss, TestCluster},
};
use sim_pace::lasting;
use sim_stores::trouble::Trouble;
use std::{fs, os::unix::fs::MetadataExt as _, path::Path};

pub(super) async fn run(test: &mut TestCluster) -> Result<(), Trouble> {
    test.load(LOAD).await?;
    let (victims, survivors) = test.majority_and_rest().await;
    test.cluster.stores.cut_bucket(true);
    test.print("S3 can't be reached");
    let before = members_on_disk(test, &survivors)?;
    test.lose_disks(&victims, Wipe::Data)?;
    let known = test.known_revision(&survivors).await;
    // Only time can show this: a restore with S3 would take no longer than these windows.
    let timers = test.cluster.pace.timers();
    tokio::time::sleep(lasting(timers.confirm.times(2) + timers.gather + timers.fence)).await;
    let inc = test.highest_inc();
    test.checks.equal("nothing is restored without S3", &inc, &test.inc);
    let after = members_on_disk(test, &survivors)?;
    test.checks.equal("no survivor's data was emptied or moved", &after, &before);
    test.cluster.stores.cut_bucket(false);
    test.print("S3 can be reached again");
    test.restored().await?;
    test.check_writes(Loss::LastRoundTrip { known: Some(known) }).await
}

/// The inodes of each survivor's database and log directory. They change if the data is deleted, moved or
/// rewritten, and stay the same if etcd runs or is killed.
fn members_on_disk(test: &TestCluster, survivors: &[usize]) -> Result<Vec<u64>, Trouble> {
    let mut inodes = Vec::new();
    for index in survivors {
        let data = test.cluster.hosts[*index].data_dir();
        for part in ["member", "member/snap/db", "member/wal"] {
            inodes.push(inode(&data.join(part))?);
        }
    }
    Ok(inodes)
}

fn inode(path: &Path) -> Result<u64, Trouble> {
    fs::metadata(path).map(|found| found.ino()).map_err(|e| Trouble::of(path.display(), e))
}
