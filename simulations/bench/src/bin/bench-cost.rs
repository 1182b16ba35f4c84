//! The command line of `bench-cost`: counts and prices the requests of agents while all is well.
//!
//! Out: its part of the page on stdout and in `docs/internals/benchmarks.md`. Exit code 0: done; 1: something failed; 130:
//! interrupted. Ctrl-C ends every process and removes every file.

use clap::Parser;
use sim_bench::{BenchPaths, Fallible, cost};
use std::process::ExitCode;

/// Counts the requests of three agents, with either lock.
#[derive(Debug, Parser)]
struct Arguments {
    /// For how many minutes. The rarest requests are made once an hour.
    #[arg(long, default_value_t = 60)]
    minutes: u32,
    /// Compare two agents without and with witness mode instead, and leave the page as it is.
    #[arg(long)]
    witness: bool,
    #[command(flatten)]
    paths: BenchPaths,
}

async fn run(arguments: Arguments) -> Fallible<String> {
    let options = arguments.paths.drill_options()?;
    if arguments.witness {
        return cost::compare_witness(&options, arguments.minutes).await;
    }
    cost::run(&options, arguments.minutes, &arguments.paths.page).await
}

#[tokio::main]
async fn main() -> ExitCode {
    sim_bench::conclude("bench-cost", run(Arguments::parse())).await
}
