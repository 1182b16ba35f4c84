//! Measures how long a cluster that serves clients lacks a voter, beside a script that adds the members with `etcdctl`.

use super::{
    SETTINGS, SURVIVOR_FIRST, await_rest,
    case::{Case, Variant},
    check_space, filled_cluster, manual, outage, peak_of_agents,
    tables::cell,
};
use crate::{Fallible, figures::Spread, growth::run_command, page};
use futures::future::try_join_all;
use protocol::lock::LockKind;
use sim_drill::{
    cluster::{Cluster, DrillOptions},
    host::Wipe,
    peer_link::PeerLink,
    writer::Writer,
};
use sim_pace::Pace;
use std::{
    path::Path,
    str::FromStr,
    time::{Duration, Instant},
};
use tokio::sync::Mutex;

/// How long a site stays lost after the failover, times the number of the round. So its return meets different steps
/// of the agents' retries.
const ABSENCE: Duration = Duration::from_secs(13);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Loss {
    Disk,
    Machine,
    Link,
    TwoDisks,
}

/// The MB of the database, and what is lost: `10:disk`, `10:machine`, `10:link`, or with survivor first `10:first`.
#[derive(Clone, Copy, Debug)]
pub struct RedundancyCase {
    megabytes: u64,
    loss: Loss,
}

impl FromStr for RedundancyCase {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const USAGE: &str = "write the MB, and :disk, :machine, :link or :first";
        let (size, loss) = text.split_once(':').ok_or(USAGE)?;
        let loss = match loss {
            "disk" => Loss::Disk,
            "machine" => Loss::Machine,
            "link" => Loss::Link,
            "first" => Loss::TwoDisks,
            _ => return Err(USAGE),
        };
        Ok(Self { megabytes: size.parse().ok().ok_or(USAGE)?, loss })
    }
}

/// Times are in seconds.
struct Round {
    agents: f64,
    script: f64,
    peak_mb: f64,
}

/// Measures, and writes its part of the page.
///
/// # Errors
/// If any step failed.
pub async fn run(
    options: &DrillOptions,
    cases: &[RedundancyCase],
    rounds: usize,
    file: &Path,
) -> Fallible<String> {
    let Some(largest) = cases.iter().map(|case| case.megabytes).max() else {
        return Ok(String::new());
    };
    check_space(cases.iter().map(|case| case.megabytes).sum(), largest)?;
    let machine = Mutex::new(());
    let measure = async |case: &RedundancyCase| {
        let mut done = Vec::new();
        for number in (1..).take(rounds) {
            done.push(round(options, *case, number, &machine).await?);
            eprint!("{}", row(*case, &done)?);
        }
        row(*case, &done)
    };
    let part = part(&try_join_all(cases.iter().map(measure)).await?.concat())?;
    page::write_part(file, &part)?;
    Ok(part)
}

/// `machine` is held by the one round that may use the processors and the disk.
async fn round(
    options: &DrillOptions,
    RedundancyCase { megabytes, loss }: RedundancyCase,
    number: u32,
    machine: &Mutex<()>,
) -> Fallible<Round> {
    let (members, lock, settings) = match loss {
        Loss::Disk => (3, options.lock, SETTINGS),
        Loss::TwoDisks => (3, options.lock, SURVIVOR_FIRST),
        Loss::Machine | Loss::Link => (2, LockKind::S3, SETTINGS),
    };
    let options =
        DrillOptions { pace: Pace::Production, members, lock, settings, ..options.clone() };
    let (mut turn, plain) = (machine.lock().await, Case { megabytes, variant: Variant::Plain });
    let mut cluster = filled_cluster(&options, plain).await?;
    let link = if loss == Loss::Link { Some(PeerLink::between(&mut cluster).await?) } else { None };
    await_rest(&cluster).await?;
    let agents = match loss {
        Loss::Disk => {
            drop(turn);
            outage::await_slow_pace(&cluster).await?;
            turn = machine.lock().await;
            lose_disk(&cluster).await?
        }
        Loss::TwoDisks => {
            let outage = outage::measure(&cluster, plain, (&[], 0)).await?;
            outage.all_voters - outage.first_write
        }
        Loss::Machine | Loss::Link => {
            lose_site(&mut cluster, link.as_ref(), ABSENCE * number).await?
        }
    };
    let peak_mb = peak_of_agents(&cluster)?;
    let lost = if loss == Loss::TwoDisks { 2 } else { 1 };
    let script = manual::replace_members(&mut cluster, lost, &options.etcd_dir).await?;
    drop((cluster, turn));
    Ok(Round { agents, script, peak_mb })
}

async fn lose_disk(cluster: &Cluster) -> Fallible<f64> {
    let (lost, writer) = (cluster.leader_first().await[0], Writer::start(&cluster.urls()));
    next_write(cluster, &writer).await?;
    let failed = Instant::now();
    cluster.hosts[lost].wipe(Wipe::Data)?;
    until_all_serve(cluster, writer, failed).await
}

/// The seconds from the return of the second site, or of the link to it.
async fn lose_site(
    cluster: &mut Cluster,
    link: Option<&PeerLink>,
    absence: Duration,
) -> Fallible<f64> {
    let turn_on =
        async |it: &Cluster| run_command(&it.hosts[0], "witness on --prefer etcd1").await.ok();
    cluster.until("witness mode is turned on", turn_on).await?;
    cluster.until_any_site_may_fail().await?;
    let writer = Writer::start(&cluster.urls());
    next_write(cluster, &writer).await?;
    match link {
        Some(link) => link.set_up(false),
        None => cluster.hosts[1].power_off()?,
    }
    let has_failed_over = async |it: &Cluster| (it.statuses().await?[0].inc() > 1).then_some(());
    cluster.until("the first site goes on alone", has_failed_over).await?;
    next_write(cluster, &writer).await?;
    tokio::time::sleep(absence).await;
    let returned = Instant::now();
    match link {
        Some(link) => link.set_up(true),
        None => cluster.hosts[1].start_agent()?,
    }
    until_all_serve(cluster, writer, returned).await
}

async fn next_write(cluster: &Cluster, writer: &Writer) -> Fallible<Instant> {
    let since = Instant::now();
    Ok(cluster.until("etcd takes a write", async |_| writer.first_after(since)).await?)
}

async fn until_all_serve(cluster: &Cluster, writer: Writer, since: Instant) -> Fallible<f64> {
    cluster.until("all members serve", async |it| it.all_serve().await.then_some(())).await?;
    let took = since.elapsed();
    writer.stop().await;
    Ok(took.as_secs_f64())
}

fn row(case: RedundancyCase, rounds: &[Round]) -> Fallible<String> {
    let spread =
        |figure: fn(&Round) -> f64| Spread::of(rounds.iter().map(figure)).ok_or("no rounds");
    let what = match case.loss {
        Loss::Disk => "one of three disks is lost",
        Loss::Machine => "1+1: the lost machine returns",
        Loss::Link => "1+1: the link returns",
        Loss::TwoDisks => "survivor first: the first write",
    };
    Ok(format!(
        "| {what} | {} MB | {} | **{}** | {} | {} | {} | {:.0} |\n",
        case.megabytes,
        rounds.len(),
        cell(&spread(|it| it.agents)?, 1),
        cell(&spread(|it| it.script)?, 1),
        cell(&spread(|it| it.agents - it.script)?, 1),
        cell(&spread(|it| it.agents / it.script)?, 2),
        spread(|it| it.peak_mb)?.most,
    ))
}

fn part(rows: &str) -> Fallible<String> {
    Ok(format!(
        "{}\n\n`make bench-recovery` measures this and writes this part, on {}.\n\n\
         Seconds until every member is a voter that serves clients, with the settings, data and load of [Recovery](#recovery). \
         Each round has a new cluster. The lost disk is that of etcd's leader, at the slow pace. A site returns {} s after \
         the failover, times the number of the round. The cut link closes connections, and drops no packets.\n\n\
         The script then removes as many members from the same cluster. Its time begins after that: it adds each learner with \
         `etcdctl`, starts it, and promotes it, each as soon as etcd allows. It checks nothing.\n\n\
         | from | database | rounds | agents | script | difference | ratio | peak MB of an agent |\n\
         |---|--:|--:|--:|--:|--:|--:|--:|\n{rows}",
        page::REDUNDANCY,
        page::machine()?,
        ABSENCE.as_secs(),
    ))
}
