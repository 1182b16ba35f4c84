//! Restores the lock table from a copy that was made before the last restore.
//!
//! Checks that the agents decide nothing by it, even if the quorum is lost, and that `requorum
//! repair-table` brings the table up to date: while a quorum serves, and after it was lost.

use super::damage::ClusterBucket;
use crate::{
    host::Wipe,
    scenarios::test_cluster::{LOAD, Loss, TestCluster},
    verdict,
};
use agent_ports::object_store::PutOutcome;
use protocol::lock::LockKind;
use sim_pace::lasting;
use sim_stores::trouble::Trouble;
use std::path::PathBuf;

const OUTDATED: &str = "REGISTRY_OUTDATED";
const LOCK: &str = "lock.json";

/// A copy of the lock table.
enum Backup {
    OfDynamoDb(PathBuf),
    OfObject(Vec<u8>),
}

impl Backup {
    async fn of(test: &TestCluster) -> Result<Self, Trouble> {
        if test.cluster.stores.lock() == LockKind::S3 {
            return Ok(Self::OfObject(ClusterBucket::of(test).await?.read(LOCK).await?.0));
        }
        let file = test.cluster.dir().join("table-copy.sqlite");
        test.cluster.stores.tables.copy_to(&file).map(|()| Self::OfDynamoDb(file))
    }

    async fn put_back(&self, test: &TestCluster) -> Result<(), Trouble> {
        let bytes = match self {
            Self::OfDynamoDb(file) => return test.cluster.stores.tables.put_back(file),
            Self::OfObject(bytes) => bytes,
        };
        let bucket = ClusterBucket::of(test).await?;
        let replace = async |_: &_| {
            let (key, (_, etag)) = (bucket.keys.under(LOCK), bucket.read(LOCK).await.ok()?);
            let put = bucket.store.put_if_match(&key, bytes.clone(), &etag).await.ok()?;
            (put != PutOutcome::Conflict).then_some(())
        };
        test.cluster.until("the copy is written", replace).await
    }
}

pub(super) async fn run(test: &mut TestCluster, repaired_first: bool) -> Result<(), Trouble> {
    test.load(LOAD).await?;
    let copy = Backup::of(test).await?;
    lose_majority(test).await?;
    test.writer.go_on();
    test.restored().await?;
    test.load(LOAD).await?;
    test.settle().await?;
    copy.put_back(test).await?;
    test.print("the lock table is replaced by the copy from before the restore");
    test.cluster
        .until("every agent reports that the table is an older copy", async |cluster| {
            let statuses = cluster.statuses().await?;
            let says = |codes: Vec<String>| codes.iter().any(|code| code == OUTDATED);
            statuses.iter().all(|status| says(status.codes())).then_some(())
        })
        .await?;
    let mut serves = true;
    for url in test.cluster.urls() {
        serves &= verdict::members(&url).await == Ok((test.cluster.hosts.len(), 0));
    }
    test.checks.note("etcd still serves", serves, String::new());
    if repaired_first {
        repair(test, 0).await?;
        test.cluster.healed(test.inc).await?;
        lose_majority(test).await?;
    } else {
        let survivors = lose_majority(test).await?;
        nothing_is_decided(test).await?;
        repair(test, survivors[0]).await?;
        run_command(test, survivors[0], &["restore", "--because", "the quorum was lost meanwhile"])
            .await?;
    }
    test.writer.go_on();
    test.restored().await?;
    test.check_writes(Loss::LastRoundTrip { known: None }).await
}

/// Returns the survivors.
async fn lose_majority(test: &mut TestCluster) -> Result<Vec<usize>, Trouble> {
    let (victims, survivors) = test.majority_and_rest().await;
    test.lose_disks(&victims, Wipe::Data)?;
    Ok(survivors)
}

/// Waits longer than the restore of a lost quorum takes to begin.
async fn nothing_is_decided(test: &mut TestCluster) -> Result<(), Trouble> {
    let timers = test.cluster.pace.timers();
    tokio::time::sleep(lasting(timers.confirm + timers.gather + timers.fence)).await;
    let statuses = test.cluster.statuses().await.unwrap_or_default();
    let phases: Vec<String> = statuses.iter().map(|status| status.phase()).collect();
    let idle = !phases.is_empty() && phases.iter().all(|phase| phase == "idle");
    test.checks.note("no attempt begins with the older table", idle, phases.join(", "));
    Ok(())
}

async fn repair(test: &mut TestCluster, from: usize) -> Result<(), Trouble> {
    for _ in 0..2 {
        test.check_command(from, "repair-table --dry-run", 0, "would be brought up to").await?;
    }
    run_command(test, from, &["repair-table"]).await
}

/// Runs an operator's command, which may have to wait for the agents' records.
async fn run_command(test: &mut TestCluster, from: usize, words: &[&str]) -> Result<(), Trouble> {
    let host = &test.cluster.hosts[from];
    let what = format!("`requorum {}` succeeds", words[0]);
    let printed = test
        .cluster
        .until(&what, async |_| {
            let output = host.run(words).await.ok()?;
            output
                .status
                .success()
                .then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
        })
        .await?;
    test.checks.note(what, true, printed);
    Ok(())
}
