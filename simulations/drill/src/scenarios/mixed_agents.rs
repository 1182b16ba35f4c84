//! The quorum is lost while the agents are upgraded one by one: some are of a release, the others of this commit.
//!
//! Released agents found the cluster. One kind leads, and it restores first the data of a survivor with the
//! other kind, then the newest snapshot after all disks were lost. Both kinds have to follow its plans. Finally the
//! lock table is moved. Released agents follow it, or refuse to use it if they predate `move-lock`.

use crate::{
    cluster::Cluster,
    host::{Host, Wipe},
    scenarios::test_cluster::{LOAD, Loss, TestCluster},
    status::place,
    trouble::Trouble,
    verdict::read_all,
};
use std::{collections::BTreeSet, path::Path};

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
    let released = test.cluster.hosts[0].binary().to_owned();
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
    let old = if leading == LeadingAgent::Released { LEADER } else { LEADER + 1 };
    switch_witness(test, old).await?;
    if has_verb(&test.cluster.hosts[old], "move-lock").await? {
        follow_lock(test, leading, &all).await
    } else {
        move_lock(test, &released).await
    }
}

async fn has_verb(host: &Host, verb: &str) -> Result<bool, Trouble> {
    Ok(host.run(&[verb, "--help"]).await?.status.success())
}

/// `witness on` is refused beside the released agent on `old`. Once the mode is on, that agent follows it, or refuses
/// the cluster if it predates `witness`.
async fn switch_witness(test: &mut TestCluster, old: usize) -> Result<(), Trouble> {
    const ON: &str = "witness on --prefer etcd1 --shrink";
    if test.cluster.hosts.len() != 3 {
        return Ok(()); // five nodes have no witness mode
    }
    let (new, mixed) =
        (1 - old, Vec::from_iter(test.cluster.hosts.iter().map(|it| it.binary().to_owned())));
    test.check_command(new, ON, 12, "too old").await?;
    test.cluster.hosts.iter_mut().try_for_each(|host| restart_with(host, &mixed[new]))?;
    let words = Vec::from_iter(ON.split(' '));
    let is_on =
        async |it: &Cluster| it.hosts[new].run(&words).await.ok().filter(|it| it.status.success());
    test.cluster.until("witness mode is on", is_on).await?;
    test.cluster
        .hosts
        .iter_mut()
        .zip(&mixed)
        .try_for_each(|(host, binary)| restart_with(host, binary))?;
    if has_verb(&test.cluster.hosts[old], "witness").await? {
        test.healed_without_restore().await?;
    } else {
        check_refusal(test, old, "a released agent refuses a cluster in witness mode").await?;
    }
    test.check_command(new, "witness off", 0, "witness mode is off").await?;
    let all_vote = async |it: &Cluster| {
        let status = it.statuses().await?.swap_remove(new);
        it.hosts.iter().all(|host| status.fresh_vote_of(&host.name).is_some()).then_some(())
    };
    test.cluster.until("all agents vote again", all_vote).await?;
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

async fn move_lock(test: &mut TestCluster, released: &Path) -> Result<(), Trouble> {
    let is_released = |host: &Host| host.binary() == released;
    let new = test.cluster.hosts.iter().position(|host| !is_released(host)).unwrap_or_default();
    test.check_command(new, "move-lock s3", 12, "is too old to switch to a moved lock table")
        .await?;
    let binary = test.cluster.hosts[new].binary().to_owned();
    for index in 0..test.cluster.hosts.len() {
        restart_with(&mut test.cluster.hosts[index], &binary)?;
        test.cluster.healed(test.inc).await?;
    }
    test.check_command(new, "move-lock s3", 0, "the lock table is now in s3://").await?;
    restart_with(&mut test.cluster.hosts[new], released)?;
    test.print("one agent is replaced by a released one again");
    check_refusal(test, new, "a released agent refuses the moved cluster").await
}

async fn check_refusal(test: &mut TestCluster, on: usize, what: &str) -> Result<(), Trouble> {
    let host = &test.cluster.hosts[on];
    let refuses = async |_: &_| {
        let printed = String::from_utf8(host.run(&["explain"]).await.ok()?.stdout).ok()?;
        printed.lines().find(|line| line.contains("upgrade")).map(ToOwned::to_owned)
    };
    let why = test.cluster.until(what, refuses).await?;
    test.checks.note(what, true, why.trim());
    Ok(())
}

fn restart_with(host: &mut Host, binary: &Path) -> Result<(), Trouble> {
    host.kill_agent();
    host.install(binary);
    host.start_agent()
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
