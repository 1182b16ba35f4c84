//! Runs the real agent in simulated hosts and simulated time: its driver, its S3 and DynamoDB adapters and
//! the AWS SDK. They talk over turmoil's TCP to the drills' S3 server and to dynoxide, an implementation of
//! DynamoDB. Models take the place of etcd, its process and the disks.
//!
//! Each seed is a scenario of faults. Afterwards the cluster has to serve again, and no invariant
//! (`docs/protocol.md#invariants`) may have been broken. A failure prints the seed, the invariant and the
//! last events.
//!
//! | variable | effect |
//! |---|---|
//! | `ASYNC_SEED=n` | runs seed n alone |
//! | `ASYNC_SEEDS=n`, `ASYNC_SAVERS=n`, `ASYNC_TWICE=n` | how many seeds each test runs |
//! | `ASYNC_TRACE=file` | writes all events of the last scenario that ended to the file |
//! | `ASYNC_LOG=debug` | prints the agents' log |

#![expect(clippy::print_stdout, reason = "prints seeds and figures")]

mod scenario;
mod world;
mod invariants;
mod database;
mod bucket_reader;
mod bucket_checks;
mod transport;
mod stores;
mod files;
mod save_faults;
mod etcd_ports;
mod host;
mod faults;
mod run;

use run::{ScenarioFailure, ScenarioResult, run_scenario};
use scenario::Scenario;
use std::{
    env, fs,
    sync::{
        Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
    time::Instant,
};
use world::{CallFault, CallOutcome};

/// The machines of the simulated cluster.
const NAMES: [&str; 3] = ["a", "b", "c"];
/// The bucket's name.
const BUCKET: &str = "requorum";
/// The lock table's name.
const TABLE: &str = "requorum";
const PREFIX: &str = "p";
/// How many seeds `seeds_recover` runs; `make prove` asks for more.
const SEEDS: u64 = 100;
/// How many seeds `snapshots_stay_restorable` runs.
const SAVERS: u64 = 12;
/// How many seeds run twice and are compared.
const REPEATED: u64 = 10;

fn number(name: &str) -> Option<u64> {
    env::var(name).ok().map(|text| text.parse().expect("the variable is a number"))
}

fn init_logging() {
    let Ok(filter) = env::var("ASYNC_LOG") else { return };
    let lines = tracing_subscriber::fmt().without_time().with_ansi(false);
    let lines = lines.with_env_filter(filter).with_test_writer();
    drop(lines.try_init()); // fails if another test has installed it
}

fn keep_trace(trace: &[String]) {
    if let Ok(file) = env::var("ASYNC_TRACE") {
        fs::write(file, trace.join("\n")).expect("the trace can be written");
    }
}

/// Runs a scenario, and panics with its last events if it fails.
fn must_pass(scenario: &Scenario) -> ScenarioResult {
    match run_scenario(scenario) {
        Ok(result) => {
            keep_trace(&result.trace);
            result
        }
        Err(ScenarioFailure { what, trace }) => {
            keep_trace(&trace);
            let events: Vec<_> = trace.iter().filter(|line| !line.contains(" > ")).collect();
            let last = events.len().saturating_sub(60);
            let last: Vec<_> = events[last..].iter().map(|line| line.as_str()).collect();
            panic!(
                "{what}\nASYNC_SEED={} runs it again; {scenario:#?}\n{}",
                scenario.seed,
                last.join("\n")
            );
        }
    }
}

/// The same seed leads to the same events at the same moments: store calls and changes of machines.
#[test]
fn same_seed_gives_same_events() {
    init_logging();
    let twice = number("ASYNC_TWICE").unwrap_or(REPEATED);
    let seeds = number("ASYNC_SEED").map_or(0..twice, |seed| seed..seed + 1);
    for seed in seeds {
        let (one, other) =
            (must_pass(&Scenario::from_seed(seed)), must_pass(&Scenario::from_seed(seed)));
        let pairs = one.trace.iter().zip(&other.trace).enumerate();
        let differs = pairs.filter(|(_, (one, other))| one != other).map(|(at, _)| at).next();
        let around = |trace: &[String]| {
            let at = differs.unwrap_or(trace.len());
            trace[at.saturating_sub(25)..trace.len().min(at + 5)].join("\n")
        };
        assert!(
            one.digest == other.digest,
            "two runs of seed {seed} differ:\n{}\nand\n{}",
            around(&one.trace),
            around(&other.trace)
        );
    }
}

/// At each write that decides something about a restore, its agent crashes before or after the write, or the
/// write arrives when another agent leads.
#[test]
fn cluster_recovers_from_a_fault_at_each_decision() {
    init_logging();
    [false, true].into_iter().for_each(fault_at_each_decision);
}

fn fault_at_each_decision(lock_in_bucket: bool) {
    let scenario = |fault| Scenario { lock_in_bucket, ..Scenario::two_disks_lost(fault) };
    let decided = must_pass(&scenario(None)).decisions;
    let scenarios: Vec<Scenario> = decided
        .iter()
        .flat_map(|(at, calls)| (1..=*calls).map(|calls| (*at, calls)))
        .flat_map(|(at, calls)| {
            let outcomes = [CallOutcome::CrashBefore, CallOutcome::CrashAfter, CallOutcome::Late];
            outcomes.map(|outcome| (at, CallFault { calls, outcome, decisions_only: true }))
        })
        .map(|call_fault| scenario(Some(call_fault)))
        .collect();
    println!("{} scenarios for the decisions of each agent: {decided:?}", scenarios.len());
    run_all(&scenarios);
}

/// Runs scenarios on all cores. Each must pass. The results come without their traces.
fn run_all(scenarios: &[Scenario]) -> Vec<ScenarioResult> {
    let (next, begun) = (AtomicUsize::new(0), Instant::now());
    let all = Mutex::new(Vec::new());
    let workers = thread::available_parallelism().map_or(1, |cores| cores.get());
    thread::scope(|scope| {
        for _ in 0..workers {
            scope.spawn(|| {
                while let Some(scenario) = scenarios.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let result = ScenarioResult { trace: Vec::new(), ..must_pass(scenario) };
                    all.lock().expect("no thread panics while it holds the lock").push(result);
                }
            });
        }
    });
    let all = all.into_inner().expect("no thread panics while it holds the lock");
    let sum = |of: fn(&ScenarioResult) -> u64| all.iter().map(of).sum::<u64>();
    println!(
        "{} scenarios in {:.0?}: {} simulated seconds, {} restores, {} aborted attempts, {} \
         acknowledged writes declared lost, {} full and {} incremental snapshots, {} changes of \
         the saver, {} manifests and {} data objects pruned, longest recovery after the last fault {} ms",
        all.len(),
        begun.elapsed(),
        sum(|result| result.lasted) / 1000,
        sum(|result| result.restores),
        sum(|result| result.aborts),
        sum(|result| result.declared_lost),
        sum(|result| result.full_snapshots),
        sum(|result| result.packs),
        sum(|result| result.handovers),
        sum(|result| result.pruned_manifests),
        sum(|result| result.pruned_data),
        all.iter().map(|result| result.recovery).max().unwrap_or_default(),
    );
    all
}

/// Faults of machines, agents, stores and their network break no invariant, and the cluster recovers.
#[test]
fn seeds_recover() {
    init_logging();
    if let Some(seed) = number("ASYNC_SEED") {
        println!("seed {seed}");
        let result = must_pass(&Scenario::from_seed(seed));
        println!("{:?}", ScenarioResult { trace: Vec::new(), ..result });
        return;
    }
    let seeds = number("ASYNC_SEEDS").unwrap_or(SEEDS);
    println!("seeds 0..{seeds}");
    let all = run_all(&(0..seeds).map(Scenario::from_seed).collect::<Vec<_>>());
    let some =
        |of: fn(&ScenarioResult) -> u64| seeds < SEEDS || all.iter().any(|result| of(result) > 0);
    assert!(some(|result| result.restores), "no seed led to a restore, so this tests nothing");
    assert!(
        some(|result| result.aborts),
        "no seed led to an aborted attempt, so this tests nothing"
    );
}

/// Agents crash, get no answers or pause in the middle of a save while retention deletes snapshots. Every
/// listed snapshot can be restored, and new ones are saved afterwards.
#[test]
fn snapshots_stay_restorable() {
    init_logging();
    if let Some(seed) = number("ASYNC_SEED") {
        let result = must_pass(&Scenario::for_savers(seed));
        println!("{:?}", ScenarioResult { trace: Vec::new(), ..result });
        return;
    }
    let seeds = number("ASYNC_SAVERS").unwrap_or(SAVERS);
    let all = run_all(&(0..seeds).map(Scenario::for_savers).collect::<Vec<_>>());
    let mut save_fault_hits = std::collections::BTreeMap::new();
    for (what, times) in all.iter().flat_map(|result| &result.save_fault_hits) {
        *save_fault_hits.entry(what.as_str()).or_insert(0) += times;
    }
    println!("{save_fault_hits:#?}");
    if seeds < SAVERS {
        return;
    }
    let some = |of: fn(&ScenarioResult) -> u64| all.iter().map(of).sum::<u64>() > 10;
    assert!(some(|result| result.packs), "too few incremental snapshots");
    assert!(some(|result| result.full_snapshots), "too few full snapshots");
    assert!(some(|result| result.handovers), "the saver changed too rarely");
    assert!(some(|result| result.pruned_manifests), "too few manifests were pruned");
    assert!(some(|result| result.pruned_data), "too few data objects were deleted");
}

/// The bucket stores parts of a large file, and later the completed object, but its answers are lost. A save
/// whose parts fail is aborted without leaving parts behind. If only the answer to the completion is lost,
/// the agent finds the object.
#[test]
fn large_files_are_saved_although_answers_are_lost() {
    init_logging();
    let result = must_pass(&Scenario::with_large_files());
    let met = |what: &str| result.save_fault_hits.get(what).copied().unwrap_or(0);
    assert_eq!((met("Base Lost"), met("Complete Lost")), (6, 1));
    assert_eq!(result.uploads, 0, "parts were left behind");
    assert!(result.packs > 3 && result.full_snapshots > 3);
}
