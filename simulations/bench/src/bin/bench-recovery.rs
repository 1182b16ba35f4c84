//! The command line of `bench-recovery`: measures how long a cluster is down, beside a scripted recovery.
//!
//! Out: its part of the page on stdout and in `docs/internals/benchmarks.md`. Exit code 0: done; 1: something failed; 130:
//! interrupted. Ctrl-C ends every process and removes every file.

use clap::Parser;
use sim_bench::{BenchPaths, Fallible, recovery};
use std::process::ExitCode;

/// Measures recoveries of three members.
#[derive(Debug, Parser)]
struct Arguments {
    /// Sizes of the database in MB. Behind one, `:saving` lets the failure meet a regular save, `:cold` chooses a long
    /// log and no page cache, `:all` the loss of all members, `:quick` the short timers of drills, and a number the
    /// failure period in seconds.
    #[arg(long, num_args = 0.., value_delimiter = ',', default_value = "10,1000,1000:saving,1000:cold,10:all,1000:all")]
    cases: Vec<recovery::Case>,
    /// Cases with a link to the bucket, as MB@MBITS. Behind one, `:first` sets REQUORUM_RESTORE=survivor-first.
    #[arg(long, num_args = 0.., value_delimiter = ',', default_value = "1000@100,1000@100:first,1000@10:first,4000@100:first")]
    links: Vec<recovery::link::LinkCase>,
    /// Cases in which members are added again, as MB and :disk, :machine, :link or :first.
    #[arg(long, num_args = 0.., value_delimiter = ',', default_value = "10:disk,10:machine,10:link,10:first,1000:first")]
    redundancy: Vec<recovery::redundancy::RedundancyCase>,
    /// Sizes in MB for which etcd's write latency is measured. Each of these flags without a value leaves its part out.
    #[arg(long, num_args = 0.., value_delimiter = ',', default_value = "10,1000")]
    latency: Vec<u64>,
    /// Number of rounds.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    #[command(flatten)]
    paths: BenchPaths,
}

async fn run(arguments: Arguments) -> Fallible<String> {
    let options = arguments.paths.drill_options()?;
    let recoveries =
        recovery::run(&options, &arguments.cases, arguments.rounds, &arguments.paths.page).await?;
    Ok(recoveries
        + "\n"
        + &recovery::link::run(&options, &arguments.links, arguments.rounds, &arguments.paths.page)
            .await?
        + "\n"
        + &recovery::redundancy::run(
            &options,
            &arguments.redundancy,
            arguments.rounds,
            &arguments.paths.page,
        )
        .await?
        + "\n"
        + &recovery::run_latency(&options, &arguments.latency, &arguments.paths.page).await?)
}

#[tokio::main]
async fn main() -> ExitCode {
    sim_bench::conclude("bench-recovery", run(Arguments::parse())).await
}
