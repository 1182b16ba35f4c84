//! Runs one seed from beginning to end.

use super::{Options, Profile, Sim};
use crate::simulate::history::EventCounts;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// The result of a run.
#[derive(Clone, Debug, PartialEq)]
pub struct RunResult {
    /// The broken invariant, or what did not recover. `None`: all is well.
    pub broken: Option<String>,
    /// The hash of all events.
    pub trace: u64,
    /// The number of events.
    pub events: u64,
    /// The simulated time, in milliseconds.
    pub simulated: u64,
    /// What happened how often.
    pub witness: EventCounts,
    /// A line for each event, if they were asked for.
    pub event_log: Vec<String>,
}

impl RunResult {
    /// The code of the broken invariant, such as `S1`. A smaller run counts only if it breaks the same one.
    pub fn invariant(&self) -> Option<&str> {
        self.broken.as_deref().map(|text| text.split([':', ' ']).next().unwrap_or(text))
    }
}

/// Runs one seed: first with faults, then until the cluster has recovered. A failed assertion in the
/// coordinator counts as a broken invariant.
pub fn run(profile: Option<Profile>, options: Options, keep_log: bool) -> RunResult {
    finish(&mut Sim::in_profile(profile, options, keep_log), run_phases)
}

/// Runs one seed with faults, leaves them unrepaired, and judges a statement of `status`. It needs the default timers.
pub fn judge_in(profile: Option<Profile>, options: Options, keep_log: bool) -> RunResult {
    let run = |taken| {
        let mut sim = Sim::in_profile(profile, options.clone(), keep_log);
        (sim.judges, sim.choice.taken) = (true, taken);
        (finish(&mut sim, Sim::judge_a_statement), sim.choice)
    };
    let (mut result, first) = run(0);
    if result.broken.is_none() {
        let others = (1..first.offered).map(|taken| run(taken).1);
        result.broken =
            super::first_choice::compare(&Vec::from_iter([first].into_iter().chain(others))).err();
    }
    result
}

fn finish(sim: &mut Sim, run: fn(&mut Sim)) -> RunResult {
    let outcome = catch_unwind(AssertUnwindSafe(|| run(sim)));
    if let Err(panic) = outcome {
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
        sim.fail(format!("panic: {}", text.unwrap_or_default()));
    }
    RunResult {
        broken: sim.broken.clone(),
        trace: sim.trace(),
        events: sim.events,
        simulated: sim.now,
        witness: sim.history.counts.clone(),
        event_log: sim.event_log.take().unwrap_or_default(),
    }
}

fn run_phases(sim: &mut Sim) {
    let until = sim.options.safety;
    while sim.step(until) {}
    if sim.broken.is_some() {
        return;
    }
    sim.end_faults();
    if let Err(missing) = sim.wait_for_recovery() {
        return sim.fail(missing);
    }
    if sim.seed.has_sites() { sim.lose_sites() } else { sim.harm_backups() }
}
