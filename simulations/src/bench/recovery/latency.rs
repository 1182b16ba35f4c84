//! Measures etcd's write latency without agents, with them, and while one saves a snapshot.

use super::super::{Fallible, growth::run_command};
use crate::drill::{
    cluster::Cluster,
    host::Host,
    writer::{TIMEOUT, connect},
};
use std::{
    cell::Cell,
    time::{Duration, Instant},
};

/// How long each of the three lasts in a round, at least. Agents are paused for less than a gap in their reads.
const PERIOD: Duration = Duration::from_secs(4);
/// The pause between two writes.
const PAUSE: Duration = Duration::from_millis(2);

/// The 99th percentile in milliseconds: with the agents paused, with them at the fast pace, and during saves.
pub(super) async fn measure(cluster: &Cluster) -> Fallible<[f64; 3]> {
    let idle = async || {
        tokio::time::sleep(PERIOD).await;
        Ok(())
    };
    cluster.hosts.iter().try_for_each(Host::pause_agent)?;
    let without = p99_during(cluster, idle()).await?;
    cluster.hosts.iter().try_for_each(Host::continue_agent)?;
    let beside = p99_during(cluster, idle()).await?;
    let (order, began) = (cluster.leader_first().await, Instant::now());
    let follower = &cluster.hosts[order[order.len() - 1]];
    let saves = async {
        while began.elapsed() < PERIOD {
            run_command(follower, "save").await?;
        }
        Ok(())
    };
    Ok([without, beside, p99_during(cluster, saves).await?])
}

async fn p99_during(cluster: &Cluster, work: impl Future<Output = Fallible<()>>) -> Fallible<f64> {
    let mut etcd = connect(&cluster.hosts[cluster.leader_first().await[0]].client_url).await?;
    let (is_done, mut took) = (Cell::new(false), Vec::new());
    let writes = async {
        while !is_done.get() {
            let sent = Instant::now();
            // A write that times out is a slow one, not the end of the benchmark.
            if let Err(why) = etcd.put("latency", "value", None).await
                && sent.elapsed() < TIMEOUT
            {
                return Err(why.into());
            }
            took.push(sent.elapsed());
            tokio::time::sleep(PAUSE).await;
        }
        Ok(())
    };
    tokio::try_join!(writes, async { work.await.map(|()| is_done.set(true)) })?;
    took.sort_unstable();
    Ok(took.get(took.len() * 99 / 100).ok_or("nothing was written")?.as_secs_f64() * 1000.0)
}
