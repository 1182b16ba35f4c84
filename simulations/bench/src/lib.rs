//! Measures what a snapshot costs, with a real etcd, the agent's own code and an S3 server on the same
//! machine.
//!
//! In: a size and a number of rounds. Out: `target/bench/snapshots.json` for tools and `docs/internals/benchmarks.md`
//! for readers. They answer two questions: how long saves and restores take, compared with the raw stream
//! and etcd's own tools ([`ways`]); and how much of the database the agent uploads for a minute of writes
//! ([`shares`]).
//!
//! Each way is measured in a process of its own, one after the other in each round. So a machine that
//! becomes slower affects all of them, and the peak memory is that of one way.

mod cluster;
mod load;
mod timed_etcd;
mod snapshot_runner;
mod ways;
mod shares;
mod figures;
mod page;
pub mod growth;
pub mod cost;
pub mod keys;
pub mod kube;
pub mod storage;
pub mod recovery;

use clap::Parser;
use cluster::{BenchCluster, Places, ask};
use figures::SnapshotFigures;
use load::{ENTRY, fill};
use shares::Sample;
use sim_drill::{cluster::DrillOptions, process::interrupted};
use std::{error::Error, path::PathBuf, process::ExitCode};
use ways::Measured;

/// The result of any step.
pub type Fallible<T> = Result<T, Box<dyn Error + Send + Sync>>;

/// The number of writes in a minute at 300 a second.
const MINUTE: u64 = 18_000;
/// The file with the figures for tools.
const DOCUMENT: &str = "target/bench/snapshots.json";

/// The flags that all benchmarks have.
#[derive(Debug, clap::Args)]
pub struct BenchPaths {
    /// Directory of etcd, etcdctl and etcdutl.
    #[arg(long, env = "REQUORUM_ETCD_DIR", default_value = "target/tools/etcd/bin")]
    etcd: PathBuf,
    /// File for the page.
    #[arg(long, default_value = "docs/internals/benchmarks.md")]
    pub page: PathBuf,
}

impl BenchPaths {
    /// The options for a cluster of the `requorum` beside this program.
    pub fn drill_options(&self) -> Fallible<DrillOptions> {
        let binary = std::env::current_exe()?.with_file_name("requorum");
        Ok(DrillOptions::new(std::path::absolute(&self.etcd)?, binary))
    }
}

/// Measures what a snapshot costs.
#[derive(Debug, Parser)]
pub struct Arguments {
    /// Size of the database in MB. Below 1000 a minute has fewer writes in proportion.
    #[arg(long, default_value_t = 1_000)]
    megabytes: u64,
    /// Number of rounds.
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    #[command(flatten)]
    paths: BenchPaths,
    /// Make one measurement in this process: its name, etcd's URL, the S3 server's URL, a directory for
    /// temporary files.
    #[arg(long, hide = true, num_args = 4)]
    once: Vec<String>,
}

impl Arguments {
    const fn writes(&self) -> u64 {
        let share = MINUTE * self.megabytes / 1_000;
        if share < MINUTE { share } else { MINUTE }
    }

    /// How often a measurement that takes long is repeated.
    fn repeats(&self) -> usize {
        self.rounds.min(3)
    }

    /// The size in bytes up to which a database is filled, so that it has its final size after some minutes
    /// of writes.
    fn before(&self, minutes: u64) -> u64 {
        (self.megabytes * 1_000_000).saturating_sub(minutes * self.writes() * ENTRY)
    }
}

/// Makes all measurements, or the one that this process was started for. Returns the text for stdout.
///
/// # Errors
/// If any step failed, because then a figure could be wrong.
pub async fn run(arguments: &Arguments) -> Fallible<String> {
    if let [way, etcd, store, scratch] = arguments.once.as_slice() {
        let places = Places {
            etcd: etcd.clone(),
            store: store.clone(),
            scratch: scratch.into(),
            tools: arguments.paths.etcd.clone(),
        };
        return match way.as_str() {
            shares::WAY => {
                let repeats = arguments.repeats();
                let samples = shares::measure(&places, arguments.writes(), repeats).await?;
                Ok(serde_json::to_string(&samples)?)
            }
            way => Ok(serde_json::to_string(&ways::once(way, &places, arguments.writes()).await?)?),
        };
    }
    let mut figures = SnapshotFigures::default();
    measure_times(arguments, &mut figures).await?;
    measure_shares(arguments, &mut figures).await?;
    let document = serde_json::to_string_pretty(&figures.document())? + "\n";
    let page = page::page(&figures, arguments.rounds, arguments.writes())?;
    std::fs::create_dir_all("target/bench")?;
    std::fs::write(DOCUMENT, document)?;
    page::write_part(&arguments.paths.page, &page)?;
    Ok(page)
}

/// Runs a benchmark until it ends or a signal comes, and prints its text or its error.
#[expect(clippy::print_stdout, reason = "the page goes to stdout")]
pub async fn conclude(name: &str, work: impl Future<Output = Fallible<String>>) -> ExitCode {
    let done = tokio::select! {
        biased;
        () = interrupted() => return ExitCode::from(130),
        done = work => done,
    };
    match done {
        Ok(text) => {
            println!("{text}");
            ExitCode::SUCCESS
        }
        Err(why) => {
            eprintln!("{name}: {why}");
            ExitCode::FAILURE
        }
    }
}

/// Measures how long each way takes.
async fn measure_times(arguments: &Arguments, figures: &mut SnapshotFigures) -> Fallible<()> {
    let cluster = BenchCluster::start(&arguments.paths.etcd).await?;
    fill(&cluster.places().etcd, arguments.before(ways::LINKS)).await?;
    let _: Measured = ask(ways::SOURCE, &cluster, arguments).await?;
    for round in 1..=arguments.rounds {
        eprintln!("round {round} of {}", arguments.rounds);
        for way in ways::WAYS {
            // writes of the previous way that are still in memory must not slow the next one down
            tokio::task::spawn_blocking(rustix::fs::sync).await?;
            figures.take(ask(way, &cluster, arguments).await?);
        }
    }
    cluster.stop().await;
    Ok(())
}

/// Measures how much of the database is uploaded.
async fn measure_shares(arguments: &Arguments, figures: &mut SnapshotFigures) -> Fallible<()> {
    let cluster = BenchCluster::start(&arguments.paths.etcd).await?;
    fill(&cluster.places().etcd, arguments.before(shares::WARM_UP)).await?;
    let samples: Vec<Sample> = ask(shares::WAY, &cluster, arguments).await?;
    figures.set_samples(samples);
    cluster.stop().await;
    Ok(())
}
