//! The command line of `bench-storage`: counts the bytes and requests of agents, and prices a month.
//!
//! Out: its part of the page on stdout and in `docs/internals/benchmarks.md`. Exit code 0: done; 1: something failed; 130:
//! interrupted. Ctrl-C ends every process and removes every file.

use clap::Parser;
use sim_bench::{BenchPaths, Fallible, storage};
use std::process::ExitCode;

/// Measures the whole bill of three clusters.
#[derive(Debug, Parser)]
struct Arguments {
    /// For how many minutes. `snapshot.db` is updated every 15.
    #[arg(long, default_value_t = 30)]
    minutes: u32,
    #[command(flatten)]
    paths: BenchPaths,
}

async fn run(arguments: Arguments) -> Fallible<String> {
    let options = arguments.paths.drill_options()?;
    storage::run(&options, arguments.minutes, &arguments.paths.page).await
}

#[tokio::main]
async fn main() -> ExitCode {
    sim_bench::conclude("bench-storage", run(Arguments::parse())).await
}
