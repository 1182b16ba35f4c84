//! Runs the walkthroughs in `TOPIC/NAME.txt`: recorded runs of a simulated cluster with the real coordinator.
//! `world/` checks the invariants after each event.
//!
//! `WALKTHROUGH=TEXT` runs only those whose path contains TEXT. `REWRITE=1` writes the new output to the files.
//! `MUTANT=NAME` lists those that fail with that mutant, instead of testing all mutants.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "the simulated cluster handles only the cases that it needs; the coordinator lists all of them"
)]

mod world;

use protocol::mutant::Mutant;
use sim_model::mutation_gate::{self, panic_message};
use std::{
    env, fs,
    num::NonZero,
    panic,
    path::Path,
    sync::{Mutex, MutexGuard, PoisonError},
    thread,
};

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/walkthroughs");

/// A mutant is switched on for the whole process, so the tests take turns.
fn lock_mutant_switch() -> MutexGuard<'static, ()> {
    static SWITCH: Mutex<()> = Mutex::new(());
    SWITCH.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The sorted paths of the walkthroughs below [`ROOT`] that `WALKTHROUGH` selects.
fn chosen_walkthroughs() -> Vec<String> {
    let names = |folder: &Path| -> Vec<String> {
        let entries = fs::read_dir(folder)
            .unwrap_or_else(|error| panic!("{} can't be listed: {error}", folder.display()));
        let names = entries.map(|entry| entry.expect("an entry can be read").file_name());
        names.map(|name| name.into_string().expect("names are UTF-8")).collect()
    };
    let root = Path::new(ROOT);
    let topics = names(root).into_iter().filter(|topic| root.join(topic).is_dir());
    let files = topics.flat_map(|topic| {
        let names = names(&root.join(&topic)).into_iter();
        names.map(move |name| format!("{topic}/{name}"))
    });
    let text = env::var("WALKTHROUGH").unwrap_or_default();
    let mut paths =
        Vec::from_iter(files.filter(|path| path.ends_with(".txt") && path.contains(&text)));
    assert!(!paths.is_empty(), "no path below {ROOT} contains `{text}`");
    paths.sort();
    paths
}

/// Replays a walkthrough. The error says how its output differs, or which check failed.
fn run(path: &str) -> Result<(), String> {
    let file = Path::new(ROOT).join(path);
    let recorded = fs::read_to_string(&file).map_err(|error| error.to_string())?;
    let output = panic::catch_unwind(|| world::script::replay(&recorded))
        .map_err(|payload| panic_message(&*payload).to_owned())?;
    if env::var_os("REWRITE").is_some() {
        return fs::write(&file, &output).map_err(|error| error.to_string());
    }
    if output == recorded { Ok(()) } else { Err(difference(&recorded, &output)) }
}

/// The lines between the first and the last difference, ten of each text at most.
fn difference(recorded: &str, output: &str) -> String {
    let (old, new): (Vec<_>, Vec<_>) = (recorded.lines().collect(), output.lines().collect());
    let start = old.iter().zip(&new).take_while(|(old, new)| old == new).count();
    let (old, new) = (&old[start..], &new[start..]);
    let end = old.iter().rev().zip(new.iter().rev()).take_while(|(old, new)| old == new).count();
    let removed = old[..old.len() - end].iter().take(10).map(|line| format!("\n- {line}"));
    let added = new[..new.len() - end].iter().take(10).map(|line| format!("\n+ {line}"));
    format!("differs from line {} on{}", start + 1, removed.chain(added).collect::<String>())
}

#[test]
fn walkthroughs_give_the_recorded_output() {
    let _switch = lock_mutant_switch();
    let (queue, failures) = (Mutex::new(chosen_walkthroughs().into_iter()), Mutex::new(Vec::new()));
    let work = || loop {
        let Some(path) = queue.lock().expect("no thread panics").next() else { return };
        if let Err(failure) = run(&path) {
            failures.lock().expect("no thread panics").push(format!("{path}: {failure}"));
        }
    };
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, NonZero::get) {
            scope.spawn(work);
        }
    });
    let mut failures = failures.into_inner().expect("no thread panics");
    failures.sort();
    assert!(
        failures.is_empty(),
        "{} walkthroughs fail; REWRITE=1 writes the new output to their files\n\n{}",
        failures.len(),
        failures.join("\n\n")
    );
}

/// Runs a walkthrough with a mutant. It fails by a panic.
fn attack(path: &str) -> Option<String> {
    let text = fs::read_to_string(Path::new(ROOT).join(path)).expect("the walkthrough can be read");
    world::script::replay_loosely(&text);
    None
}

#[test]
fn each_mutant_is_caught() {
    let _switch = lock_mutant_switch();
    if let Ok(name) = env::var("MUTANT") {
        let mutant = Mutant::named(&name).expect("there is such a mutant");
        for path in chosen_walkthroughs() {
            if let Some(failure) = mutation_gate::failure_with(mutant, || attack(&path)) {
                eprintln!("{path}: {failure}");
            }
        }
        return;
    }
    let text = env::var("WALKTHROUGH").unwrap_or_default();
    let catchers = mutation_gate::catchers().unwrap_or_else(|error| panic!("{error}"));
    let chosen = catchers.iter().filter(|it| it.is_walkthrough() && it.place.contains(&text));
    let survivors = Vec::from_iter(chosen.filter_map(|it| it.catch(|| attack(&it.place)).err()));
    assert!(
        survivors.is_empty(),
        "mutants survive; docs/internals/testing.md says what to do\n\n{}",
        survivors.join("\n")
    );
}
