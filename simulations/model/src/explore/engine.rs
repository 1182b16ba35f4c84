//! Searches all states of a model breadth first, so the first way it finds to a broken property is a
//! shortest one.
//!
//! In: a [`Model`]. Out: a [`Search`] with the number of states, the situations reached, and the steps to
//! the first broken property. States are compared as a whole and not by their hash, so two states are never
//! confused. They are stored in the order of their discovery, so the list of states is also the queue.

use std::{
    hash::{Hash, Hasher},
    time::{Duration, Instant},
};

/// Five times the depth of any sub-model. A deeper search repeats steps that each give a new state, such as two writes
/// that undo each other, and would fill the memory.
const MAX_DEPTH: u32 = 200;
const ENDLESS: &str = "the search must end";

/// A model that can be explored.
pub(super) trait Model {
    /// Everything that influences what can happen next.
    type State: Clone + Eq + Hash;
    /// One thing that can happen.
    type Action: Copy;

    /// The first state.
    fn init(&self) -> Self::State;
    /// Adds everything that can happen in `state`.
    fn actions(&mut self, state: &Self::State, into: &mut Vec<Self::Action>);
    /// The state after `action`; `None`: the action changes nothing.
    fn next(
        &mut self,
        state: &Self::State,
        action: Self::Action,
    ) -> Option<SearchStep<Self::State>>;
    /// The name of an invariant that `state` breaks, and the situations that it shows, one bit each.
    fn check(&mut self, state: &Self::State) -> (Option<&'static str>, u64);
}

/// The result of an action.
#[derive(Clone, Debug)]
pub(super) struct SearchStep<S> {
    /// The new state.
    pub(super) state: S,
    /// The situations that the step itself shows.
    pub(super) coverage: u64,
    /// The name of an invariant that the step itself breaks.
    pub(super) broken: Option<&'static str>,
}

/// The result of a search.
#[derive(Clone, Debug)]
pub(super) struct Search<A> {
    /// The number of different states.
    pub(super) unique: u64,
    /// The number of states that were generated, duplicates included.
    pub(super) generated: u64,
    /// The number of steps to the last state.
    pub(super) depth: u32,
    /// All situations that were reached.
    pub(super) coverage: u64,
    /// Whether all states were visited. If not, the bound on states was reached.
    pub(super) exhausted: bool,
    /// The broken invariant, and a shortest way to it.
    pub(super) broken: Option<(&'static str, Vec<A>)>,
    /// How long the search took.
    pub(super) took: Duration,
}

/// The visited states in the order of their discovery, with a hash table to find them.
struct Visited<S> {
    states: Vec<S>,
    parents: Vec<u32>,
    /// The index of a state plus one; zero: free. The length is a power of two, and at most half of it is
    /// used.
    places: Vec<u32>,
}

impl<S: Clone + Eq + Hash> Visited<S> {
    fn new() -> Self {
        Self { states: Vec::new(), parents: Vec::new(), places: vec![0; 1 << 12] }
    }

    fn place(&self, state: &S) -> Result<usize, usize> {
        let mask = self.places.len() - 1;
        let mut hasher = Mixer(0);
        state.hash(&mut hasher);
        let mut at = hasher.finish() as usize & mask;
        loop {
            match self.places[at] {
                0 => return Err(at),
                index if self.states[index as usize - 1] == *state => return Ok(at),
                _taken => at = (at + 1) & mask,
            }
        }
    }

    /// Adds the state; `false`: it was known.
    fn insert(&mut self, state: S, parent: u32) -> bool {
        let Err(place) = self.place(&state) else { return false };
        self.states.push(state);
        self.parents.push(parent);
        self.places[place] = u32::try_from(self.states.len()).expect("fewer than 2^32 states");
        if self.states.len() * 2 > self.places.len() {
            self.grow();
        }
        true
    }

    fn grow(&mut self) {
        self.places = vec![0; self.places.len() * 2];
        for index in 0..self.states.len() {
            let (Ok(place) | Err(place)) = self.place(&self.states[index]);
            self.places[place] = index as u32 + 1;
        }
    }
}

/// A fast hash function. It does not withstand chosen input.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Mixer(u64);

impl Hasher for Mixer {
    fn write(&mut self, bytes: &[u8]) {
        for chunk in bytes.chunks(8) {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            self.write_u64(u64::from_le_bytes(word));
        }
    }

    fn write_u64(&mut self, word: u64) {
        let product = u128::from(self.0 ^ word ^ 0x9e37_79b9_7f4a_7c15) * 0xd6e8_feb8_6659_fd93;
        self.0 = product as u64 ^ (product >> 64) as u64 ^ self.0.rotate_left(23);
    }

    fn write_u8(&mut self, byte: u8) {
        self.write_u64(u64::from(byte));
    }

    fn write_u16(&mut self, word: u16) {
        self.write_u64(u64::from(word));
    }

    fn write_u32(&mut self, word: u32) {
        self.write_u64(u64::from(word));
    }

    fn write_usize(&mut self, word: usize) {
        self.write_u64(word as u64);
    }

    fn finish(&self) -> u64 {
        self.0 ^ self.0 >> 29
    }
}

/// Explores `model` until all states were visited, an invariant broke, or `bound` states were found.
pub(super) fn explore<M: Model>(model: &mut M, bound: u64) -> Search<M::Action> {
    let began = Instant::now();
    let mut visited = Visited::new();
    visited.insert(model.init(), u32::MAX);
    let mut found = Search {
        unique: 0,
        generated: 1,
        depth: 0,
        coverage: 0,
        exhausted: true,
        broken: None,
        took: Duration::ZERO,
    };
    let (mut actions, mut at, mut level_ends) = (Vec::new(), 0, 1);
    while at < visited.states.len() {
        if at == level_ends {
            level_ends = visited.states.len();
            found.depth += 1;
        }
        let state = visited.states[at].clone();
        let (broken, coverage) = model.check(&state);
        let broken = broken.or_else(|| (found.depth > MAX_DEPTH).then_some(ENDLESS));
        found.coverage |= coverage;
        if let Some((name, last)) = broken
            .map(|name| (name, None))
            .or_else(|| expand(model, &state, at as u32, &mut actions, &mut visited, &mut found))
        {
            found.broken = Some((name, steps(model, &visited, at, last)));
            break;
        }
        at += 1;
        if visited.states.len() as u64 >= bound {
            found.exhausted = false;
            break;
        }
    }
    found.unique = visited.states.len() as u64;
    found.took = began.elapsed();
    found
}

/// Adds all states that follow from one. Stops at the first step that breaks an invariant.
fn expand<M: Model>(
    model: &mut M,
    state: &M::State,
    at: u32,
    actions: &mut Vec<M::Action>,
    visited: &mut Visited<M::State>,
    found: &mut Search<M::Action>,
) -> Option<(&'static str, Option<M::Action>)> {
    actions.clear();
    model.actions(state, actions);
    for action in actions.iter().copied() {
        let Some(step) = model.next(state, action) else { continue };
        found.generated += 1;
        found.coverage |= step.coverage;
        if let Some(name) = step.broken {
            return Some((name, Some(action)));
        }
        visited.insert(step.state, at);
    }
    None
}

/// The actions that lead to the state at `at`, followed by `last`.
fn steps<M: Model>(
    model: &mut M,
    visited: &Visited<M::State>,
    mut at: usize,
    last: Option<M::Action>,
) -> Vec<M::Action> {
    let mut steps: Vec<M::Action> = last.into_iter().collect();
    while let Some(parent) = visited.parents.get(at).filter(|parent| **parent != u32::MAX) {
        let (before, after) = (&visited.states[*parent as usize], &visited.states[at]);
        let mut actions = Vec::new();
        model.actions(before, &mut actions);
        let leads = |action: &M::Action| {
            model.next(before, *action).is_some_and(|step| step.state == *after)
        };
        let action = actions.into_iter().find(leads);
        steps.push(action.expect("each state but the first was made by an action"));
        at = *parent as usize;
    }
    steps.reverse();
    steps
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two counters, each from 0 to below `end`, of which one rises in each step.
    struct Counters {
        end: u8,
        forbidden: (u8, u8),
    }

    impl Model for Counters {
        type State = (u8, u8);
        /// Whether the second counter rises.
        type Action = bool;

        fn init(&self) -> (u8, u8) {
            (0, 0)
        }

        fn actions(&mut self, _: &(u8, u8), into: &mut Vec<bool>) {
            into.extend([false, true]);
        }

        fn next(&mut self, state: &(u8, u8), second: bool) -> Option<SearchStep<(u8, u8)>> {
            let (first, second) = (state.0 + u8::from(!second), state.1 + u8::from(second));
            let step = SearchStep { state: (first, second), coverage: 0, broken: None };
            (first.max(second) < self.end).then_some(step)
        }

        fn check(&mut self, state: &(u8, u8)) -> (Option<&'static str>, u64) {
            let broken = (*state == self.forbidden).then_some("forbidden");
            (broken, u64::from(*state == (99, 99)))
        }
    }

    const NONE: (u8, u8) = (100, 100);

    #[test]
    fn every_state_is_visited_once() {
        let search = explore(&mut Counters { end: 100, forbidden: NONE }, u64::MAX);
        assert_eq!((search.unique, search.depth, search.coverage), (10_000, 198, 1));
        assert!(search.exhausted && search.broken.is_none());
    }

    #[test]
    fn the_shortest_way_to_a_broken_property_is_found() {
        let search = explore(&mut Counters { end: 100, forbidden: (1, 2) }, u64::MAX);
        let (name, steps) = search.broken.expect("the state can be reached");
        assert_eq!((name, steps.len()), ("forbidden", 3));
        assert_eq!(steps.into_iter().filter(|second| *second).count(), 2);
    }

    #[test]
    fn a_search_that_goes_too_deep_shows_its_steps() {
        let search = explore(&mut Counters { end: 200, forbidden: (200, 200) }, u64::MAX);
        let (name, steps) = search.broken.expect("the counters need 398 steps");
        assert_eq!((name, steps.len()), (ENDLESS, 201));
    }

    #[test]
    fn a_bound_is_said_to_be_one() {
        let search = explore(&mut Counters { end: 100, forbidden: NONE }, 100);
        assert!(!search.exhausted && search.unique >= 100);
    }
}
