//! Members without an agent of their own: one that was never started, and those of another cluster on the
//! same machines.

use crate::{
    host::{Host, Wipe},
    scenarios::test_cluster::{LOAD, Loss, TestCluster},
    status::{self, Status},
    verdict,
};
use sim_stores::trouble::Trouble;

/// A member was added and never started before the agents were installed. It counts in etcd's quorum, so
/// the loss of one disk of three destroys the quorum.
pub(super) async fn stale_member(test: &mut TestCluster) -> Result<(), Trouble> {
    test.load(LOAD).await?;
    let (id, url) = verdict::never_started(&test.cluster.hosts[0].client_url).await?;
    let output = test.cluster.hosts[0].run(&["status"]).await?;
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    let cure = format!("etcdctl member remove {id:x}");
    let named = printed.contains(&cure) && printed.contains(&url);
    test.checks.note(
        "`status` names the stale member and the command that removes it",
        named,
        printed,
    );
    let saved = test
        .cluster
        .until("a snapshot is taken", async |cluster| {
            let newest =
                |status: &Status| status.newest_snapshot().filter(|revision| *revision > 0);
            cluster.statuses().await?.iter().find_map(newest)
        })
        .await?;
    test.checks.note("snapshots are taken", true, format!("revision {saved}"));
    let (victim, survivors) = {
        let order = test.cluster.leader_first().await;
        (order[0], order[1..].to_vec())
    };
    test.lose_disks(&[victim], Wipe::Data)?;
    let known = test.known_revision(&survivors).await;
    test.cluster.voters = test.cluster.hosts.len(); // the restore leaves out the member that never started
    test.writer.go_on();
    test.restored().await?;
    test.check_writes(Loss::LastRoundTrip { known: Some(known) }).await
}

/// The agents of another cluster get this cluster's prefix. While an agent of this cluster is stopped, the
/// other agent on its machine could take the seat and report the running member as lost.
pub(super) async fn second_cluster(test: &mut TestCluster) -> Result<(), Trouble> {
    test.load(LOAD).await?;
    let before = ids(test).await?;
    let mut second = test.cluster.second()?;
    for host in &mut second {
        host.start_agent()?;
    }
    test.print("another cluster's agents start on the same machines, with the same prefix");
    for index in 0..second.len() {
        let name = test.cluster.hosts[index].name.clone();
        test.cluster.hosts[index].kill_agent();
        votes(test, &name, "no longer counts as healthy", |vote| vote != Some("healthy")).await?;
        test.cluster.hosts[index].start_agent()?;
        votes(test, &name, "votes healthy again", |vote| vote == Some("healthy")).await?;
    }
    for host in &second {
        let refuses = refuses(host).await;
        let what = format!(
            "the other cluster's agent on {} does nothing, and reports both clusters",
            host.name
        );
        test.checks.note(what, refuses.is_ok(), refuses.unwrap_or_else(|why| why));
    }
    test.healed_without_restore().await?;
    let after = ids(test).await?;
    test.checks.equal("no running member was replaced", &after, &before);
    test.check_writes(Loss::Nothing).await
}

/// The ids of all members, in the order of their machines.
async fn ids(test: &TestCluster) -> Result<Vec<u64>, Trouble> {
    let mut ids = Vec::new();
    for host in &test.cluster.hosts {
        ids.push(verdict::own_view(&host.client_url).await?.2);
    }
    Ok(ids)
}

/// Waits until all other agents report such a vote of this member. `None`: its vote is not fresh.
async fn votes(
    test: &TestCluster,
    name: &str,
    what: &str,
    holds: impl Fn(Option<&str>) -> bool,
) -> Result<(), Trouble> {
    let matches = |status: &Status| holds(status.fresh_vote_of(name).as_deref());
    test.cluster
        .until(&format!("{name} {what}"), async |cluster| {
            let others = cluster.hosts.iter().filter(|host| host.name != name);
            let statuses = status::ask_all(others.map(Host::socket)).await?;
            statuses.iter().all(matches).then_some(())
        })
        .await
}

/// What an agent that belongs to another cluster reports.
async fn refuses(host: &Host) -> Result<String, String> {
    let status = status::ask(&host.socket()).await.map_err(|trouble| trouble.to_string())?;
    let printed = status.waiting();
    let both =
        printed.contains(&host.peer_url) && printed.contains("ETCDADM_CLUSTER_SNAPSHOTS_S3_URI");
    if status.codes().iter().any(|code| code == "FOREIGN") && both {
        Ok(printed)
    } else {
        Err(printed)
    }
}
