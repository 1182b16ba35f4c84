//! Moves the lock table from DynamoDB to the bucket and back, under load.
//!
//! Checks that each move waits for all agents, and that the cluster is restored with the new table alone.

use crate::{
    host::Wipe,
    scenarios::test_cluster::{LOAD, Loss, TestCluster},
};
use sim_stores::trouble::Trouble;

pub(super) async fn run(test: &mut TestCluster) -> Result<(), Trouble> {
    test.load(LOAD).await?;
    test.cluster.hosts[0].set("REQUORUM_LOCK_NOT_ATOMIC", "allow");
    test.check_command(0, "move-lock s3", 12, "the bucket is not tested").await?;
    test.cluster.hosts[0].unset("REQUORUM_LOCK_NOT_ATOMIC");
    test.cluster.hosts[1].pause_agent()?;
    test.check_command(0, "move-lock s3", 12, "the agent of etcd2 does not answer").await?;
    test.cluster.hosts[1].continue_agent()?;
    test.cluster.healed(test.inc).await?;
    test.check_command(0, "move-lock s3 --dry-run", 0, "would be moved to s3://").await?;
    test.check_command(0, "move-lock s3", 0, "the lock table is now in s3://").await?;
    test.check_command(1, "move-lock s3", 0, "already").await?;
    test.check_command(1, "create-table --lock s3", 0, "no table is needed").await?;
    test.check_command(2, "doctor --lock dynamodb", 22, "requorum move-lock dynamodb").await?;

    test.cluster.stores.tables.cut(true);
    test.print("DynamoDB can't be reached");
    let (victims, survivors) = test.majority_and_rest().await;
    test.lose_disks(&victims, Wipe::Data)?;
    let known = test.known_revision(&survivors).await;
    test.restored().await?;
    test.check_writes(Loss::LastRoundTrip { known: Some(known) }).await?;

    test.cluster.stores.tables.cut(false);
    test.writer.go_on();
    test.load(LOAD).await?;
    test.check_command(2, "move-lock dynamodb", 0, "is now in DynamoDB table").await?;
    let saved = test.save_on(0).await?;
    let all: Vec<usize> = (0..test.cluster.hosts.len()).collect();
    test.lose_disks(&all, Wipe::DataAndState)?;
    test.restored().await?;
    test.check_writes(Loss::AfterSnapshot { saved }).await
}
