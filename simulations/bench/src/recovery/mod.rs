//! Measures how long a restore takes once the loss of the quorum is confirmed.
//!
//! In: real agents and etcd with databases of several sizes. Out: a part of `docs/internals/benchmarks.md`, and its chart. In each
//! round the agents recover from two losses, and a script recovers from one ([`manual`]). So a machine that becomes
//! slower affects all of them.

mod chart;
mod cores;
mod latency;
mod manual;
mod tables;

use super::{Fallible, figures::Spread, growth::run_command, load::fill, page, ways::peak};
use agent::ports::object_store::ObjectStore as _;
use sim_drill::{
    cluster::{Cluster, DrillOptions},
    host::{Host, Wipe},
    stores::PREFIX,
    timeline::Timeline,
    writer::Writer,
};
use sim_pace::Pace;
use std::{
    path::Path,
    str::FromStr,
    sync::Arc,
    time::{Duration, Instant},
};

/// Writes before a loss, so that a survivor has some that no snapshot has.
const WRITES: usize = 200;

/// With etcd's defaults the filling would end at 2 GB, and each member would keep all of it in memory.
const SETTINGS: &[(&str, &str)] =
    &[("ETCD_QUOTA_BACKEND_BYTES", "8589934592"), ("ETCD_SNAPSHOT_COUNT", "1000")];
/// With short timers a regular save would run at nearly every loss, and none runs beside the script.
const QUICK_SETTINGS: &[(&str, &str)] =
    &[SETTINGS[0], SETTINGS[1], ("REQUORUM_SNAPSHOT_INTERVAL", "0s")];
/// Three members, the script's three with their downloads, an old member and the bucket each have the database.
const COPIES: u64 = 14;
/// There are fewer while the agents prepare, but they must leave a tenth of the volume free.
const PREPARED_COPIES: u64 = 12;
/// Above this size in MB there is one round, which takes a quarter of an hour.
const LARGE: u64 = 2000;

/// A size of the database, and the agents' timers: `1000`, `1000:quick` or `1000:180`.
#[derive(Clone, Copy, Debug)]
pub struct Case {
    megabytes: u64,
    pace: Pace,
    /// Seconds for which a loss is confirmed, if not those of the pace.
    window: Option<u64>,
}

impl FromStr for Case {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let number = |text: &str| {
            text.parse().map_err(|_| "write a size in MB, as in 1000, 1000:quick or 1000:180")
        };
        let (size, pace, window) = match text.split_once(':') {
            None => (text, Pace::Production, None),
            Some((size, "quick")) => (size, Pace::Quick, None),
            Some((size, seconds)) => (size, Pace::Production, Some(number(seconds)?)),
        };
        Ok(Self { megabytes: number(size)?, pace, window })
    }
}

impl std::fmt::Display for Case {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let timers = if self.pace == Pace::Quick { ", short timers" } else { "" };
        write!(f, "{} MB{timers}", self.megabytes)?;
        self.window.map_or(Ok(()), |seconds| write!(f, ", window of {seconds} s"))
    }
}

/// The seconds until the first acknowledged write, over all rounds of a case.
struct Measured {
    case: Case,
    all_lost: Spread,
    two_lost: Spread,
    manual: Spread,
    /// The script, after it has saved a survivor's data.
    manual_with_save: Spread,
    etcd_start: Spread,

    /// The highest resident memory of any agent.
    peak_mb: f64,
}

/// Measures, and writes the page and the chart beside it.
///
/// # Errors
/// If any step failed, because then a figure could be wrong.
pub async fn run(
    options: &DrillOptions,
    cases: &[Case],
    rounds: usize,
    file: &Path,
) -> Fallible<String> {
    let disk = rustix::fs::statvfs(std::env::temp_dir())?;
    let largest = cases.iter().map(|case| case.megabytes).max().unwrap_or(0);
    let tenth = disk.f_blocks * disk.f_frsize / 10 / 1_000_000;
    let needed = (COPIES * largest).max(PREPARED_COPIES * largest + tenth);
    let free = disk.f_bavail * disk.f_frsize / 1_000_000;
    if free < needed {
        let next = "set TMPDIR, or choose smaller --cases";
        return Err(
            format!("{needed} MB are needed for temporary files, {free} are free: {next}").into()
        );
    }
    let (mut all, mut part) = (Vec::new(), String::new());
    for case in cases {
        let settings = if case.pace == Pace::Quick { QUICK_SETTINGS } else { SETTINGS };
        let options = DrillOptions { pace: case.pace, settings, ..options.clone() };
        all.push(measure(&options, *case, rounds).await?);
        // after each case, because a later one may fail
        part = tables::part(&all)?;
        std::fs::write(file.with_file_name(chart::FILE), chart::svg(&all))?;
        page::write_part(file, &part)?;
    }
    Ok(part)
}

/// Measures etcd's write latency with databases of these sizes in MB, and writes its part of the page.
///
/// # Errors
/// As [`run`].
pub async fn run_latency(options: &DrillOptions, sizes: &[u64], file: &Path) -> Fallible<String> {
    let options = DrillOptions {
        pace: Pace::Production,
        bucket_in_memory: true,
        settings: latency::SETTINGS,
        ..options.clone()
    };
    let (mut all, mut part) = (Vec::new(), String::new());
    for &megabytes in sizes {
        let cluster =
            filled_cluster(&options, Case { megabytes, pace: options.pace, window: None }).await?;
        all.push((megabytes, latency::measure(&cluster).await?));
        part = tables::latency_part(&all)?;
        page::write_part(file, &part)?;
    }
    Ok(part)
}

async fn measure(options: &DrillOptions, case: Case, rounds: usize) -> Fallible<Measured> {
    let cluster = filled_cluster(options, case).await?;
    let timeline = Timeline::follow(cluster.sockets(), Arc::new(drop));

    let mut writer = Writer::start(&cluster.urls());
    let mut seconds = Vec::new();
    let rounds = if case.megabytes > LARGE { 1 } else { rounds };
    for round in 1..=rounds {
        let all_lost = recover(&cluster, &timeline, &mut writer, 3).await?;
        let two_lost = recover(&cluster, &timeline, &mut writer, 2).await?;
        let [save, manual, etcd_start] = manual::recover(&cluster, &options.etcd_dir).await?;
        let took = [all_lost, two_lost, manual, save + manual, etcd_start];
        eprintln!("{case}, round {round} of {rounds}: {took:.1?} s");
        seconds.push(took);
    }
    let mut peak_mb: f64 = 0.0;
    for host in &cluster.hosts {
        peak_mb = peak_mb.max(peak(host.agent_pid().ok_or("an agent has ended")?)?);
    }
    let spread = |at: usize| Spread::of(seconds.iter().map(|took| took[at])).ok_or("no rounds");
    Ok(Measured {
        case,
        all_lost: spread(0)?,
        two_lost: spread(1)?,
        manual: spread(2)?,
        manual_with_save: spread(3)?,
        etcd_start: spread(4)?,
        peak_mb,
    })
}

/// A cluster with a database of the case's size, and a snapshot of it.
pub(super) async fn filled_cluster(options: &DrillOptions, case: Case) -> Fallible<Cluster> {
    let mut cluster = Cluster::start(options).await?;
    let inc = cluster.ready().await?;
    cluster.hosts.iter_mut().for_each(Host::kill_agent); // they would save while it is filled
    fill(&cluster.hosts[0].client_url.url, case.megabytes * 1_000_000).await?;
    let endpoint = cluster.stores.objects.direct_url();
    for host in &mut cluster.hosts {
        host.set("AWS_ENDPOINT_URL_S3", &endpoint);
        if let Some(seconds) = case.window {
            host.set("ETCDADM_CLUSTER_FAILURE_PERIOD_LIMIT", &seconds.to_string());
        }
        host.start_agent()?;
    }
    cluster.healed(inc).await?;
    let save = async |cluster: &Cluster| match run_command(&cluster.hosts[0], "save").await {
        // the agent has not claimed its seat again yet
        Err(why) if why.to_string().contains("SEAT_TAKEN") => None,
        ended => Some(ended),
    };
    cluster.until("the agent saves", save).await??;
    Ok(cluster)
}

/// Deletes the data of so many members. Returns the seconds from the confirmed loss to the first write.
async fn recover(
    cluster: &Cluster,
    timeline: &Timeline,
    writer: &mut Writer,
    lost: usize,
) -> Fallible<f64> {
    let (inc, enough) = (cluster.ready().await?, writer.acknowledged() + WRITES);
    writer.rest().await?;
    await_rest(cluster).await?;
    writer.go_on();
    cluster
        .until("writes go through", async |_| (writer.acknowledged() >= enough).then_some(()))
        .await?;
    let order = cluster.leader_first().await;
    timeline.cut();
    order.into_iter().take(lost).try_for_each(|index| cluster.hosts[index].wipe(Wipe::Data))?;
    let wiped = Instant::now();
    let written = cluster.until("etcd takes a write", async |_| writer.first_after(wiped)).await?;
    let confirmed = timeline.suspected().ok_or("no agent reported a lost quorum")?;
    writer.rest().await?;
    if cluster.ready().await? != inc + 1 {
        return Err("the cluster was not restored exactly once".into());
    }
    make_room(cluster, inc).await?;
    Ok((written - confirmed).as_secs_f64())
}

/// Waits until nothing is left of earlier work. A restored etcd compacts its database in the background, for longer
/// than it took to start, and a member can't be copied meanwhile.
async fn await_rest(cluster: &Cluster) -> Fallible<()> {
    let rests = |host: &Host| {
        let written =
            std::fs::metadata(host.data_dir().join("member/snap/db")).and_then(|it| it.modified());
        written.is_ok_and(|at| at.elapsed().is_ok_and(|ago| ago > Duration::from_secs(1)))
    };
    cluster
        .until("etcd writes nothing", async |cluster| cluster.hosts.iter().all(rests).then_some(()))
        .await?;
    Ok(tokio::task::spawn_blocking(rustix::fs::sync).await?)
}

/// Deletes the snapshots of an incarnation that has ended, because each recovery adds the database's size.
async fn make_room(cluster: &Cluster, inc: u64) -> Fallible<()> {
    let (store, folder) = (cluster.stores.bucket().await?, format!("/inc/{inc}/data/"));
    for key in store.list(PREFIX).await?.iter().filter(|key| key.contains(&folder)) {
        store.delete(key).await?;
    }
    Ok(())
}
