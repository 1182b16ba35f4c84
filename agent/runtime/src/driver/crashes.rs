//! Notices that etcd keeps crashing. It is restarted so quickly that the state of the cluster does not show it.

use crate::report::units::duration;
use protocol::{
    observation::{EtcdStatus, Process},
    reason::{Reason, ReasonCode},
    time::{Moment, Span},
};

/// So many crashes within [`WINDOW`] are an event, and there is at most one such event in that time.
const CRASHES: usize = 3;
const WINDOW: Span = Span::seconds(3600);
/// A run of this length ends a series of crashes, even without a quorum.
const STEADY: Span = Span::seconds(60);
/// Each stop and start of etcd leaves its state unknown for a moment.
const DOUBT_MAX: Span = Span::seconds(15);

/// Counts the exits of etcd that neither the agent nor an operator asked for.
#[derive(Debug, Default)]
pub(super) struct CrashCounter {
    /// The agent has started etcd, or has seen it running.
    is_up: bool,
    /// The agent's last order was to stop it, and it was not seen stopped yet.
    is_stopping: bool,
    /// Observations that began before this may show the state before the last start.
    started: Moment,
    crashes: Vec<Moment>,
    /// The crashes since etcd last worked.
    in_a_row: usize,
    reported: Option<Moment>,
    /// The error of the last crash. etcd's log no longer ends with it once the next start has begun.
    error: Option<String>,
    in_doubt_since: Option<Moment>,
}

impl CrashCounter {
    pub(super) const fn stopping(&mut self) {
        self.is_stopping = true;
    }

    pub(super) const fn started(&mut self, now: Moment) {
        (self.is_up, self.is_stopping, self.started) = (true, false, now);
    }

    /// Ends a series of crashes if etcd works. A learner answers no linearizable read.
    pub(super) const fn answered(&mut self, status: &EtcdStatus) {
        if status.linearizable || (status.learner && status.applied > 0) {
            self.in_a_row = 0;
        }
    }

    /// Whether etcd has crashed at each of its last starts.
    pub(super) const fn is_looping(&self) -> bool {
        self.in_a_row >= CRASHES
    }

    /// What to report. `exit`: how etcd last ended. `doubt`: why it is unknown whether it runs.
    pub(super) fn reasons(
        &mut self,
        now: Moment,
        exit: Option<String>,
        doubt: Option<String>,
    ) -> Vec<Reason> {
        self.in_doubt_since = doubt.as_ref().map(|_| self.in_doubt_since.unwrap_or(now));
        let lasts = self.in_doubt_since.is_some_and(|it| now.since(it) >= DOUBT_MAX);
        let cause = exit
            .into_iter()
            .chain(self.error.clone())
            .reduce(|exit, error| format!("{exit}: {error}"));
        let crashes = self.is_looping().then(|| Reason::crash_loop(cause.as_deref()));
        let doubt = doubt
            .filter(|_| lasts)
            .map(|why| format!("its agent can't tell whether etcd runs: {why}"));
        crashes
            .into_iter()
            .chain(doubt.map(|text| Reason::new(ReasonCode::Retrying, text)))
            .collect()
    }

    /// Takes an observation that began at `asked`. Returns the text of an event if one is due.
    pub(super) fn observed(
        &mut self,
        asked: Moment,
        process: Process,
        error: Option<&str>,
    ) -> Option<String> {
        // systemd reports a unit that it is about to restart as neither running nor stopped
        if asked < self.started || (process == Process::Unknown && error.is_none()) {
            return None;
        }
        let was_up = std::mem::replace(&mut self.is_up, matches!(process, Process::Running { .. }));
        if (self.is_up && asked.since(self.started) >= STEADY)
            || process == Process::StoppedByOperator
        {
            self.in_a_row = 0;
        }
        if self.is_up
            || std::mem::take(&mut self.is_stopping)
            || !was_up
            || process == Process::StoppedByOperator
        {
            return None;
        }
        self.crashes.retain(|at| asked.since(*at) < WINDOW);
        self.crashes.push(asked);
        self.in_a_row += 1;
        self.error = error.map(Into::into);
        if self.crashes.len() < CRASHES || self.reported.is_some_and(|at| asked.since(at) < WINDOW)
        {
            return None;
        }
        self.reported = Some(asked);
        let within = duration(asked.since(self.crashes[0]).0.div_ceil(1000));
        let error = error.map(|error| format!("; last error: {error}")).unwrap_or_default();
        Some(format!("etcd crashed {} times in {within}{error}", self.crashes.len()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::{cluster::MemberId, example};

    /// The events for ten runs of etcd that are `apart` seconds apart.
    fn events(apart: u64, end: Process, is_ordered: bool) -> Vec<String> {
        let (mut counter, mut events) = (CrashCounter::default(), Vec::new());
        for at in (1..=10).map(|run| run * apart * 1000) {
            counter.started(Moment(at));
            events.extend(counter.observed(Moment(at - 1), Process::Stopped, None));
            if is_ordered {
                counter.stopping();
            }
            for process in [Process::Running { quarantined: false }, end, end] {
                events.extend(counter.observed(Moment(at + 1), process, Some("panic")));
            }
        }
        events
    }

    #[test]
    fn a_series_of_crashes_lasts_until_etcd_works_however_rare_the_starts_are() {
        let mut counter = CrashCounter::default();
        for at in [1, 600_000, 1_200_000].map(Moment) {
            assert!(!counter.is_looping());
            counter.started(at);
            counter.observed(at, Process::Stopped, None);
        }
        assert!(counter.is_looping());
        counter.observed(Moment(1_260_000), Process::Running { quarantined: false }, None);
        assert!(!counter.is_looping());
    }

    #[test]
    fn a_series_of_crashes_ends_once_etcd_has_quorum_or_receives_entries_as_a_learner() {
        for (linearizable, learner, applied, works) in [
            (true, false, 9, true),
            (false, true, 9, true),
            (false, true, 0, false),
            (false, false, 9, false),
        ] {
            let mut counter = CrashCounter { in_a_row: CRASHES, ..CrashCounter::default() };
            counter.answered(&EtcdStatus {
                linearizable,
                learner,
                applied,
                ..example::status(MemberId(1), 1)
            });
            assert_eq!(counter.is_looping(), !works);
        }
    }

    #[test]
    fn only_repeated_unexpected_exits_are_an_event() {
        for end in [Process::Stopped, Process::Unknown] {
            assert_eq!(events(5, end, false), ["etcd crashed 3 times in 10s; last error: panic"]);
        }
        assert_eq!(events(600, Process::Stopped, false).len(), 2);
        assert!(events(3000, Process::Stopped, false).is_empty());
        assert!(events(5, Process::Stopped, true).is_empty());
        assert!(events(5, Process::StoppedByOperator, false).is_empty());
    }

    #[test]
    fn the_cause_of_crashes_and_of_a_lasting_doubt_is_reported() {
        let mut counter = CrashCounter::default();
        let texts = |counter: &mut CrashCounter, at, doubt: Option<&str>| {
            let reasons =
                counter.reasons(Moment(at), Some("status 1".into()), doubt.map(Into::into));
            String::from_iter(reasons.into_iter().map(|it| it.text))
        };
        assert_eq!(texts(&mut counter, 0, Some("the port is open")), "");
        assert!(
            texts(&mut counter, DOUBT_MAX.0, Some("the port is open")).contains("the port is open")
        );
        for at in (0..=CRASHES as u64).map(Moment) {
            counter.observed(at, Process::Stopped, Some("address in use"));
            counter.started(at);
        }
        assert!(texts(&mut counter, 2 * DOUBT_MAX.0, None).ends_with("status 1: address in use"));
    }
}
