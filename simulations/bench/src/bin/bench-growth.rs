//! The command line of `bench-growth`: counts the agents' calls in small and in large stores
//! (`simulations/src/bench/growth.rs`).
//!
//! Out: its part of the page on stdout and in `docs/internals/benchmarks.md`. Exit code 0: done; 1: something failed; 130:
//! interrupted. Ctrl-C ends every process and removes every file.

use clap::Parser;
use sim_bench::{Fallible, growth};
use sim_drill::cluster::DrillOptions;
use std::{path::PathBuf, process::ExitCode};

/// Counts the calls of agents with 3, 5 and 7 members, alone and among 10,000 clusters.
#[derive(Debug, Parser)]
struct Arguments {
    /// Directory of etcd, etcdctl and etcdutl.
    #[arg(long, env = "REQUORUM_ETCD_DIR", default_value = "target/tools/etcd/bin")]
    etcd: PathBuf,
    /// The released agent's program; .ci/tools-released builds it.
    #[arg(long, default_value = "target/tools/released/requorum")]
    released: PathBuf,
    /// File for the page.
    #[arg(long, default_value = "docs/internals/benchmarks.md")]
    page: PathBuf,
}

async fn run(arguments: Arguments) -> Fallible<String> {
    let binary = std::env::current_exe()?.with_file_name("requorum");
    let options = DrillOptions::new(std::path::absolute(arguments.etcd)?, binary);
    growth::run(&options, &std::path::absolute(arguments.released)?, &arguments.page).await
}

#[tokio::main]
async fn main() -> ExitCode {
    sim_bench::conclude("bench-growth", run(Arguments::parse())).await
}
