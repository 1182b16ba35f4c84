//! Failures that must not lead to a restore: one member is lost, all etcds are killed, or a minority is
//! lost while another machine reboots.

use super::Part;
use crate::{
    host::Wipe,
    scenarios::test_cluster::{LOAD, Loss, TestCluster},
    status, verdict,
};
use sim_pace::lasting;
use sim_stores::trouble::Trouble;

pub(super) async fn one_member_lost(test: &mut TestCluster, part: Part) -> Result<(), Trouble> {
    test.load(LOAD).await?;
    let victim = test.cluster.leader_first().await[0];
    let url = test.cluster.hosts[victim].client_url.clone();
    let (_, _, before) = verdict::own_view(&url).await?;
    let lost = match part {
        Part::Everything => Wipe::Data,
        Part::Log => Wipe::Log,
        Part::DataBesideLog => Wipe::DataBesideLog,
    };
    test.lose_disks(&[victim], lost)?;
    test.load(LOAD).await?; // the others still have a quorum
    test.cluster
        .until("a new member serves in place of the lost one", async |cluster| {
            let (_, _, now) = verdict::own_view(&url).await.ok()?;
            (now != before && cluster.serves(victim).await).then_some(())
        })
        .await?;
    test.healed_without_restore().await?;
    test.checks.note("the lost member was replaced", true, "the member id is new");
    test.check_writes(Loss::Nothing).await
}

pub(super) async fn all_killed(test: &mut TestCluster) -> Result<(), Trouble> {
    test.load(LOAD).await?;
    for host in &test.cluster.hosts {
        host.kill_etcd()?;
    }
    test.cut();
    test.print("all etcds are killed; their disks are intact");
    test.load(1).await?;
    test.healed_without_restore().await?;
    test.check_writes(Loss::Nothing).await
}

/// All machines lose power while neither store can be reached. etcd needs neither to start.
pub(super) async fn stores_silent(test: &mut TestCluster) -> Result<(), Trouble> {
    test.load(LOAD).await?;
    test.cluster.stores.cut_bucket(true);
    test.cluster.stores.tables.cut(true);
    for host in &mut test.cluster.hosts {
        host.power_off()?;
    }
    test.cut();
    test.print("S3 and DynamoDB can't be reached, and all machines lose power");
    for host in &mut test.cluster.hosts {
        host.start_agent()?;
    }
    test.load(LOAD).await?;
    test.checks.note("writes are acknowledged while neither store can be reached", true, "done");
    test.cluster.stores.cut_bucket(false);
    test.cluster.stores.tables.cut(false);
    test.print("both stores can be reached again");
    test.healed_without_restore().await?;
    test.check_writes(Loss::Nothing).await
}

pub(super) async fn reboot(test: &mut TestCluster) -> Result<(), Trouble> {
    test.load(LOAD).await?;
    let (mut away, _) = test.majority_and_rest().await;
    // One machine of the majority only reboots. The others lose their disks.
    let rebooting = away.pop().ok_or_else(|| Trouble("a majority has no members".into()))?;
    test.cluster.hosts[rebooting].power_off()?;
    let name = test.cluster.hosts[rebooting].name.clone();
    test.print(format!("{name} reboots"));
    test.lose_disks(&away, Wipe::Data)?;
    let fencing = status::place("fencing");
    test.cluster
        .until("an attempt begins", async |_| {
            (test.timeline.latest()?.progress().place == fencing).then_some(())
        })
        .await?;
    // Only time can show this: the leader must not commit within these windows.
    let timers = test.cluster.pace.timers();
    tokio::time::sleep(lasting(timers.gather + timers.poll.times(4))).await;
    let inc = test.highest_inc();
    test.checks.equal("the agents wait for the machine that reboots", &inc, &test.inc);
    test.cluster.hosts[rebooting].start_agent()?;
    test.print(format!("{name} has rebooted"));
    test.healed_without_restore().await?;
    test.check_writes(Loss::Nothing).await
}
