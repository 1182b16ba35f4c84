//! Searches exhaustively, within stated bounds, for a way to break an invariant of the real coordinator,
//! and shows the shortest one.
//!
//! In: a [`submodels::SubModel`]. Out: a [`SearchReport`]. Read `submodels` first (what is tried), then
//! `invariants` (what must hold), `agent` (how the coordinator takes a turn), `options` and `transitions`
//! (what can happen), and `engine` (the search).

mod action;
mod removal;
mod agent;
pub mod command;
pub mod coverage;
mod engine;
mod etcd;
pub mod faults;
mod interning;
mod invariants;
mod turn_invariants;
mod machine;
mod options;
pub(crate) mod pods;
mod raft;
mod store;
pub mod submodels;
mod trace;
pub(crate) mod survivor_first;
mod transitions;
mod votes;
pub(crate) mod witness;
mod world;
mod writes;

use action::Action;
use coverage::Coverage;
use engine::{Model, Search, SearchStep};
use std::time::Duration;
use submodels::SubModel;
use world::{State, World};

impl Model for World {
    type State = State;
    type Action = Action;

    fn init(&self) -> State {
        self.first.clone()
    }

    fn actions(&mut self, state: &State, into: &mut Vec<Action>) {
        self.options(state, into);
    }

    fn next(&mut self, state: &State, action: Action) -> Option<SearchStep<State>> {
        self.apply(state, action)
    }

    fn check(&mut self, state: &State) -> (Option<&'static str>, u64) {
        self.checked(state)
    }
}

/// The result of one sub-model.
#[derive(Clone, Debug)]
pub struct SearchReport {
    /// The sub-model's name.
    pub name: &'static str,
    /// The number of different states.
    pub unique: u64,
    /// The number of states that were generated, duplicates included.
    pub generated: u64,
    /// The number of steps to the last state.
    pub depth: u32,
    /// Whether all states within the bounds were visited.
    pub exhausted: bool,
    /// The number of turns that the coordinator took.
    pub turns: usize,
    /// The invariant that was broken, and the shortest way to break it, one line for each step.
    pub violation: Option<(&'static str, Vec<String>)>,
    /// The situations that had to occur and did not.
    pub unseen: Vec<Coverage>,
    /// How long the search took.
    pub took: Duration,
}

impl SearchReport {
    /// Whether the result is the expected one.
    pub fn is_right(&self, sub: &SubModel) -> bool {
        match &self.violation {
            Some((name, _)) => sub.breaks && *name == invariants::OLD_QUORUM,
            None => !sub.breaks && (self.unseen.is_empty() || !self.exhausted),
        }
    }
}

/// Explores `sub` completely, or up to `bound` states.
pub fn run(sub: &SubModel, bound: Option<u64>) -> SearchReport {
    let mut world = World::new(sub);
    let Search { unique, generated, depth, coverage, exhausted, broken, took } =
        engine::explore(&mut world, bound.unwrap_or(u64::MAX));
    let violation = broken.map(|(name, steps)| (name, world.walkthrough(&steps)));
    let unseen = |witness: &&Coverage| coverage & witness.bit() == 0;
    SearchReport {
        name: sub.name,
        unique,
        generated,
        depth,
        exhausted,
        turns: world.turns.len(),
        violation,
        unseen: sub.must_reach.iter().filter(unseen).copied().collect(),
        took,
    }
}
