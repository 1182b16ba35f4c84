//! The agents go to the slow pace, and something fails there.

use crate::{
    cluster::Cluster,
    host::Wipe,
    scenarios::test_cluster::{LOAD, Loss, TestCluster},
    status::Status,
};
use sim_stores::{stores::Client, trouble::Trouble};

pub(super) const fn shows(attests: bool) -> &'static str {
    if attests {
        "a machine dies at the slow pace; one `attest` is enough"
    } else {
        "the agents go to the slow pace and save on; then the quorum is lost"
    }
}

async fn go_slow(test: &TestCluster) -> Result<(), Trouble> {
    test.print("all is well until the agents go to the slow pace");
    let is_slow = async |cluster: &Cluster| {
        cluster.statuses().await?.iter().all(Status::is_slow).then_some(())
    };
    test.cluster.until("the agents are at the slow pace", is_slow).await
}

pub(super) async fn attest(test: &mut TestCluster) -> Result<(), Trouble> {
    go_slow(test).await?;
    test.print("one machine dies, which the others can't see yet");
    test.cluster.hosts[2].power_off()?;
    let command = format!("attest {} --because drill", test.cluster.hosts[2].name);
    test.check_command(0, &command, 0, "may never run this incarnation again").await
}

pub(super) async fn quorum_lost(test: &mut TestCluster) -> Result<(), Trouble> {
    go_slow(test).await?;
    let listings =
        |test: &TestCluster| test.cluster.stores.calls(Client::Node).get("s3:ListBucket").copied();
    let (listed, saved) = (listings(test), newest_snapshot(&test.cluster).await);
    let is_saved = async |cluster: &Cluster| (newest_snapshot(cluster).await > saved).then_some(());
    test.cluster.until("another snapshot is saved", is_saved).await?;
    test.checks.equal("a save lists nothing", &listings(test), &listed);
    check_all_fresh(test).await?;
    test.check_command(0, "status", 0, "slow, because the cluster is healthy").await?;
    check_without_an_agent(test).await?;

    test.load(LOAD).await?;
    let (victims, survivors) = test.majority_and_rest().await;
    test.lose_disks(&victims, Wipe::Data)?;
    let known = test.known_revision(&survivors).await;
    test.restored().await?;
    test.check_writes(Loss::LastRoundTrip { known: Some(known) }).await
}

async fn newest_snapshot(cluster: &Cluster) -> Option<u64> {
    cluster.statuses().await?.iter().filter_map(Status::newest_snapshot).max()
}

async fn check_all_fresh(test: &mut TestCluster) -> Result<(), Trouble> {
    let statuses = test.cluster.until("all agents answer", Cluster::statuses).await?;
    let hosts = &test.cluster.hosts;
    let votes = statuses
        .iter()
        .flat_map(|status| hosts.iter().map(|host| status.fresh_vote_of(&host.name)));
    let healthy = votes.filter(|vote| vote.as_deref() == Some("healthy")).count();
    test.checks.equal(
        "each agent shows each member as fresh and healthy",
        &healthy,
        &hosts.len().pow(2),
    );
    Ok(())
}

/// With another state directory the command finds no agent, and reads the stores itself.
async fn check_without_an_agent(test: &mut TestCluster) -> Result<(), Trouble> {
    let dir = test.cluster.dir().join("no-agent").display().to_string();
    let env = [("REQUORUM_STATE_DIR".to_owned(), dir)].into();
    let output = test.cluster.hosts[0].run_with(&env, &["status"]).await?;
    let printed = String::from_utf8_lossy(&output.stdout);
    let first = printed.lines().next().unwrap_or_default();
    test.checks.note("`status` without an agent agrees", first.starts_with("HEALTHY"), first);
    Ok(())
}
