//! The command line of `bench-cost`: counts and prices the requests of agents while all is well
//! (`simulations/src/bench/cost.rs`).
//!
//! Out: its part of the page on stdout and in `docs/internals/benchmarks.md`. Exit code 0: done; 1: something failed; 130:
//! interrupted. Ctrl-C ends every process and removes every file.

use clap::Parser;
use sim_bench::{Fallible, cost};
use sim_drill::cluster::DrillOptions;
use std::{path::PathBuf, process::ExitCode};

/// Counts the requests of three agents, with either lock.
#[derive(Debug, Parser)]
struct Arguments {
    /// For how many minutes. The rarest requests are made once an hour.
    #[arg(long, default_value_t = 60)]
    minutes: u32,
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
    cost::run(&options, arguments.minutes, &arguments.page).await
}

#[tokio::main]
async fn main() -> ExitCode {
    sim_bench::conclude("bench-cost", run(Arguments::parse())).await
}
