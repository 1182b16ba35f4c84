//! The report of a drill, as text and as JSON (`requorum.drill/1`).
//!
//! In: a finished drill. Out: stdout and, on request, a directory. Each report names the timers that its
//! figures were measured with.

use super::{
    cluster::DrillOptions,
    recording::Recording,
    timeline::Figures,
    verdict::{Check, Checks, Hash},
    writer::Writer,
};
use protocol::time::Span;
use serde::Serialize;
use serde_json::{Value, json};
use sim_pace::Pace;
use sim_stores::{stores::Stores, trouble::Trouble};
use std::fmt::Write as _;

/// Lost writes that the text lists. The JSON has all of them.
const LISTED: usize = 20;

/// An acknowledged write that is missing.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Lost {
    /// The write's number.
    pub number: u64,
    /// The revision that etcd returned for it.
    pub revision: u64,
    /// Seconds from its acknowledgement to the last failure; negative if it was acknowledged later.
    pub before_cut: f64,
}

/// One drill.
#[derive(Clone, Debug)]
pub struct Report {
    /// Name and variant.
    pub name: String,
    /// A description.
    pub shows: String,
    /// The number of members.
    pub members: usize,
    /// The timers.
    pub pace: Pace,
    /// Seconds since the last failure.
    pub figures: Figures,
    /// The number of acknowledged writes.
    pub acknowledged: usize,
    /// The number of writes without an answer.
    pub unknown: usize,
    /// Acknowledged writes that are missing.
    pub lost: Vec<Lost>,
    /// The HashKV of each member.
    pub hashes: Vec<Hash>,
    /// All checks.
    pub checks: Checks,
    /// The directory of logs and data, with `--keep`.
    pub kept: Option<String>,
    /// What each member and agent did.
    pub recording: Recording,
    /// Whether nothing delays the recovery on purpose, so that its times have goals.
    pub has_goals: bool,
}

impl Report {
    /// A report without results.
    pub fn empty(name: String, shows: &str, options: &DrillOptions) -> Self {
        Self {
            name,
            shows: shows.to_owned(),
            members: options.members,
            pace: options.pace,
            figures: Figures::default(),
            acknowledged: 0,
            unknown: 0,
            lost: Vec::new(),
            hashes: Vec::new(),
            checks: Checks::default(),
            kept: None,
            recording: Recording::default(),
            has_goals: false,
        }
    }

    /// The report of a drill whose cluster did not become healthy.
    pub(crate) fn not_started(mut self, why: &Trouble) -> Self {
        self.checks.note("the cluster started and became healthy", false, why.to_string());
        self
    }

    /// Adds how the drill ended, and what its load and its stores recorded.
    pub fn finish(&mut self, ended: &Result<(), Trouble>, load: &Writer, stores: &Stores) {
        let seen = ended.as_ref().map_or_else(ToString::to_string, |()| "done".to_owned());
        self.checks.note("the drill ran to its end", ended.is_ok(), seen);
        if !stores.is_outside() {
            let refused = stores.refused();
            self.checks.equal("no call needed more than deploy/iam allows", &refused, &Vec::new());
        }
        let history = load.so_far();
        self.recording.add_writes(&history);
        self.acknowledged = history.acks.len();
        self.unknown = history.unknown.len();
    }

    /// How long etcd was down and what was lost, as far as the drill measured it.
    pub fn summary(&self) -> Vec<String> {
        let mut lines = Vec::new();
        if let Some(seconds) = self.figures.first_write {
            lines.push(format!(
                "Downtime:  {seconds:.1} s from the failure to the next acknowledged write."
            ));
        }
        if self.figures.fence.is_some() && self.pace == Pace::Quick {
            let [quick, usual] = [self.pace, Pace::Production].map(|pace| {
                let timers = pace.timers();
                format!("{} or {}", timers.confirm_early().0 / 1000, timers.confirm.0 / 1000)
            });
            lines.push(format!(
                "           Drills use short timers: agents confirm a loss for {quick} s instead of {usual} s."
            ));
        }
        // without hashes the writes were not compared
        if !self.hashes.is_empty() {
            let (lost, all) = (self.lost.len(), self.acknowledged);
            let oldest = self.lost.iter().map(|lost| lost.before_cut).fold(0.0, f64::max);
            let when = if oldest > 0.0 {
                format!(", the oldest from {oldest:.3} s before the failure")
            } else {
                String::new()
            };
            lines.push(format!("Data lost: {lost} of {all} acknowledged writes{when}."));
        }
        lines
    }

    /// The report as text.
    pub fn text(&self) -> String {
        let mut out = String::new();
        let _ = self.write(&mut out); // writing to a String can't fail
        out
    }

    fn write(&self, out: &mut String) -> std::fmt::Result {
        writeln!(out, "{}   {} members, pace {}", self.name, self.members, self.pace.name())?;
        writeln!(out, "  {}\n", self.shows)?;
        let timed = self.named().iter().any(|(_, seconds)| seconds.is_some());
        for (name, seconds) in self.named().into_iter().filter(|_| timed) {
            let seconds = seconds.map_or_else(|| "-".into(), |s| format!("{s:.1} s"));
            writeln!(out, "  time to {name:<12} {seconds:>9}")?;
        }
        let lost = self.lost.len();
        writeln!(
            out,
            "{}  writes acknowledged {}, without an answer {}, acknowledged and lost {lost}",
            if timed { "\n" } else { "" },
            self.acknowledged,
            self.unknown
        )?;
        for lost in self.lost.iter().take(LISTED) {
            let Lost { number, revision, before_cut } = lost;
            writeln!(
                out,
                "    lost: write {number}, revision {revision}, {before_cut:.3} s before the failure"
            )?;
        }
        if lost > LISTED {
            writeln!(out, "    and {} more (-o json lists all)", lost - LISTED)?;
        }
        for Hash { name, revision, hash, compacted } in &self.hashes {
            writeln!(out, "  {name}  HashKV {hash:08x} at {revision}, compacted {compacted}")?;
        }
        writeln!(out)?;
        for Check { what, passed, seen } in &self.checks.0 {
            let mark = if *passed { "passed" } else { "FAILED" };
            if seen.contains('\n') {
                let block = seen.trim_end().replace('\n', "\n            ");
                writeln!(out, "  {mark}  {what}:\n            {block}")?;
            } else {
                writeln!(out, "  {mark}  {what}  ({seen})")?;
            }
        }
        if let Some(dir) = &self.kept {
            writeln!(out, "\n  kept: {dir}")?;
        }
        Ok(())
    }

    /// The report as JSON.
    pub fn json(&self) -> Value {
        let times: serde_json::Map<String, Value> =
            self.named().iter().map(|(name, s)| (name.replace(' ', "_"), json!(s))).collect();
        json!({
            "scenario": self.name,
            "shows": self.shows,
            "members": self.members,
            "pace": self.pace.name(),
            "seconds_to": times,
            "acknowledged": self.acknowledged,
            "unknown": self.unknown,
            "lost": self.lost,
            "hash_kv": self.hashes,
            "checks": self.checks,
            "passed": self.checks.0.len() - self.checks.failed(),
            "failed": self.checks.failed(),
            "kept": self.kept,
        })
    }

    /// The seconds in which each milestone of [`Self::named`] should be reached with a small database: the timers that
    /// must pass, and some time for the work. They are shown, and decide nothing.
    pub(super) fn goals(&self) -> [f64; 5] {
        let timers = self.pace.timers();
        let steps = [
            timers.confirm + timers.vote.times(2) + timers.poll,
            timers.poll.times(2),
            timers.poll.times(4) + Span::seconds(2),
            timers.poll.times(6) + Span::seconds(3),
            timers.vote + timers.poll.times(2) + Span::seconds(1),
        ];
        let mut sum = Span(0);
        steps.map(|step| {
            sum = sum + step;
            sum.0 as f64 / 1000.0
        })
    }

    pub(super) const fn named(&self) -> [(&'static str, Option<f64>); 5] {
        let Figures { detect, elect, fence, restore, first_write } = self.figures;
        [
            ("detect", detect),
            ("elect", elect),
            ("fence", fence),
            ("restore", restore),
            ("first write", first_write),
        ]
    }
}

/// The number of checks that passed and that failed, in all reports.
pub fn totals(reports: &[Report]) -> (usize, usize) {
    let failed: usize = reports.iter().map(|report| report.checks.failed()).sum();
    let all: usize = reports.iter().map(|report| report.checks.0.len()).sum();
    (all - failed, failed)
}

/// All reports as one document.
pub fn document(reports: &[Report]) -> Value {
    let (passed, failed) = totals(reports);
    let runs: Vec<Value> = reports.iter().map(Report::json).collect();
    json!({ "schema": "requorum.drill/1", "runs": runs, "passed": passed, "failed": failed })
}

/// The last line of the output.
pub fn closing(reports: &[Report]) -> String {
    let (passed, failed) = totals(reports);
    format!("{passed} passed, {failed} failed")
}
