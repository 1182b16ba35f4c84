//! Counts the requests of three agents at the slow pace, and prices them.
//!
//! In: real agents and etcd with the timers of production, and the drills' stores, which count calls. Out: a part of
//! `docs/internals/benchmarks.md`. All clusters run side by side.

use super::{Fallible, growth::COLUMNS, load::fill, page};
use agent_ports::requests::Requests;
use agent_runtime::report::cost::{PRICES, usd_per_month};
use futures::future::try_join_all;
use protocol::lock::LockKind;
use sim_drill::{
    cluster::{Cluster, DrillOptions},
    host::Host,
    status::Status,
};
use sim_pace::Pace;
use sim_stores::stores::Client;
use std::{
    path::Path,
    time::{Duration, Instant},
};

const FAST: &[(&str, &str)] = &[("REQUORUM_PACE", "fast")];
/// Bytes of a large value. One a second changes nearly as much in a minute as fits into one request.
const LARGE: usize = 120_000;

/// What clients write each second.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Writes {
    None,
    Small,
    Large,
}

impl Writes {
    /// The size of the database in MB.
    const fn megabytes(self) -> u64 {
        match self {
            Self::None | Self::Small => 5,
            Self::Large => 100,
        }
    }

    const fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Small => "1 a second",
            Self::Large => "7 MB a minute",
        }
    }

    async fn make_one(self, etcd: &mut etcd_client::Client) -> Fallible<()> {
        match self {
            Self::None => {}
            Self::Small => _ = etcd.put("key", "value", None).await?,
            Self::Large => {
                let value: Vec<u8> =
                    std::iter::repeat_with(|| fastrand::u8(..)).take(LARGE).collect();
                let put = etcd.put("key", value, None).await?;
                let revision = put.header().ok_or("an answer has no header")?.revision();
                if revision % 120 == 0 {
                    etcd.compact(revision - 60, None).await?; // so that the database keeps its size
                }
            }
        }
        Ok(())
    }
}

/// One cluster.
#[derive(Clone, Copy)]
struct Case {
    lock: LockKind,
    writes: Writes,
    is_slow: bool,
}

/// Measures for so many minutes, and writes the page.
///
/// # Errors
/// If any step failed, because then a figure could be wrong.
pub async fn run(options: &DrillOptions, minutes: u32, file: &Path) -> Fallible<String> {
    let options = DrillOptions { pace: Pace::Production, ..options.clone() };
    let mut clusters = Vec::new();
    for lock in [LockKind::DynamoDb, LockKind::S3] {
        for (writes, is_slow) in [
            (Writes::None, true),
            (Writes::Small, true),
            (Writes::Large, true),
            (Writes::Small, false),
        ] {
            let settings = if is_slow { &[] } else { FAST };
            let cluster =
                Cluster::start(&DrillOptions { lock, settings, ..options.clone() }).await?;
            cluster.ready().await?;
            fill(&cluster.hosts[0].client_url.url, writes.megabytes() * 1_000_000).await?;
            clusters.push((Case { lock, writes, is_slow }, cluster));
        }
    }
    eprintln!("waiting for the slow pace, then counting for {minutes} minutes");
    let rows = try_join_all(clusters.iter().map(|(case, cluster)| row(*case, cluster, minutes)));
    let (rows, unfounded) = tokio::try_join!(rows, lines_before_founding(&options, minutes))?;
    let part = format!(
        "{}\n\n`make bench-cost` measures this and writes this part, on {}.\n\n\
         Requests of three agents in an hour, with the default settings. The drills' stores counted them for {minutes} \
         minutes, all clusters side by side. If there are writes, a snapshot is saved every minute. \
         [The AWS reference](../reference/aws.md#cost) has the prices, and says what a larger database adds. Log lines are those of one agent \
         in an hour. An agent whose cluster is not founded yet logged {unfounded} lines in all, those of its start \
         included.\n\n\
         | lock | MB | writes | pace | S3 reads | S3 writes | S3 listings | DynamoDB reads | DynamoDB writes | log lines | USD a month |\n\
         |---|--:|---|---|--:|--:|--:|--:|--:|--:|--:|\n{}",
        page::COST,
        page::machine()?,
        rows.concat(),
    );
    page::write_part(file, &part)?;
    Ok(part)
}

/// Measures two agents at rest without and with witness mode. Returns rows with the columns of the page.
///
/// # Errors
/// If any step failed.
pub async fn compare_witness(options: &DrillOptions, minutes: u32) -> Fallible<String> {
    let measure = async |(lock, witness): (LockKind, bool)| {
        let options = DrillOptions { pace: Pace::Production, members: 2, lock, ..options.clone() };
        let cluster = Cluster::start(&options).await?;
        cluster.ready().await?;
        fill(&cluster.hosts[0].client_url.url, Writes::None.megabytes() * 1_000_000).await?;
        if witness {
            let words = ["witness", "on", "--prefer", "etcd1"];
            let is_on = async |it: &Cluster| {
                it.hosts[0].run(&words).await.ok().filter(|it| it.status.success())
            };
            cluster.until("all agents have voted, and witness mode is on", is_on).await?;
            cluster.until_any_site_may_fail().await?;
        }
        let row =
            row(Case { lock, writes: Writes::None, is_slow: true }, &cluster, minutes).await?;
        Fallible::Ok(format!("| witness {} {row}", if witness { "on" } else { "off" }))
    };
    let cases =
        [LockKind::DynamoDb, LockKind::S3].into_iter().flat_map(|it| [(it, false), (it, true)]);
    Ok(try_join_all(cases.map(measure)).await?.concat())
}

/// The lines that an agent logs from its start on, while it waits for a cluster to be founded.
async fn lines_before_founding(options: &DrillOptions, minutes: u32) -> Fallible<usize> {
    const URI: &str = "ETCDADM_CLUSTER_SNAPSHOTS_S3_URI";
    let mut cluster = Cluster::start(options).await?;
    cluster.ready().await?;
    cluster.hosts.iter_mut().try_for_each(Host::vanish)?;
    let host = &mut cluster.hosts[0];
    let (before, elsewhere) = (host.log().lines().count(), format!("{}/other", host.env()[URI]));
    host.fresh_machine()?;
    host.set(URI, &elsewhere);
    host.start_agent()?;
    tokio::time::sleep(minutes * Duration::from_secs(60)).await;
    let log = host.log();
    let lines: Vec<&str> = log.lines().skip(before).collect();
    if host.agent_ended().is_some() || !lines.iter().any(|line| line.contains("NOT_FOUNDED")) {
        return Err(format!("the agent did not wait for a cluster: {}", host.log_tail()).into());
    }
    Ok(lines.len())
}

async fn row(case: Case, cluster: &Cluster, minutes: u32) -> Fallible<String> {
    let mut etcd = etcd_client::Client::connect([&cluster.hosts[0].client_url.url], None).await?;
    let mut failed = 0;
    let mut second = async || {
        if let Err(why) = case.writes.make_one(&mut etcd).await {
            failed += 1; // one a minute may, on a busy machine: that hardly changes the count
            if failed > minutes {
                return Err(why);
            }
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
        Fallible::Ok(())
    };
    let began = Instant::now();
    let is_slow =
        async || cluster.statuses().await.is_some_and(|all| all.iter().all(Status::is_slow));
    while case.is_slow && !is_slow().await {
        second().await?;
        if began.elapsed() > cluster.pace.patience() {
            return Err("the agents do not go to the slow pace".into());
        }
    }
    let (before, began) = (counted(cluster), Instant::now());
    let mut pace = if case.is_slow { "slow" } else { "fast" };
    while began.elapsed() < minutes * Duration::from_secs(60) {
        second().await?;
        if case.is_slow && began.elapsed().as_secs() % 60 < 2 && !is_slow().await {
            pace = "slow, but woken";
        }
    }
    let hours = began.elapsed().as_secs_f64() / 3600.0;
    let per_hour = counted(cluster)
        .into_iter()
        .zip(before)
        .map(|(now, then)| ((now - then) as f64 / hours).round() as u64);
    let per_hour: Vec<u64> = per_hour.collect();
    let requests: Requests = PRICES.iter().map(|(kind, _)| *kind).zip(per_hour.clone()).collect();
    let usd = usd_per_month(&requests);
    Ok(format!(
        "| {} | {} | {} | {} |{} {usd:.2} |\n",
        case.lock.name(),
        case.writes.megabytes(),
        case.writes.name(),
        pace,
        per_hour.iter().map(|count| format!(" {count} |")).collect::<String>(),
    ))
}

/// The requests of each kind so far, and the log lines of an average agent.
pub(super) fn counted(cluster: &Cluster) -> Vec<u64> {
    let calls = cluster.stores.calls(Client::Node);
    let sum = |actions: &[&str]| actions.iter().filter_map(|action| calls.get(*action)).sum();
    let lines: usize = cluster.hosts.iter().map(|host| host.log().lines().count()).sum();
    COLUMNS.map(sum).into_iter().chain([(lines / cluster.hosts.len()) as u64]).collect()
}
