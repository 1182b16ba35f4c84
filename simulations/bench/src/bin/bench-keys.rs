//! The command line of `bench-keys`: measures `keys restore` beside `snapshot get`.
//!
//! Out: its part of the page on stdout and in `docs/internals/benchmarks.md`. Exit code 0: done; 1: something failed; 130:
//! interrupted. Ctrl-C ends every process and removes every file.

use clap::Parser;
use sim_bench::{BenchPaths, Fallible, keys, kube};
use std::process::ExitCode;

/// Measures how long it takes to get keys back.
#[derive(Debug, Parser)]
struct Arguments {
    /// Size of the database in MB.
    #[arg(long, default_value_t = 1000)]
    megabytes: u64,
    /// Measure `kube deleted` instead.
    #[arg(long)]
    kube: bool,
    #[command(flatten)]
    paths: BenchPaths,
}

async fn run(arguments: Arguments) -> Fallible<String> {
    let options = arguments.paths.drill_options()?;
    if arguments.kube {
        return kube::run(&options, arguments.megabytes, &arguments.paths.page).await;
    }
    keys::run(&options, arguments.megabytes, &arguments.paths.page).await
}

#[tokio::main]
async fn main() -> ExitCode {
    sim_bench::conclude("bench-keys", run(Arguments::parse())).await
}
