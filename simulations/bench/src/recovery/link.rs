//! Measures recoveries with a slow link between each node and the bucket, beside two that need only the survivor.

use super::{
    SETTINGS, SURVIVOR_FIRST, await_rest,
    case::{Case, Variant},
    check_space, manual,
    outage::{self, Outage},
    peak_of_agents,
    tables::{cell, early_window},
};
use crate::{Fallible, figures::Spread, page, storage::objects::Objects};
use agent_ports::{local_file::LocalFile, object_store::ObjectStore as _};
use sim_drill::{
    cluster::{Cluster, DrillOptions},
    host::Host,
};
use sim_pace::Pace;
use sim_stores::{link::Link, stores::Stores};
use std::{path::Path, str::FromStr, time::Instant};

/// The MB of the database and the Mbit/s of the link: `1000@100`, or with survivor first `1000@100:first`.
#[derive(Clone, Copy, Debug)]
pub struct LinkCase {
    megabytes: u64,
    megabits: u64,
    is_first: bool,
}

impl FromStr for LinkCase {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let case = text.trim_end_matches(":first").split_once('@').and_then(|(size, rate)| {
            Some(Self {
                megabytes: size.parse().ok()?,
                megabits: rate.parse().ok()?,
                is_first: text.ends_with(":first"),
            })
        });
        case.ok_or("write MB@MBITS, and perhaps :first")
    }
}

/// Times are in seconds.
struct Round {
    outage: Outage,
    etcdutl: f64,
    forced: f64,
    target: f64,
    peak_mb: f64,
}

/// Measures, and writes its part of the page.
///
/// # Errors
/// If any step failed.
pub async fn run(
    options: &DrillOptions,
    cases: &[LinkCase],
    rounds: usize,
    file: &Path,
) -> Fallible<String> {
    let (mut rows, mut written) = (String::new(), String::new());
    // One at a time: even a waiting cluster makes full snapshots and tests restores.
    for &case in cases {
        // A survivor that goes first is the only node that makes copies.
        check_space(case.megabytes, case.megabytes / if case.is_first { 3 } else { 1 })?;
        let ((mut cluster, links), mut done) = (filled(options, case).await?, Vec::new());
        for _ in 0..rounds {
            eprintln!("waiting for the slow pace");
            outage::await_slow_pace(&cluster).await?;
            eprintln!("measuring");
            done.push(round(options, case, &mut cluster, &links).await?);
            eprint!("{}", row(case, &done)?);
            cluster.hosts.iter_mut().try_for_each(Host::start_agent)?;
        }
        rows += &row(case, &done)?;
        written = part(&rows)?;
        page::write_part(file, &written)?;
    }
    Ok(written)
}

async fn filled(options: &DrillOptions, case: LinkCase) -> Fallible<(Cluster, Vec<Link>)> {
    let settings = if case.is_first { SURVIVOR_FIRST } else { SETTINGS };
    let mut cluster =
        Cluster::start(&DrillOptions { pace: Pace::Production, settings, ..options.clone() })
            .await?;
    cluster.ready().await?;
    cluster.hosts.iter_mut().for_each(Host::kill_agent); // they would save while it is filled
    Objects::fill(&cluster.hosts[0].client_url.url, case.megabytes * 1_000_000).await?;
    let links = cluster.link_to_bucket().await?;
    Ok((cluster, links))
}

/// Leaves the machines off.
async fn round(
    options: &DrillOptions,
    case: LinkCase,
    cluster: &mut Cluster,
    links: &[Link],
) -> Fallible<Round> {
    let LinkCase { megabytes, megabits, is_first } = case;
    await_rest(cluster).await?;
    let outage =
        outage::measure(cluster, Case { megabytes, variant: Variant::Plain }, (links, megabits))
            .await?;
    let peak_mb = peak_of_agents(cluster)?;
    let mut by_bucket = 0.0;
    if !is_first {
        by_bucket = transfer(cluster, megabits).await?
            + manual::recover(cluster, &options.etcd_dir).await?[1];
    }
    let [etcdutl, forced] = manual::recover_alone(cluster, &options.etcd_dir).await?;
    let target = early_window() + if is_first { 3.0 * etcdutl } else { 1.25 * by_bucket };
    Ok(Round { outage, etcdutl, forced, target, peak_mb })
}

/// The seconds for one download and one upload of a compressed full snapshot.
async fn transfer(cluster: &Cluster, megabits: u64) -> Fallible<f64> {
    let link = Link::to(&cluster.stores.objects.direct_url()).await?;
    let (store, file) = (Stores::bucket_at(link.url()).await?, cluster.dir().join("pack"));
    let packs = store.list_stored("").await?.into_iter().filter(|it| it.key.ends_with(".pack"));
    let full = packs.max_by_key(|it| it.size).ok_or("no snapshot is compressed")?;
    link.set_megabits(megabits);
    let began = Instant::now();
    store.download(&full.key, &file).await?;
    store.upload("copy", &mut LocalFile::open(&file).await?).await?;
    let took = began.elapsed();
    store.delete("copy").await?;
    std::fs::remove_file(file)?;
    Ok(took.as_secs_f64())
}

fn row(case: LinkCase, rounds: &[Round]) -> Fallible<String> {
    let spread =
        |figure: fn(&Round) -> f64| Spread::of(rounds.iter().map(figure)).ok_or("no rounds");
    Ok(format!(
        "| {} MB, {} Mbit/s{} | {} ({}) | **{}** | {} | {} | {} | {} | {} | {:.0} |\n",
        case.megabytes,
        case.megabits,
        if case.is_first { ", survivor first" } else { "" },
        rounds.len(),
        rounds.iter().filter(|it| it.outage.was_slow).count(),
        cell(&spread(|it| it.outage.first_write)?, 1),
        cell(&spread(|it| it.outage.all_voters - it.outage.first_write)?, 1),
        cell(&spread(|it| it.etcdutl)?, 1),
        cell(&spread(|it| it.forced)?, 1),
        cell(&spread(|it| it.target)?, 1),
        cell(&spread(|it| it.outage.first_write / it.target)?, 2),
        spread(|it| it.peak_mb)?.most,
    ))
}

fn part(rows: &str) -> Fallible<String> {
    Ok(format!(
        "{}\n\n`make bench-recovery` measures this and writes this part, on {}.\n\n\
         The failure is that of [Recovery](#recovery), with Kubernetes-like data. Each node reaches the bucket through a \
         relay of its own, with a round trip of 30 ms and, from the failure on, the given rate in each direction. It loses \
         no packets. The members and DynamoDB are on loopback. All rounds of a case use one cluster, which is restarted in between.\n\n\
         Two baselines need only the survivor, and begin at the moment of the failure: `etcdutl snapshot restore` of its \
         database and a start, and `etcd --force-new-cluster`. Neither fences anything, and both can lose acknowledged \
         writes. The target is {2} s + 1.25 × (one upload and one download of a compressed snapshot + the script). With \
         [survivor first](../protocol/survivor-first.md) it is {2} s + 3 × `etcdutl`.\n\n\
         | case | rounds (at the slow pace) | failure to first write | from then to three voters | `etcdutl` | forced | target | ratio to the target | peak MB of an agent |\n\
         |---|--:|--:|--:|--:|--:|--:|--:|--:|\n{rows}",
        page::LINK,
        page::machine()?,
        early_window(),
    ))
}
