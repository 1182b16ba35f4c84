//! The command line of `explore`: explores sub-models and prints the shortest way to each broken invariant.
//!
//! In: the sub-models, the number of seats, a bound. Out: for each sub-model a line on stdout that also
//! names the bound if it was reached, and the steps to a broken invariant. Exit code 0: all results are as
//! expected; 1: at least one is not; 2: wrong usage.

#![expect(clippy::print_stdout, reason = "the report goes to stdout")]

use super::{
    SearchReport, pods, run,
    submodels::{self, SubModel},
    survivor_first, witness,
};
use crate::mutation_gate;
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

/// Searches exhaustively for a way to break an invariant of the real coordinator.
#[derive(Debug, Parser)]
#[command(name = "explore")]
struct Cli {
    /// Number of seats. The sub-models of witness mode, survivor first and pods have their own.
    #[arg(long, default_value = "3", value_parser = clap::value_parser!(u8).range(3..=5))]
    members: u8,
    /// Explore only this sub-model.
    #[arg(long)]
    model: Option<String>,
    /// Stop each sub-model after this number of states.
    #[arg(long)]
    bound: Option<u64>,
    /// List the sub-models.
    #[arg(long)]
    list: bool,
    /// Put this fault into the coordinator first. `protocol/src/mutant.rs` has the names.
    #[arg(long, value_name = "NAME", value_parser = mutant_named)]
    mutant: Option<Mutant>,
    /// Check that the sub-models catch the mutants that `mutants.txt` gives them.
    #[arg(long, exclusive = true)]
    mutants: bool,
}

/// Runs the command.
pub fn main() -> ExitCode {
    let cli = Cli::parse();
    if cli.mutants {
        return check_mutants();
    }
    Mutant::switch(cli.mutant);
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
    let right = reports.iter().zip(&chosen).filter(|(report, sub)| report.is_right(sub)).count();
    let total: u64 = reports.iter().map(|report| report.unique).sum();
    println!(
        "\n{right} of {} gave the expected result; {total} states in {:.1} s",
        chosen.len(),
        began.elapsed().as_secs_f32()
    );
    if right == chosen.len() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn mutant_named(name: &str) -> Result<Mutant, &'static str> {
    Mutant::named(name).ok_or("there is no such mutant")
}

fn check_mutants() -> ExitCode {
    let mut catchers = match mutation_gate::catchers() {
        Ok(catchers) => catchers,
        Err(error) => {
            eprintln!("explore: {error}");
            return ExitCode::FAILURE;
        }
    };
    catchers.retain(|it| !it.is_walkthrough());
    let mut survivors = 0;
    for catcher in &catchers {
        let (name, place, began) = (catcher.mutant.name(), &catcher.place, Instant::now());
        let caught = catcher.catch(|| {
            let sub = all(3).find(|sub| sub.name == place && !sub.breaks);
            let report = run(&sub.expect("there is such a sub-model"), None);
            report.violation.map(|(invariant, _)| invariant.to_owned())
        });
        survivors += usize::from(caught.is_err());
        let line = caught.map_or_else(
            |why| format!("SURVIVED {why}"),
            |()| format!("{name}: caught by {place}"),
        );
        println!("{:>5.1} s  {line}", began.elapsed().as_secs_f32());
    }
    println!("{survivors} of {} mutants survived; walkthroughs catch the others", catchers.len());
    if survivors == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

const HEAD: &str = "sub-model        states  generated depth   turns  seconds  extent and result";

fn chosen(cli: &Cli) -> Vec<SubModel> {
    let named = |sub: &SubModel| cli.model.as_ref().is_none_or(|name| *name == sub.name);
    all(usize::from(cli.members)).filter(named).collect()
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
    for sub in all(3) {
        assert!(!sub.covers.is_empty() && !sub.bounds_in_words().is_empty(), "{}", sub.name);
    }
}

/// All sub-models. Those of witness mode, survivor first and pods have their own number of seats.
fn all(members: usize) -> impl Iterator<Item = SubModel> {
    let of_own_size = witness::ALL.iter().chain(survivor_first::ALL).chain(pods::ALL);
    submodels::ALL
        .iter()
        .map(move |sub| sub.clone().with_members(members))
        .chain(of_own_size.cloned())
}
