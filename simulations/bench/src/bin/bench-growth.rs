//! The command line of `bench-growth`: counts the agents' calls in small and in large stores.
//!
//! Out: its part of the page on stdout and in `docs/internals/benchmarks.md`. Exit code 0: done; 1: something failed; 130:
//! interrupted. Ctrl-C ends every process and removes every file.

use clap::Parser;
use sim_bench::{BenchPaths, Fallible, growth};
use std::process::ExitCode;

/// Counts the calls of agents with 3, 5 and 7 members, alone and among 10,000 clusters.
#[derive(Debug, Parser)]
struct Arguments {
    #[command(flatten)]
    paths: BenchPaths,
}

async fn run(arguments: Arguments) -> Fallible<String> {
    let options = arguments.paths.drill_options()?;
    growth::run(&options, &arguments.paths.page).await
}

#[tokio::main]
async fn main() -> ExitCode {
    sim_bench::conclude("bench-growth", run(Arguments::parse())).await
}
