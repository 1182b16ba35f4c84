//! A majority loses its disks, or all members do.
//!
//! Checks the whole recovery: votes, leader, fences, restore, and every acknowledged write.

use super::Disks;
use crate::{
    host::Wipe,
    scenarios::test_cluster::{LOAD, Loss, TestCluster},
};
use sim_stores::trouble::Trouble;

pub(super) async fn quorum_lost(test: &mut TestCluster, rested: bool) -> Result<(), Trouble> {
    test.load(LOAD).await?;
    let (victims, survivors) = test.majority_and_rest().await;
    if rested {
        test.settle().await?;
    }
    test.lose_disks(&victims, Wipe::Data)?;
    let known = test.known_revision(&survivors).await;
    test.writer.go_on();
    test.restored().await?;
    let loss = if rested { Loss::Nothing } else { Loss::LastRoundTrip { known: Some(known) } };
    test.check_writes(loss).await
}

pub(super) async fn all_lost(test: &mut TestCluster, disks: Disks) -> Result<(), Trouble> {
    test.load(LOAD).await?;
    let saved = test.save_on(0).await?;
    test.load(LOAD).await?; // these may be lost, unless the agents save another snapshot
    let all: Vec<usize> = (0..test.cluster.hosts.len()).collect();
    match disks {
        Disks::Wiped => test.lose_disks(&all, Wipe::Data)?,
        Disks::WithRootState => test.lose_disks(&all, Wipe::DataAndState)?,
        Disks::DeletedDirectory => {
            for host in &test.cluster.hosts {
                host.delete_data()?;
            }
            test.print("all data is deleted while etcd runs");
            test.load(LOAD).await?; // acknowledged although the data is deleted
            let inc = test.highest_inc();
            test.checks.equal(
                "nothing is restored while etcd acknowledges writes",
                &inc,
                &test.inc,
            );
            test.lose_disks(&all, Wipe::Data)?;
        }
    }
    test.restored().await?;
    test.check_writes(Loss::AfterSnapshot { saved }).await
}
