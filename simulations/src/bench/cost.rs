//! Counts the requests of three agents at the slow pace, and prices them.
//!
//! In: real agents and etcd with the timers of production, and the drills' stores, which count calls. Out: a part of
//! `docs/benchmarks.md`. All clusters run side by side.

use super::{Fallible, growth::COLUMNS, load::fill, page};
use crate::{
    drill::{
        cluster::{Cluster, DrillOptions},
        status::Status,
        stores::Client,
        writer::connect,
    },
    pace::Pace,
};
use agent::report::cost::{PRICES, Requests, usd_per_month};
use futures::future::try_join_all;
use protocol::lock::LockKind;
use std::{
    path::Path,
    time::{Duration, Instant},
};

const DATABASE: u64 = 5_000_000;
const FAST: &[(&str, &str)] = &[("REQUORUM_PACE", "fast")];

/// One cluster.
#[derive(Clone, Copy)]
struct Case {
    lock: LockKind,
    writes: bool,
    is_slow: bool,
}

/// Measures for so many minutes, and writes the page.
///
/// # Errors
/// If any step failed, because then a figure could be wrong.
pub async fn run(options: &DrillOptions, minutes: u32, file: &Path) -> Fallible<String> {
    let mut clusters = Vec::new();
    for lock in [LockKind::DynamoDb, LockKind::S3] {
        for (writes, is_slow) in [(false, true), (true, true), (true, false)] {
            let settings = if is_slow { &[] } else { FAST };
            let options =
                DrillOptions { lock, settings, pace: Pace::Production, ..options.clone() };
            let cluster = Cluster::start(&options).await?;
            cluster.ready().await?;
            fill(&cluster.hosts[0].client_url.url, DATABASE).await?;
            clusters.push((Case { lock, writes, is_slow }, cluster));
        }
    }
    eprintln!("waiting for the slow pace, then counting for {minutes} minutes");
    let rows =
        try_join_all(clusters.iter().map(|(case, cluster)| row(*case, cluster, minutes))).await?;
    let part = format!(
        "{}\n\n`make bench-cost` measures this and writes this part, on {}.\n\n\
         Requests of three agents in an hour, with the default settings and a database of {} MB. The drills' stores \
         counted them for {minutes} minutes, all clusters side by side. With a write a second, a snapshot is saved every \
         minute. [aws.md](aws.md#cost) has the prices, and says what a larger database adds. Log lines are those of one \
         agent in an hour.\n\n\
         | lock | writes | pace | S3 reads | S3 writes | S3 listings | DynamoDB reads | DynamoDB writes | log lines | USD a month | goal |\n\
         |---|---|---|--:|--:|--:|--:|--:|--:|--:|---|\n{}",
        page::COST,
        page::machine()?,
        DATABASE / 1_000_000,
        rows.concat(),
    );
    page::write_part(file, &part)?;
    Ok(part)
}

async fn row(case: Case, cluster: &Cluster, minutes: u32) -> Fallible<String> {
    let mut etcd = connect(&cluster.hosts[0].client_url).await?;
    let mut second = async || {
        if case.writes {
            etcd.put("key", "value", None).await?;
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
        Fallible::Ok(())
    };
    let began = Instant::now();
    while case.is_slow
        && !cluster.statuses().await.is_some_and(|all| all.iter().all(Status::is_slow))
    {
        second().await?;
        if began.elapsed() > cluster.pace.patience() {
            return Err("the agents do not go to the slow pace".into());
        }
    }
    let (before, began) = (counted(cluster), Instant::now());
    while began.elapsed() < minutes * Duration::from_secs(60) {
        second().await?;
    }
    let hours = began.elapsed().as_secs_f64() / 3600.0;
    let per_hour = counted(cluster)
        .into_iter()
        .zip(before)
        .map(|(now, then)| ((now - then) as f64 / hours).round() as u64);
    let per_hour: Vec<u64> = per_hour.collect();
    let requests: Requests = PRICES.iter().map(|(kind, _)| *kind).zip(per_hour.clone()).collect();
    let (usd, most) = (usd_per_month(&requests), if case.writes { 1.0 } else { 0.25 });
    let verdict = if usd <= most { "met" } else { "**not met**" };
    Ok(format!(
        "| {} | {} | {} |{} {usd:.2} | {} |\n",
        case.lock.name(),
        if case.writes { "1 a second" } else { "none" },
        if case.is_slow { "slow" } else { "fast" },
        per_hour.iter().map(|count| format!(" {count} |")).collect::<String>(),
        if case.is_slow { format!("{most:.2}: {verdict}") } else { String::new() },
    ))
}

/// The requests of each kind so far, and the log lines of an average agent.
fn counted(cluster: &Cluster) -> Vec<u64> {
    let calls = cluster.stores.calls(Client::Node);
    let sum = |actions: &[&str]| actions.iter().filter_map(|action| calls.get(*action)).sum();
    let lines: usize = cluster.hosts.iter().map(|host| host.log_lines()).sum();
    COLUMNS.map(sum).into_iter().chain([(lines / cluster.hosts.len()) as u64]).collect()
}
