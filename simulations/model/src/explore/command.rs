//! The command line of `explore`: explores sub-models and prints the shortest way to each broken invariant.
//!
//! In: the sub-models, the number of seats, a bound. Out: for each sub-model a line on stdout that also
//! names the bound if it was reached, and the steps to a broken invariant. Exit code 0: all results are as
//! expected; 1: at least one is not; 2: wrong usage.

#![expect(clippy::print_stdout, reason = "the report goes to stdout")]

use super::{
    SearchReport, run,
    submodels::{self, SubModel},
};
use crate::mutation_gate::{Layer, MutantFound, attack};
use clap::Parser;
use protocol::mutant::Mutant;
use std::{
    process::ExitCode,
    sync::{
        Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
    time::Instant,
};

/// The number of states with three members, so that an unintended change of the model is noticed.
const STATES: [(&str, u64); 9] = [
    ("wipes", 83_164),
    ("lies", 93_193),
    ("leaders", 135_655),
    ("late", 267_151),
    ("twice", 198_743),
    ("gates", 145_801),
    ("waking", 80_179),
    ("pauses", 10_320),
    ("perjury", 42_581),
];

/// Searches exhaustively for a way to break an invariant of the real coordinator.
#[derive(Debug, Parser)]
#[command(name = "explore")]
struct Cli {
    /// Number of seats. The sub-models of witness mode, survivor first and pods have their own.
    #[arg(long, default_value = "3", value_parser = clap::value_parser!(u8).range(3..=5))]
    members: u8,
    /// Accepted and ignored: every sub-model runs with its own faults.
    #[arg(long = "faults", hide = true, value_parser = ["all", "crash"])]
    _faults: Option<String>,
    /// Accepted and ignored.
    #[arg(long = "unreduced", hide = true)]
    _unreduced: bool,
    /// Explore only this sub-model.
    #[arg(long)]
    model: Option<String>,
    /// Stop each sub-model after this number of states.
    #[arg(long)]
    bound: Option<u64>,
    /// List the sub-models.
    #[arg(long)]
    list: bool,
    /// Put faults into the coordinator, all known ones or this one, and check that each is found.
    #[arg(long, num_args = 0..=1, default_missing_value = "all", value_name = "NAME")]
    mutants: Option<String>,
    /// For a mutant that no sub-model finds: the number of simulator seeds to run.
    #[arg(long, default_value_t = 200)]
    seeds: u64,
}

/// Runs the command.
pub fn main() -> ExitCode {
    let cli = Cli::parse();
    if let Some(name) = &cli.mutants {
        return check_mutants(name, cli.seeds);
    }
    let chosen = chosen(&cli);
    if cli.list {
        for sub in &chosen {
            println!("{:<12} {}\n{:>12} {}", sub.name, sub.covers, "", sub.bounds_in_words());
        }
        return ExitCode::SUCCESS;
    }
    if chosen.is_empty() {
        eprintln!("explore: there is no such sub-model; --list shows all");
        return ExitCode::from(2);
    }
    let began = Instant::now();
    println!("{}", HEAD);
    let reports = run_all(&chosen, cli.bound);
    let is_right = |(report, sub): &(&SearchReport, &SubModel)| {
        report.is_right(sub) && (cli.bound.is_some() || has_known_size(report, sub))
    };
    let right = reports.iter().zip(&chosen).filter(is_right).count();
    let total: u64 = reports.iter().map(|report| report.unique).sum();
    println!(
        "\n{right} of {} gave the expected result; {total} states in {:.1} s",
        chosen.len(),
        began.elapsed().as_secs_f32()
    );
    if right == chosen.len() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Compares the number of states with [`STATES`].
fn has_known_size(report: &SearchReport, sub: &SubModel) -> bool {
    let known = STATES.iter().find(|(name, _)| *name == sub.name && sub.members == 3);
    let Some((name, states)) = known else { return true };
    let is_same = report.unique == *states && (report.exhausted || sub.breaks);
    if !is_same {
        println!(
            "{name}: expected {states} states; if the model was changed on purpose, update STATES"
        );
    }
    is_same
}

/// Checks that each mutant is found by the explorer or the simulator.
fn check_mutants(name: &str, seeds: u64) -> ExitCode {
    std::panic::set_hook(Box::new(|_| {})); // the output below reports a panic as what broke
    let (mut killed, mut survived) = (0, Vec::new());
    for mutant in Mutant::ALL.iter().filter(|it| name == "all" || it.name() == name) {
        let (name, what, found) = (mutant.name(), mutant.what(), attack(*mutant, seeds));
        let Some(MutantFound { by, after, broken }) = found else {
            println!("{name:<26} SURVIVED: {what}");
            survived.push(name);
            continue;
        };
        killed += 1;
        let first = broken.lines().next().unwrap_or_default();
        match by {
            Layer::Explore(model) => {
                println!("{name:<26} explore {model}, {after} states: {first}");
            }
            Layer::Simulate(seed) | Layer::SimulateDefault(seed) => {
                println!("{name:<26} simulate {seed}, {after} seeds: {first}");
            }
        }
    }
    println!("{killed} mutants were found, {} survived: {}", survived.len(), survived.join(" "));
    if killed > 0 && survived.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

const HEAD: &str = "sub-model        states  generated depth   turns  seconds  extent and result";

fn chosen(cli: &Cli) -> Vec<SubModel> {
    let named = |sub: &SubModel| cli.model.as_ref().is_none_or(|name| *name == sub.name);
    submodels::all(usize::from(cli.members)).filter(named).collect()
}

/// Runs on two threads, and prints the reports in the order of the table.
fn run_all(chosen: &[SubModel], bound: Option<u64>) -> Vec<SearchReport> {
    let next = AtomicUsize::new(0);
    let done: Mutex<Vec<Option<SearchReport>>> = Mutex::new(vec![None; chosen.len()]);
    let work = || {
        while let Some(sub) = chosen.get(next.fetch_add(1, Ordering::Relaxed)) {
            // a sub-model that must break S1 is always explored up to that point
            let report = run(sub, bound.filter(|_| !sub.breaks));
            let at = chosen.iter().position(|other| other.name == sub.name).unwrap_or_default();
            let mut done = done.lock().expect("no thread panics while it holds the lock");
            done[at] = Some(report);
        }
    };
    thread::scope(|scope| {
        scope.spawn(work);
        work();
    });
    let done = done.into_inner().expect("no thread panicked");
    let reports: Vec<SearchReport> = done.into_iter().flatten().collect();
    for (report, sub) in reports.iter().zip(chosen) {
        print_report(report, sub);
    }
    reports
}

fn print_report(report: &SearchReport, sub: &SubModel) {
    let far = if report.exhausted && report.violation.is_none() {
        "complete".to_owned()
    } else if report.violation.is_some() {
        "up to the first broken invariant".to_owned()
    } else {
        format!("BOUND: {} states", report.unique)
    };
    println!(
        "{:<12} {:>10} {:>10} {:>5} {:>7} {:>8.1}  {far}{}",
        report.name,
        report.unique,
        report.generated,
        report.depth,
        report.turns,
        report.took.as_secs_f32(),
        result(report, sub),
    );
    println!("{:>12} {}; {}", "", sub.covers, sub.bounds_in_words());
    if let Some((name, steps)) = &report.violation {
        println!("{:>12} {name}, in {} steps:", "", steps.len());
        for line in steps {
            println!("{:>12} {line}", "");
        }
    }
}

fn result(report: &SearchReport, sub: &SubModel) -> String {
    let unseen: Vec<String> = report.unseen.iter().map(|seen| format!("{seen:?}")).collect();
    match (&report.violation, report.is_right(sub), unseen.is_empty()) {
        (Some(_), true, _) => "; broken as expected: the operator's statement was false".to_owned(),
        (Some(_), false, _) => "; BROKEN".to_owned(),
        (None, _, _) if sub.breaks => {
            "; NOT BROKEN, although the operator's statement was false".to_owned()
        }
        (None, _, false) => format!("; NOT SHOWN: {}", unseen.join(", ")),
        (None, _, true) => String::new(),
    }
}

#[test]
fn every_sub_model_is_described() {
    for sub in submodels::ALL {
        assert!(!sub.covers.is_empty() && !sub.bounds_in_words().is_empty(), "{}", sub.name);
    }
    assert!(STATES.iter().all(|(name, _)| submodels::ALL.iter().any(|sub| sub.name == *name)));
}
