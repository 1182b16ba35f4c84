//! Checks that the explorer and the simulator notice faults in the coordinator: each
//! [mutant](protocol::mutant) has to break an invariant that holds without it.
//!
//! The explorer's sub-models are tried first, then the simulator's seeds. Before both comes the place where
//! the mutant was noticed last time, from `simulations/model/mutants.txt`. That only saves time.

use crate::{
    explore::{
        self,
        submodels::{self, SubModel},
    },
    simulate::{Options, Profile, Seed, run},
};
use protocol::mutant::Mutant;
use sim_pace::Pace;
use std::panic::catch_unwind;

/// How a mutant was noticed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MutantFound {
    /// The sub-model or the seed.
    pub by: Layer,
    /// After how many states or seeds.
    pub after: u64,
    /// The broken invariant.
    pub broken: String,
}

/// Where a mutant is tried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layer {
    /// A sub-model of the explorer.
    Explore(&'static str),
    /// A seed of the simulator.
    Simulate(u64),
    /// A seed of the profile `default`.
    SimulateDefault(u64),
}

/// How long faults happen in a seed, in minutes.
pub const MINUTES: u64 = 10;

/// How many states of a sub-model are tried for one mutant.
const STATES: u64 = 200_000;

/// Where each mutant was noticed last time.
const KNOWN: &str = include_str!("../mutants.txt");

/// The options of one seed: three, four or five members.
pub fn options(seed: u64) -> Options {
    Options::drawn(seed, Options::seats(seed), Pace::Quick, MINUTES)
}

/// Searches for an invariant that `mutant` breaks: where it was noticed last time, in every sub-model, and
/// then in `seeds` seeds.
pub fn attack(mutant: Mutant, seeds: u64) -> Option<MutantFound> {
    if let Some(kill) = known(mutant.name()).and_then(|layer| notices(mutant, layer)) {
        return Some(kill);
    }
    let models = submodels::ALL.iter().filter(|sub| !sub.breaks).map(|sub| sub.name);
    let found = models.map(Layer::Explore).find_map(|layer| notices(mutant, layer));
    found.or_else(|| {
        (0..seeds).find_map(|seed| {
            let kill = notices(mutant, Layer::Simulate(seed))?;
            Some(MutantFound { after: seed + 1, ..kill })
        })
    })
}

/// Where `mutants.txt` says that the mutant was noticed. A line is `NAME explore SUB-MODEL` or `NAME simulate
/// SEED`, followed by `default` for a mutant that is tried in that profile.
fn known(mutant: &str) -> Option<Layer> {
    let words = |line: &'static str| line.split(' ').collect::<Vec<_>>();
    KNOWN.lines().map(words).find_map(|words| match words.as_slice() {
        [name, "explore", model] if *name == mutant => Some(Layer::Explore(model)),
        [name, "simulate", seed] if *name == mutant => Some(Layer::Simulate(seed.parse().ok()?)),
        [name, "simulate", seed, "default"] if *name == mutant => {
            Some(Layer::SimulateDefault(seed.parse().ok()?))
        }
        _ => None,
    })
}

fn notices(mutant: Mutant, layer: Layer) -> Option<MutantFound> {
    // With short timers even the slow pace reads the records before they are too old.
    let pace = if mutant == Mutant::OldRecordUsed { Pace::Production } else { Pace::Quick };
    Mutant::switch(Some(mutant));
    let attacked = check(layer, pace);
    Mutant::switch(None);
    let (broken, after) = attacked?;
    // an invariant that breaks without the mutant too shows nothing
    check(layer, pace).is_none().then_some(MutantFound { by: layer, after, broken })
}

/// The broken invariant, and after how many states or seeds.
fn check(layer: Layer, pace: Pace) -> Option<(String, u64)> {
    match layer {
        Layer::Simulate(seed) => {
            let options = Options::drawn(seed, Options::seats(seed), pace, MINUTES);
            Some((run::run(options, false).broken?, 1))
        }
        Layer::SimulateDefault(number) => {
            let seed = Seed::new(number, Some(Profile::Default));
            let options = seed.options(seed.seats(), pace, MINUTES);
            Some((run::run_in(Some(Profile::Default), options, false).broken?, 1))
        }
        Layer::Explore(name) => {
            let sub = submodels::all(3).find(|sub| sub.name == name)?;
            catch_unwind(|| explored(&sub)).unwrap_or_else(|_| Some(("an assertion".into(), 0)))
        }
    }
}

fn explored(sub: &SubModel) -> Option<(String, u64)> {
    let report = explore::run(sub, Some(STATES));
    let unshown = || format!("never reaches {:?}", report.unseen);
    let broken = match &report.violation {
        Some((name, _)) => (*name).to_owned(),
        None if report.exhausted && !report.unseen.is_empty() => unshown(),
        None => return None,
    };
    Some((broken, report.unique))
}
