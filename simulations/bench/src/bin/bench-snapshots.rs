//! The command line of `bench-snapshots`: measures what a snapshot costs on this machine.
//!
//! In: a size and a number of rounds. Out: the page on stdout and in `docs/internals/benchmarks.md`, figures in
//! `target/bench/snapshots.json`, progress on stderr. Exit code 0: done; 1: something failed; 130:
//! interrupted. Ctrl-C ends every process and removes every file.

use clap::Parser as _;
use sim_bench::Arguments;
use std::process::ExitCode;

#[tokio::main]
async fn main() -> ExitCode {
    sim_bench::conclude("bench-snapshots", sim_bench::run(&Arguments::parse())).await
}
