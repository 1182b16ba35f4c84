//! Deletes the data of members while clients write, and measures how long the agents take to recover.

use super::case::{Case, Variant};
use crate::Fallible;
use serde_json::Value;
use sim_drill::{cluster::Cluster, host::Wipe, timeline::Timeline, writer::Writer};
use sim_stores::link::Link;
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

/// Writes before a loss, so that a survivor has some that no snapshot has.
const WRITES: usize = 200;

/// One outage, in seconds from the failure.
pub(super) struct Outage {
    /// Until an agent reported the loss of the quorum as confirmed.
    pub(super) confirmed: f64,
    pub(super) first_write: f64,
    /// Until all members are voters that serve clients.
    pub(super) all_voters: f64,
    /// Whether the slow pace was on record at the failure.
    pub(super) was_slow: bool,
}

pub(super) async fn await_slow_pace(cluster: &Cluster) -> Fallible<()> {
    let look = async |cluster: &Cluster| {
        tokio::time::sleep(Duration::from_secs(2)).await; // another case is being measured
        is_slow(cluster).await.then_some(())
    };
    Ok(cluster.until("the agents are at the slow pace", look).await?)
}

async fn is_slow(cluster: &Cluster) -> bool {
    cluster.statuses().await.is_some_and(|all| all.iter().all(|status| status.is_slow()))
}

/// The host whose agent is saving a snapshot.
async fn saver(cluster: &Cluster) -> Option<usize> {
    let all = cluster.statuses().await?;
    let saves = |member: &Value| member["progress"]["what"] == "saves a snapshot";
    // Each agent knows only its own work without delay.
    all.iter().enumerate().position(|(at, status)| saves(&status.0["overview"]["members"][at]))
}

/// `links` to the bucket get this many Mbit/s from the failure until all members serve again.
pub(super) async fn measure(
    cluster: &Cluster,
    case: Case,
    (links, megabits): (&[Link], u64),
) -> Fallible<Outage> {
    let inc = cluster.ready().await?;
    let mut order = cluster.leader_first().await;
    let timeline = Timeline::follow(cluster.sockets(), Arc::new(drop));
    let writer = Writer::start(&cluster.urls());
    if case.variant == Variant::Saving {
        let survivor = cluster.until("a regular save begins", saver).await?;
        order.sort_by_key(|index| *index == survivor);
    }
    let enough = writer.acknowledged() + WRITES;
    let is_time = async |cluster: &Cluster| {
        let saves = saver(cluster).await.is_some();
        (writer.acknowledged() >= enough && saves == (case.variant == Variant::Saving))
            .then_some(())
    };
    cluster.until("writes go through", is_time).await?;
    let was_slow = is_slow(cluster).await;
    order.truncate(if case.variant == Variant::AllLost { 3 } else { 2 });
    links.iter().for_each(|it| it.set_megabits(megabits));
    let failed = timeline.cut();
    // All stop at once, because deleting gigabytes takes a moment.
    order.iter().try_for_each(|index| cluster.hosts[*index].pause_etcd())?;
    let stopped = Instant::now();
    order.iter().try_for_each(|index| cluster.hosts[*index].wipe(Wipe::Data))?;
    let written =
        cluster.until("etcd takes a write", async |_| writer.first_after(stopped)).await?;
    let confirmed = timeline.suspected().ok_or("no agent reported a lost quorum")?;
    cluster.until("all members serve", async |it| it.all_serve().await.then_some(())).await?;
    let all_voters = failed.elapsed().as_secs_f64();
    links.iter().for_each(|it| it.set_megabits(Link::FAST));
    writer.stop().await;
    if cluster.ready().await? != inc + 1 {
        return Err("the cluster was not restored exactly once".into());
    }
    let [confirmed, first_write] = [confirmed, written].map(|at| (at - failed).as_secs_f64());
    Ok(Outage { confirmed, first_write, all_voters, was_slow })
}
