//! Simulates whole clusters. The same seed always gives the same run.

#![expect(clippy::print_stdout, reason = "a program that prints what it found")]

use clap::Parser;
use protocol::lock::LockKind;
use sim_model::simulate::{Options, Profile, Seed, run, shrink::shrink};
use sim_pace::Pace;
use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hasher as _},
    num::NonZero,
    process::ExitCode,
    sync::{
        Mutex,
        atomic::{AtomicU64, Ordering},
    },
    thread,
    time::Instant,
};

/// Half of a turn's time goes into allocating short texts.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Simulates whole clusters with random faults: agents, machines, etcd, lock table and bucket. Ends with exit
/// code 1 if an invariant of docs/protocol.md is broken.
#[derive(Parser)]
#[command(name = "simulate")]
struct Arguments {
    /// Run only this seed, and print its events. If it fails, faults are removed first as long as it still
    /// fails.
    #[arg(long)]
    seed: Option<u64>,
    /// How many seeds to run.
    #[arg(long, default_value_t = 100)]
    seeds: u64,
    /// The first seed.
    #[arg(long, default_value_t = 0)]
    from: u64,
    /// The mode in which the agents run. Without it, the seed's number selects the mode, and some faults are left out.
    #[arg(long, value_name = "NAME")]
    profile: Option<Profile>,
    /// Skip the seeds in which nobody changes data by hand. Without a profile, those below 1000000000 have no such work.
    #[arg(long)]
    manual_work: bool,
    /// Number of members. 0 means three, four or five, by the seed.
    #[arg(long, default_value_t = 0)]
    members: usize,
    /// Use the timers of a release instead of short ones. Faults are stretched with them.
    #[arg(long)]
    production: bool,
    /// Leave the faults unrepaired, and test what `status` says.
    #[arg(long, requires = "profile", requires = "production")]
    statements: bool,
    /// The store of the lock table: dynamodb, or s3, with which it fails whenever the bucket does.
    #[arg(long, default_value = "dynamodb", value_parser = |name: &str| LockKind::parse(name).ok_or("dynamodb or s3"))]
    lock: LockKind,
    /// How long faults happen, in simulated minutes with the short timers.
    #[arg(long, default_value_t = 10)]
    minutes: u64,
    /// Don't remove faults from a failing seed.
    #[arg(long)]
    whole: bool,
    /// Put this fault into the coordinator first. `protocol/src/mutant.rs` has the names.
    #[arg(long, value_name = "NAME")]
    mutant: Option<String>,
}

impl Arguments {
    fn runner(&self) -> fn(Option<Profile>, Options, bool) -> run::RunResult {
        if self.statements { run::judge_in } else { run::run }
    }
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if let Some(Err(why)) = arguments.mutant.as_deref().map(switch_to) {
        println!("simulate: {why}");
        return ExitCode::from(2);
    }
    match arguments.seed {
        Some(seed) => run_one(&arguments, seed),
        None => run_many(&arguments),
    }
}

#[cfg(debug_assertions)]
fn switch_to(mutant: &str) -> Result<(), String> {
    use protocol::mutant::Mutant;
    Mutant::named(mutant)
        .map(|it| Mutant::switch(Some(it)))
        .ok_or_else(|| format!("there is no mutant {mutant}; protocol/src/mutant.rs has the names"))
}

#[cfg(not(debug_assertions))]
fn switch_to(_: &str) -> Result<(), String> {
    Err("a release build has no mutants; build without --release".into())
}

fn options(arguments: &Arguments, seed: u64) -> Options {
    let seed = Seed::new(seed, arguments.profile);
    let members = match arguments.members {
        0 => seed.seats(),
        members => members,
    };
    let pace = if arguments.production { Pace::Production } else { Pace::Quick };
    Options { lock: arguments.lock, ..seed.options(members, pace, arguments.minutes) }
}

fn run_one(arguments: &Arguments, seed: u64) -> ExitCode {
    let mut options = options(arguments, seed);
    println!("{}", options.description(arguments.profile));
    let first = arguments.runner()(arguments.profile, options.clone(), false);
    if first.broken.is_some() && !arguments.whole && !arguments.statements {
        options = shrink(arguments.profile, options);
        println!("still fails with fewer faults:\n{}", options.description(arguments.profile));
    }
    let result = arguments.runner()(arguments.profile, options, true);
    for line in &result.event_log {
        println!("{line}");
    }
    println!("trace {:016x}, {} events, {:?}", result.trace, result.events, result.witness.0);
    match result.broken {
        None => ExitCode::SUCCESS,
        Some(broken) => {
            println!("BROKEN {broken}");
            ExitCode::FAILURE
        }
    }
}

/// The command that runs a seed again as it ran here.
fn replay_command(arguments: &Arguments, seed: u64) -> String {
    let production = if arguments.production { " --production" } else { "" };
    let members = match arguments.members {
        0 => String::new(),
        members => format!(" --members {members}"),
    };
    let lock = if arguments.lock == LockKind::S3 { " --lock s3" } else { "" };
    let statements = if arguments.statements { " --statements" } else { "" };
    let (seed, minutes) = (Seed::new(seed, arguments.profile), arguments.minutes);
    format!(
        "make proof && target/proof/simulate {seed} --minutes {minutes}{production}{members}{lock}{statements}"
    )
}

/// Runs seeds on all cores, and prints each failure at once.
fn run_many(arguments: &Arguments) -> ExitCode {
    let begun = Instant::now();
    let (next, failed) = (AtomicU64::new(0), AtomicU64::new(0));
    let results = Mutex::new(BTreeMap::new());
    let work = || loop {
        let seed = arguments.from + next.fetch_add(1, Ordering::Relaxed);
        if seed >= arguments.from + arguments.seeds {
            return;
        }
        if arguments.manual_work && !Seed::new(seed, arguments.profile).has_manual_work() {
            continue;
        }
        let result = arguments.runner()(arguments.profile, options(arguments, seed), false);
        if let Some(broken) = &result.broken {
            failed.fetch_add(1, Ordering::Relaxed);
            println!("seed {seed}: {broken}\n  details: {}", replay_command(arguments, seed));
        }
        results.lock().expect("no thread panics").insert(seed, result);
    };
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, NonZero::get) {
            scope.spawn(work);
        }
    });
    let took = begun.elapsed().as_secs_f64();
    let (mut simulated, mut events) = (0, 0);
    let mut counts: BTreeMap<&'static str, u64> = BTreeMap::new();
    let mut traces = DefaultHasher::new();
    let results = results.into_inner().expect("no thread panics");
    let seeds = results.len();
    for result in results.into_values() {
        simulated += result.simulated;
        events += result.events;
        traces.write_u64(result.trace);
        for (what, count) in result.witness.0 {
            *counts.entry(what).or_default() += count;
        }
    }
    for (what, count) in &counts {
        println!("{count:>9} {what}");
    }
    println!("trace of all {:016x}", traces.finish());
    let failed = failed.into_inner();
    println!(
        "{seeds} seeds, {failed} failed; {:.1} h simulated in {took:.1} s: {:.0} x real time, {:.0} events/s",
        simulated as f64 / 3_600_000.0,
        simulated as f64 / 1000.0 / took,
        events as f64 / took
    );
    if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
