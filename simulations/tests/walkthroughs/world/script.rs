//! Runs a walkthrough: lines with commands, `----`, and the expected output. If `REWRITE=1` is set, the
//! output is written to the file instead of being compared.

use super::World;
use protocol::{
    coordinator::{CloudTrust, Mode, Threshold},
    limits::Timers,
    restart::RestartMeans,
    time::Span,
};
use simulations::world::seats;
use std::collections::BTreeMap;

/// Runs a walkthrough and returns its text with the output of this run.
pub(crate) fn replay(text: &str) -> String {
    let mut world = World::new();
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
        let reply = world.reply();
        out.push_str("----\n");
        out.push_str(&reply);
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
            ("failure-period", "unset") => self.policy.confirms_early = true,
            ("member-failure-period", "unset") => self.replaces_early = true,
            ("provenance", "read") => self.reads_provenance = true,
            ("checks", "on") => self.check_reports = Some(BTreeMap::new()),
            ("pace", "fast") => self.policy.slows = false,
            ("exports", "no") => self.policy.exports = false,
            ("proven", "no") => self.policy.proven = false,
            ("seats", names) => self.policy.seats = seats(&names.split(',').collect::<Vec<_>>()),
            ("join", "automatic") => self.policy.joins = true,
            ("bootstrap", "no") => self.policy.bootstrap = false,
            _ => panic!("no such policy: {setting}"),
        }
    }

    fn reply(&mut self) -> String {
        if self.lines.is_empty() {
            return "ok\n".to_owned();
        }
        std::mem::take(&mut self.lines).into_iter().map(|line| line + "\n").collect()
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
