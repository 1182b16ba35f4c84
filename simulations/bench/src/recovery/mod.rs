//! Measures how long a cluster is down after members have lost their data.
//!
//! In: real agents and etcd with databases of several sizes. Out: a part of `docs/internals/benchmarks.md`, and its chart.
//! Each round has a new cluster. The agents recover it ([`outage`]), and then a script does the same ([`manual`]), so a
//! machine that becomes slower affects both. The cases take turns, and wait for the slow pace at the same time.

mod case;
mod chart;
mod cores;
mod latency;
pub mod link;
mod manual;
mod outage;
mod page_cache;
pub mod redundancy;
mod tables;

use super::{
    Fallible,
    figures::Spread,
    growth::run_command,
    load::{LARGE_VALUES, SMALL_VALUES, fill_with},
    page,
    ways::peak,
};
pub use case::Case;
use case::Variant;
use futures::future::try_join_all;
use page_cache::Eviction;
use sim_drill::{
    cluster::{Cluster, DrillOptions},
    host::Host,
};
use sim_pace::Pace;
use std::{path::Path, time::Duration};
use tokio::sync::Mutex;

/// With etcd's defaults the filling would end at 2 GB, and each member would keep all of it in its log and in memory.
const SETTINGS: &[(&str, &str)] =
    &[("ETCD_QUOTA_BACKEND_BYTES", "8589934592"), ("ETCD_SNAPSHOT_COUNT", "1000")];
const SURVIVOR_FIRST: &[(&str, &str)] =
    &[SETTINGS[0], SETTINGS[1], ("REQUORUM_RESTORE", "survivor-first")];
/// With short timers a regular save would run at nearly every loss, and none runs beside the script.
const QUICK_SETTINGS: &[(&str, &str)] =
    &[SETTINGS[0], SETTINGS[1], ("REQUORUM_SNAPSHOT_INTERVAL", "0s")];
/// The copies of the database in a cluster that waits: three members with their logs, and the bucket.
const RESTING_COPIES: u64 = 6;
/// The further copies during a recovery. The agents must also leave a tenth of the volume free.
const WORKING_COPIES: u64 = 8;
/// Above this size in MB there is one round, which takes a quarter of an hour.
const LARGE: u64 = 2000;

/// One round of a case. Times are in seconds.
struct Round {
    outage: outage::Outage,
    script: f64,
    /// The script, with the time in which it saves a survivor's data.
    script_with_save: f64,
    /// The highest resident memory of any agent.
    peak_mb: f64,
}

/// All rounds of a case.
struct Measured {
    case: Case,
    rounds: Vec<Round>,
}

impl Measured {
    fn spread(&self, figure: impl Fn(&Round) -> f64) -> Fallible<Spread> {
        Ok(Spread::of(self.rounds.iter().map(figure)).ok_or("no rounds")?)
    }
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
    let Some(largest) = cases.iter().map(|case| case.megabytes).max() else {
        return Ok(String::new());
    };
    check_space(cases.iter().map(|case| case.megabytes).sum(), largest)?;
    let machine = Mutex::new(());
    let measure = async |case: &Case| {
        let count = if case.megabytes > LARGE || case.waits_long() { 1 } else { rounds };
        let mut rounds = Vec::new();
        while rounds.len() < count {
            rounds.push(round(options, *case, &machine).await?);
        }
        Fallible::Ok(Measured { case: *case, rounds })
    };
    let all = try_join_all(cases.iter().map(measure)).await?;
    let part = tables::part(&all)?;
    std::fs::write(file.with_file_name(chart::FILE), chart::svg(&all)?)?;
    page::write_part(file, &part)?;
    Ok(part)
}

/// `all` and `largest`: the MB of the databases that exist at the same time.
fn check_space(all: u64, largest: u64) -> Fallible<()> {
    let disk = rustix::fs::statvfs(std::env::temp_dir())?;
    let tenth = disk.f_blocks * disk.f_frsize / 10 / 1_000_000;
    let needed = RESTING_COPIES * all + WORKING_COPIES * largest + tenth;
    let free = disk.f_bavail * disk.f_frsize / 1_000_000;
    if free < needed {
        let next = "set TMPDIR, or choose fewer or smaller cases";
        return Err(
            format!("{needed} MB are needed for temporary files, {free} are free: {next}").into()
        );
    }
    Ok(())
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
        let cluster = filled_cluster(&options, Case { megabytes, variant: Variant::Plain }).await?;
        all.push((megabytes, latency::measure(&cluster).await?));
        part = tables::latency_part(&all)?;
        page::write_part(file, &part)?;
    }
    Ok(part)
}

/// `machine` is held by the one round that may use the processors and the disk.
async fn round(options: &DrillOptions, case: Case, machine: &Mutex<()>) -> Fallible<Round> {
    let settings = match case.variant {
        Variant::Quick => QUICK_SETTINGS,
        Variant::Cold => &SETTINGS[..1],
        Variant::Plain | Variant::Saving | Variant::AllLost | Variant::Window(_) => SETTINGS,
    };
    let options = DrillOptions { pace: case.pace(), settings, ..options.clone() };
    let mut turn = machine.lock().await;
    let cluster = filled_cluster(&options, case).await?;
    await_rest(&cluster).await?;
    if !case.waits_long() {
        drop(turn);
        outage::await_slow_pace(&cluster).await?;
        turn = machine.lock().await;
    }
    let eviction = (case.variant == Variant::Cold).then(|| Eviction::start(cluster.dir().into()));
    let outage = outage::measure(&cluster, case, (&[], 0)).await?;
    let peak_mb = peak_of_agents(&cluster)?;
    let [save, script] = manual::recover(&cluster, &options.etcd_dir).await?;
    eprintln!(
        "{case}: confirmed after {:.1} s, first write after {:.1} s; the script takes {save:.1} + {script:.1} s",
        outage.confirmed, outage.first_write
    );
    drop((eviction, cluster, turn));
    Ok(Round { outage, script, script_with_save: save + script, peak_mb })
}

fn peak_of_agents(cluster: &Cluster) -> Fallible<f64> {
    let of = |host: &Host| peak(host.agent_pid().ok_or("an agent has ended")?);
    cluster.hosts.iter().try_fold(0.0, |most, host| Ok(of(host)?.max(most)))
}

/// A cluster with a database of the case's size, and a snapshot of it.
pub(super) async fn filled_cluster(options: &DrillOptions, case: Case) -> Fallible<Cluster> {
    let mut cluster = Cluster::start(options).await?;
    let inc = cluster.ready().await?;
    cluster.hosts.iter_mut().for_each(Host::kill_agent); // they would save while it is filled
    let values = if case.variant == Variant::Cold { LARGE_VALUES } else { SMALL_VALUES };
    fill_with(&cluster.hosts[0].client_url.url, case.megabytes * 1_000_000, values).await?;
    let endpoint = cluster.stores.objects.direct_url();
    for host in &mut cluster.hosts {
        host.set("AWS_ENDPOINT_URL_S3", &endpoint);
        if let Variant::Window(seconds) = case.variant {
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
