//! The quorum is lost while the agents are upgraded one by one: some are of the last release, the others of this commit.
//!
//! Released agents found the cluster. One kind leads, and it restores first the data of a survivor with the
//! other kind, then the newest snapshot after all disks were lost. Both kinds have to follow its plans. Finally the
//! lock table is moved.

use crate::{
    cluster::Cluster,
    host::Wipe,
    scenarios::test_cluster::{LOAD, Loss, TestCluster},
    status::place,
    verdict::read_all,
};
use sim_stores::trouble::Trouble;
use std::collections::BTreeSet;

/// The machine whose agent shall lead. All others have the other kind of agent.
const LEADER: usize = 0;

/// The kind of agent that leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeadingAgent {
    /// That of a release.
    Released,
    /// That of this commit.
    New,
}

impl LeadingAgent {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Released => "released",
            Self::New => "new",
        }
    }

    pub(super) const fn shows(self) -> &'static str {
        match self {
            Self::Released => {
                "a majority loses its disks, then all do; a released agent leads new ones"
            }
            Self::New => "a majority loses its disks, then all do; a new agent leads released ones",
        }
    }
}

pub(super) async fn run(test: &mut TestCluster, leading: LeadingAgent) -> Result<(), Trouble> {
    test.load(LOAD).await?;
    mix(test, leading).await?;
    test.load(LOAD).await?;
    // With writes under way a released leader may ask an operator about a survivor's last entries.
    test.settle().await?;
    let all: Vec<usize> = (0..test.cluster.hosts.len()).collect();
    test.lose_disks(&all[..test.majority()], Wipe::Data)?;
    test.restored().await?;
    check_leader(test, leading);
    test.check_writes(Loss::Nothing).await?;

    let saved = test.save_on(LEADER + 1).await?;
    test.writer.go_on();
    test.load(LOAD).await?;
    test.lose_disks(&all, Wipe::Data)?;
    test.restored().await?;
    check_leader(test, leading);
    test.check_writes(Loss::AfterSnapshot { saved }).await?;
    let new = if leading == LeadingAgent::New { LEADER } else { LEADER + 1 };
    switch_witness(test, new).await?;
    follow_lock(test, leading, &all).await
}

/// Both kinds of agent follow witness mode, and its end.
async fn switch_witness(test: &mut TestCluster, on: usize) -> Result<(), Trouble> {
    if test.cluster.hosts.len() != 3 {
        return Ok(()); // five nodes have no witness mode
    }
    let words = ["witness", "on", "--prefer", "etcd1", "--shrink"];
    let is_on =
        async |it: &Cluster| it.hosts[on].run(&words).await.ok().filter(|it| it.status.success());
    test.cluster.until("witness mode is on", is_on).await?;
    test.healed_without_restore().await?;
    test.check_command(on, "witness off", 0, "witness mode is off").await?;
    test.healed_without_restore().await
}

/// Both kinds of agent follow the lock table to the bucket, and restore the cluster with it.
async fn follow_lock(
    test: &mut TestCluster,
    leading: LeadingAgent,
    all: &[usize],
) -> Result<(), Trouble> {
    test.check_command(LEADER, "move-lock s3", 0, "the lock table is now in s3://").await?;
    test.cluster.healed(test.inc).await?;
    let before = read_all(&test.cluster.urls()).await?.keys;
    test.lose_disks(&all[..test.majority()], Wipe::Data)?;
    test.restored().await?;
    check_leader(test, leading);
    let after = read_all(&test.cluster.urls()).await?.keys;
    let lost = before.iter().filter(|(key, value)| after.get(*key) != Some(value)).count();
    test.checks.equal("no write is lost with the lock table in the bucket", &lost, &0);
    Ok(())
}

/// Upgrades some agents while etcd runs.
async fn mix(test: &mut TestCluster, leading: LeadingAgent) -> Result<(), Trouble> {
    let new = test.other_binary.clone();
    let new = new.ok_or_else(|| Trouble("the drill has no released agent".into()))?;
    // The agent that first counts the quorum as lost takes the lease, so the others get a longer limit.
    let later = (test.cluster.pace.timers().confirm.0 / 1000 + 30).to_string();
    for index in 0..test.cluster.hosts.len() {
        let host = &mut test.cluster.hosts[index];
        host.kill_agent();
        if (index == LEADER) == (leading == LeadingAgent::New) {
            host.install(&new);
        }
        if index != LEADER {
            host.set("ETCDADM_CLUSTER_FAILURE_PERIOD_LIMIT", &later);
        }
        host.start_agent()?;
        test.cluster.healed(test.inc).await?;
    }
    Ok(())
}

/// Checks who led the last restore from its commit on, until clients were let in.
fn check_leader(test: &mut TestCluster, leading: LeadingAgent) {
    let changes = test.timeline.changes().into_iter();
    let leaders: BTreeSet<String> = changes
        .filter(|change| change.progress.inc == test.inc && change.progress.place < place("open"))
        .filter_map(|change| Some(change.leader?.name))
        .collect();
    let wanted = BTreeSet::from([test.cluster.hosts[LEADER].name.clone()]);
    test.checks.equal(&format!("the {} agent led the restore", leading.name()), &leaders, &wanted);
}
