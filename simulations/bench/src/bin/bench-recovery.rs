//! The command line of `bench-recovery`: measures how long a restore takes, beside a scripted recovery
//! (`simulations/src/bench/recovery/mod.rs`).
//!
//! Out: its part of the page on stdout and in `docs/internals/benchmarks.md`. Exit code 0: done; 1: something failed; 130:
//! interrupted. Ctrl-C ends every process and removes every file.

use clap::Parser;
use sim_bench::{Fallible, recovery};
use sim_drill::cluster::DrillOptions;
use std::{path::PathBuf, process::ExitCode};

/// Measures recoveries of three members.
#[derive(Debug, Parser)]
struct Arguments {
    /// Sizes of the database in MB. `:quick` behind one chooses the short timers of drills, and a number the seconds
    /// for which a loss is confirmed.
    #[arg(long, num_args = 0.., value_delimiter = ',', default_value = "10,1000,4000,4000:180,1000:quick")]
    cases: Vec<recovery::Case>,
    /// Sizes in MB for which etcd's write latency is measured. Either flag without a value leaves its part out.
    #[arg(long, num_args = 0.., value_delimiter = ',', default_value = "10,1000")]
    latency: Vec<u64>,
    /// Number of rounds.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Directory of etcd and etcdutl.
    #[arg(long, env = "REQUORUM_ETCD_DIR", default_value = "target/tools/etcd/bin")]
    etcd: PathBuf,
    /// File for the page.
    #[arg(long, default_value = "docs/internals/benchmarks.md")]
    page: PathBuf,
}

async fn run(arguments: Arguments) -> Fallible<String> {
    let binary = std::env::current_exe()?.with_file_name("requorum");
    let options = DrillOptions::new(std::path::absolute(arguments.etcd)?, binary);
    let recoveries =
        recovery::run(&options, &arguments.cases, arguments.rounds, &arguments.page).await?;
    Ok(recoveries
        + "\n"
        + &recovery::run_latency(&options, &arguments.latency, &arguments.page).await?)
}

#[tokio::main]
async fn main() -> ExitCode {
    sim_bench::conclude("bench-recovery", run(Arguments::parse())).await
}
