//! Remembers what this node's checks have shown of its readiness for a restore (`docs/protocol/checks.md#ready`).

use super::promised::Promised;
use crate::{
    checks::{Check, CheckKind, CheckResult, FailedCheck, Fault, PeerPort, PeerTrust, short},
    cluster::SeatId,
    limits::Timers,
    time::{Moment, Span},
};
use alloc::{collections::BTreeMap, vec::Vec};

/// The checks of this node, and what was promised on their evidence.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Readiness {
    /// These must all have passed recently.
    pub(crate) checks: [RepeatedCheck; 4],
    /// From the last check of the node that passed.
    pub(crate) trust: PeerTrust,
    pub(crate) links: Links,
    pub(crate) promised: Promised,
}

/// The check of the links. It runs only while the cluster is not healthy, because etcd logs each such connection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Links {
    pub(crate) running: Option<(Check, Moment)>,
    /// When the last one began, and the seats that it did not reach.
    pub(crate) found: Option<(Moment, Vec<SeatId>)>,
    /// The seats whose agents did not vote when the last one began.
    pub(crate) silent: Vec<SeatId>,
    /// When an etcd was last found to run on such a seat.
    pub(crate) without_agent: BTreeMap<SeatId, Moment>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct RepeatedCheck {
    pub(crate) kind: CheckKind,
    /// The check that is running, and when it began.
    pub(crate) running: Option<(Check, Moment)>,
    ended: Option<Moment>,
    /// When the last one began that passed.
    passed: Option<Moment>,
    /// The last one that failed, and how many have in a row.
    failed: Option<(FailedCheck, u32)>,
}

impl Readiness {
    pub(crate) fn new() -> Self {
        let check =
            |kind| RepeatedCheck { kind, running: None, ended: None, passed: None, failed: None };
        let checks = [CheckKind::Node, CheckKind::Upload, CheckKind::Transfer, CheckKind::Listing]
            .map(check);
        let (trust, links, promised) = Default::default();
        Self { checks, trust, links, promised }
    }

    /// Takes the result of a check, if it is one of these. `unix`: `now` in seconds since 1970.
    pub(crate) fn take(&mut self, check: &Check, result: &CheckResult, now: Moment, unix: u64) {
        if let Some((_, began)) = self.links.running.take_if(|(running, _)| running == check) {
            let ports = if let CheckResult::Links(ports) = result { &ports[..] } else { &[] };
            let is = |id: SeatId, port| ports.contains(&(id, port));
            let runs = self.links.silent.iter().filter(|id| is(**id, PeerPort::Open));
            self.links.without_agent.extend(runs.map(|id| (*id, began)));
            let mut unreached = Vec::from_iter(check.peers.iter().map(|(id, _)| *id));
            unreached.retain(|id| !is(*id, PeerPort::Open) && !is(*id, PeerPort::Closed));
            self.links.found = Some((began, unreached));
        }
        for it in &mut self.checks {
            let Some((_, began)) = it.running.take_if(|(running, _)| running == check) else {
                continue;
            };
            it.ended = Some(now);
            if let CheckResult::Ready(trust) = result {
                self.trust = trust.clone();
            }
            if let CheckResult::Failed(_, _, why) = result {
                let (since, count) = it.failed.take().map_or((unix, 0), |(it, n)| (it.since, n));
                let (fault, why) = (Fault::Unready, short(why.clone()));
                let failure = FailedCheck { fault, base: None, since, why };
                it.failed = Some((failure, count.saturating_add(1)));
            } else {
                (it.passed, it.failed) = (Some(began), None);
            }
        }
    }

    pub(crate) fn running(&self) -> impl Iterator<Item = &Check> + Clone {
        let all = self.checks.iter().map(|it| &it.running).chain([&self.links.running]);
        all.flatten().map(|(check, _)| check)
    }

    /// One failure may be that of a busy disk or store, so it counts only when it is repeated.
    pub(crate) fn failure(&self) -> Option<&FailedCheck> {
        let mut failures = self.checks.iter().flat_map(|it| &it.failed);
        failures.find(|(_, count)| *count > 1).map(|(failure, _)| failure)
    }

    /// Whether every check has passed within the time in which a fault would have been found and confirmed.
    pub(crate) fn is_proven(&self, now: Moment, timers: &Timers) -> bool {
        let is_recent = |it: &RepeatedCheck| {
            let limit = it.period(timers) + it.kind.timeout().times(2) + timers.vote.times(2);
            it.passed.is_some_and(|at| now.since(at) <= limit)
        };
        self.failure().is_none() && self.checks.iter().all(is_recent)
    }
}

impl RepeatedCheck {
    /// Uploads and listings cost money. A check of the node starts processes, which short timers must not make its main work.
    fn period(&self, timers: &Timers) -> Span {
        if self.kind == CheckKind::Transfer {
            timers.slow_vote.times(60)
        } else if self.kind == CheckKind::Listing {
            timers.slow_vote.times(6)
        } else if self.kind == CheckKind::Upload {
            timers.slow_vote.times(2)
        } else {
            timers.reconcile.half().max(Span::seconds(10))
        }
    }

    pub(crate) fn is_due(&self, now: Moment, timers: &Timers) -> bool {
        let pause = match self.failed {
            None => self.period(timers),
            Some((_, 1)) => timers.vote,
            Some(_) => timers.reconcile.half(),
        };
        self.running.is_none() && self.ended.is_none_or(|at| now.since(at) >= pause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMERS: Timers = Timers::PRODUCTION;

    fn at(second: u64) -> Moment {
        Moment(second * 1000)
    }

    /// Runs the checks that are due; that of the node has this result.
    fn run(readiness: &mut Readiness, second: u64, of_node: &CheckResult) {
        for index in 0..readiness.checks.len() {
            let it = &mut readiness.checks[index];
            if it.is_due(at(second), &TIMERS) {
                let (kind, check) = (it.kind, Check::of_node(second, it.kind, Vec::new()));
                it.running = Some((check.clone(), at(second)));
                let result = if kind == CheckKind::Node { of_node } else { &CheckResult::Passed };
                readiness.take(&check, result, at(second), second);
            }
        }
    }

    fn full() -> CheckResult {
        CheckResult::Failed(Fault::Unready, None, "the disk is full".into())
    }

    #[test]
    fn missing_or_old_evidence_proves_nothing() {
        let mut readiness = Readiness::new();
        assert!(!readiness.is_proven(at(0), &TIMERS));
        run(&mut readiness, 0, &CheckResult::Passed);
        assert!(readiness.is_proven(at(80), &TIMERS));
        assert!(!readiness.is_proven(at(81), &TIMERS) && readiness.failure().is_none());
    }

    #[test]
    fn each_check_must_have_passed() {
        let mut passed = Readiness::new();
        run(&mut passed, 0, &CheckResult::Passed);
        for index in 0..passed.checks.len() {
            let mut readiness = passed.clone();
            readiness.checks[index].passed = None;
            assert!(!readiness.is_proven(at(0), &TIMERS), "{:?}", passed.checks[index].kind);
        }
    }

    #[test]
    fn single_failures_do_not_make_the_answer_flap() {
        let mut readiness = Readiness::new();
        for second in 0..3600 {
            let fails = second > 0 && readiness.checks[0].failed.is_none();
            run(&mut readiness, second, &if fails { full() } else { CheckResult::Passed });
            assert!(readiness.is_proven(at(second), &TIMERS), "at {second} s");
        }
    }

    #[test]
    fn a_lasting_fault_is_reported_until_a_check_passes() {
        let mut readiness = Readiness::new();
        run(&mut readiness, 0, &CheckResult::Passed);
        (1..=35).for_each(|second| run(&mut readiness, second, &full()));
        assert_eq!(readiness.failure().map(|it| it.since), Some(30));
        assert!(!readiness.is_proven(at(35), &TIMERS));
        (36..=65).for_each(|second| run(&mut readiness, second, &CheckResult::Passed));
        assert!(readiness.is_proven(at(65), &TIMERS));
    }
}
