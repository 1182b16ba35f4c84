//! Runs a walkthrough: blocks of commands, each followed by `----` and its transcript.

use super::World;
use protocol::{
    coordinator::{CloudTrust, Mode, Threshold},
    limits::Timers,
    restart::RestartMeans,
    time::Span,
};
use sim_model::world::seats;
use std::{
    env,
    panic::{self, AssertUnwindSafe},
};

/// Runs a walkthrough and returns its text with the transcripts of this run. With `LOG=1` it prints the whole log.
pub(crate) fn replay(text: &str) -> String {
    replay_in(World::new(), text)
}

/// Runs a walkthrough for its invariants and `expect`s alone. It goes on after a `run until` that fails, because that shows
/// no harm yet, only that the run has taken another way.
pub(crate) fn replay_loosely(text: &str) {
    replay_in(World { may_stray: true, ..World::new() }, text);
}

fn replay_in(mut world: World, text: &str) -> String {
    let replayed = panic::catch_unwind(AssertUnwindSafe(|| run_blocks(&mut world, text)));
    if env::var_os("LOG").is_some() {
        eprintln!("{}\n{}", text.lines().next().unwrap_or_default(), world.log.timed());
    }
    replayed.unwrap_or_else(|failure| panic::resume_unwind(failure))
}

fn run_blocks(world: &mut World, text: &str) -> String {
    let expects = |line: &str| line.trim_start_matches("quietly ").starts_with("expect ");
    assert!(text.lines().any(expects), "the script has no `expect` that states what it shows");
    let mut out = String::new();
    for block in text.split("\n\n") {
        let block = block.trim_matches('\n');
        let verbs = block.split("\n----").next().unwrap_or(block);
        if block.is_empty() {
            continue;
        }
        if !out.is_empty() {
            out.push('\n');
        }
        out.push_str(verbs);
        out.push('\n');
        let orders: Vec<&str> = verbs.lines().filter(|line| !line.starts_with('#')).collect();
        if orders.is_empty() {
            continue;
        }
        for order in orders {
            world.run_command(order);
        }
        out.push_str("----\n");
        out.push_str(&world.log.end_block());
    }
    world.follow_advice();
    out
}

impl World {
    /// Handles `policy NAME=VALUE`.
    pub(super) fn set_policy(&mut self, setting: &str) {
        let (name, value) = setting.split_once('=').expect("name=value");
        match (name, value) {
            ("mode", "ask") => self.policy.mode = Mode::Ask,
            ("restart-means", "restore") => self.policy.restart_means = RestartMeans::Restore,
            ("mode", "off") => self.policy.mode = Mode::Off,
            ("timers", "production") => self.policy.timers = Timers::PRODUCTION,
            ("min-members", count) => self.policy.min_members = Some(number(count) as usize),
            ("max-loss", count) => self.policy.max_loss = Some(number(count)),
            ("cloud", "terminated") => self.policy.cloud = CloudTrust::Terminated,
            ("cloud", "unlisted") => self.policy.cloud = CloudTrust::Unlisted,
            ("threshold", "1/N") => self.policy.threshold = Threshold::OneNth,
            ("restore", how) => self.survivor_first = how == "survivor-first",
            ("pods", how) => self.signs_off = Some(how == "sign-off"),
            ("prepare", "off") => self.policy.prepares = false,
            ("failure-period", "set") => self.policy.confirms_early = false,
            ("member-failure-period", "set") => self.replaces_early = false,
            ("pace", "fast") => self.policy.slows = false,
            ("exports", "no") => self.policy.exports = false,
            ("proven", "no") => self.policy.proven = false,
            ("seats", names) => self.policy.seats = seats(&names.split(',').collect::<Vec<_>>()),
            ("join", "automatic") => self.policy.joins = true,
            ("bootstrap", "no") => self.policy.bootstrap = false,
            _ => panic!("no such policy: {setting}"),
        }
    }
}

/// Parses a number in a walkthrough.
pub(super) fn number(text: &str) -> u64 {
    text.parse().unwrap_or_else(|_| panic!("{text} is no number"))
}

/// Parses a time in a walkthrough, such as `35s` or `500ms`.
pub(super) fn seconds(text: &str) -> Span {
    if let Some(millis) = text.strip_suffix("ms") {
        return Span(number(millis));
    }
    let digits = text.strip_suffix('s').unwrap_or_else(|| panic!("{text} is no time: write 35s"));
    Span::seconds(number(digits))
}
