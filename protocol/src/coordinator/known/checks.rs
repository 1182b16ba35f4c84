//! Remembers the checks of this agent, and the reports of the others (`docs/protocol/checks.md`).

use super::readiness::Readiness;
use crate::{
    checks::{
        Check, CheckInput, CheckKind, CheckReport, CheckResult, FailedCheck, Fault, NodeKeys,
        RestoreTest, SavedSnapshot, short,
    },
    cluster::SeatId,
    coordinator::policy::CheckPolicy,
    manifest::Manifest,
    time::{Moment, Span},
    version::EtcdVersion,
};
use alloc::{collections::BTreeMap, format, string::String, vec::Vec};

/// By how many seconds the clock of a report may be ahead. A later time would hide all tests until then.
const AHEAD_MAX: u64 = 600;

/// The checks of one agent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Checks {
    /// The time between two tests; zero: there are only those that follow a failure.
    pub(crate) interval: Span,
    pub(crate) own: CheckReport,
    pub(crate) read: BTreeMap<SeatId, CheckReport>,
    /// `own` continues the report of this seat's previous agent.
    pub(crate) has_inherited: bool,
    /// A moment, and the same in seconds since 1970.
    clock: Option<(Moment, u64)>,
    pub(crate) looking: Option<RunningCheck>,
    /// A test, or the listing before it.
    pub(crate) testing: Option<RunningCheck>,
    pub(crate) started: u64,
    /// The manifests of a listing that has just ended.
    pub(crate) listed: Option<Vec<Manifest>>,
    /// The time of the last [`CheckInput::Rehearsed`].
    rehearsed: u64,
    pub(crate) looks: Tries,
    pub(crate) tests: Tries,
    /// What the last look depended on.
    pub(crate) looked_with: Option<LookBasis>,
    /// How many voters are healthy and since when, while the cluster's state allows tests.
    pub(crate) steady: Option<(usize, Moment)>,
    /// Since when a regular test could have begun.
    pub(crate) due_since: Option<Moment>,
    pub(crate) repairs: Repairs,
    /// `None` if the agent can't make these checks, and so demands none of the others.
    pub(crate) readiness: Option<Readiness>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct RunningCheck {
    pub(crate) check: Check,
    pub(crate) began: Moment,
    pub(crate) etcd: Option<(EtcdVersion, EtcdVersion)>,
    /// When the other members were last pinged, and how many answered.
    pub(crate) pinged: Option<(Moment, usize)>,
}

/// When the last check of one kind ended, and how many have failed in a row.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Tries {
    pub(crate) ended: Option<Moment>,
    pub(crate) failed: u32,
}

/// A look is repeated at once if any of this changes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct LookBasis {
    pub(crate) keys: NodeKeys,
    pub(crate) kind: CheckKind,
    /// A node without a voter learns of an outage only from the votes.
    pub(crate) is_outage: bool,
    pub(crate) inc: u64,
    pub(crate) has_targets: bool,
    pub(crate) is_replaced: bool,
}

/// The chains that this agent has ended because a check failed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Repairs {
    pub(crate) total: u32,
    /// When the last began, and how many there have been since all checks last passed.
    pub(crate) last: Option<(Moment, u32)>,
}

impl Checks {
    pub(crate) fn new(policy: &CheckPolicy) -> Self {
        Self {
            interval: policy.interval,
            own: CheckReport { keys: policy.keys.clone(), ..CheckReport::default() },
            readiness: policy.of_node.then(Readiness::new),
            ..Self::default()
        }
    }

    /// The time in seconds since 1970; 0 until the votes have been read.
    pub(crate) fn unix(&self, now: Moment) -> u64 {
        self.clock.map_or(0, |(at, unix)| unix + now.since(at).0 / 1000)
    }

    /// Returns whether the other agents must learn of the result soon. `name`: this node's.
    pub(crate) fn take(&mut self, now: Moment, input: CheckInput, name: &str) -> bool {
        let before = self.news();
        match input {
            CheckInput::Reports(read, unix) => (self.read, self.clock) = (read, Some((now, unix))),
            CheckInput::Keys(keys) => self.own.keys = keys,
            CheckInput::Rehearsed(at) => self.take_rehearsal(at),
            CheckInput::FailedByHand(at, why) => self.take_failure_by_hand(at, why),
            CheckInput::Ended(check, result) if check.is_of_readiness() => {
                let unix = self.unix(now);
                self.readiness.iter_mut().for_each(|it| it.take(&check, &result, now, unix));
            }
            CheckInput::Ended(check, result) => {
                let slot = if check.is_look() { &mut self.looking } else { &mut self.testing };
                if let Some(running) = slot.take_if(|it| it.check == *check) {
                    self.take_result(now, &running, result, name);
                }
            }
        }
        self.news() != before
    }

    fn news(&self) -> (NodeKeys, Vec<(Fault, Option<String>)>, bool) {
        let failures = self.own.failures().map(|it| (it.fault, it.base.clone()));
        (self.own.keys.clone(), failures.collect(), self.looks.failed > 0)
    }

    /// An operator may have rehearsed any snapshot. So the result clears nothing, and the agent checks the chain in use.
    fn take_rehearsal(&mut self, at: u64) {
        if core::mem::replace(&mut self.rehearsed, at) != at {
            (self.looks.ended, self.tests.ended) = (None, None);
        }
    }

    /// Ends the running test, which may cover an older snapshot and so must not clear this failure.
    fn take_failure_by_hand(&mut self, since: u64, why: String) {
        if !self.has_inherited || core::mem::replace(&mut self.own.rehearsed, since) == since {
            return;
        }
        (self.testing, self.looks.ended, self.tests.ended) = (None, None, None);
        let failure = FailedCheck { fault: Fault::Unconfirmed, base: None, since, why: short(why) };
        self.own.failed_test.take_if(|it| it.fault == Fault::Unable);
        self.own.failed_test.get_or_insert(failure);
    }

    fn take_result(&mut self, now: Moment, ran: &RunningCheck, result: CheckResult, name: &str) {
        let (unix, check) = (self.unix(now), &ran.check);
        let (tries, recorded) = match check.is_look() {
            true => (&mut self.looks, &mut self.own.failed_look),
            false => (&mut self.tests, &mut self.own.failed_test),
        };
        let only_verified = match result {
            CheckResult::Ready(_) | CheckResult::Links(_) => return,
            CheckResult::Listed(manifests) => {
                self.listed = Some(manifests);
                return;
            }
            CheckResult::Failed(fault, key, why) => {
                // The pause that an outage of the bucket has built up would delay the test of the repair by an hour.
                let was_unable = recorded.as_ref().is_some_and(|it| it.fault == Fault::Unable);
                let is_new = check.is_test() && was_unable && fault != Fault::Unable;
                let failed = if is_new { 1 } else { tries.failed.saturating_add(1) };
                *tries = Tries { ended: Some(now), failed };
                // A look may have met a passing error of the store, or used a report that is out of date.
                if !check.is_look() || tries.failed > 1 {
                    let target = check.targets.iter().find(|it| Some(&it.key) == key.as_ref());
                    let base = target.filter(|_| fault != Fault::Unable).map(|it| it.base.clone());
                    let since = recorded.as_ref().map_or(unix, |it| it.since);
                    // A check that could not be made refutes nothing.
                    let is_known = |it: &FailedCheck| {
                        it.fault == Fault::Tools || it.may_be_damage_of(&check.targets)
                    };
                    let kept = recorded.take().filter(|it| fault == Fault::Unable && is_known(it));
                    let (fault, base) = kept.map_or((fault, base), |it| (it.fault, it.base));
                    *recorded = Some(FailedCheck { fault, base, since, why: short(why) });
                }
                return;
            }
            CheckResult::Verified(why)
                if recorded.as_ref().is_some_and(|it| it.fault == Fault::Tools) =>
            {
                let why = format!("the last restore failed, and can't be repeated: {why}");
                return self.take_result(
                    now,
                    ran,
                    CheckResult::Failed(Fault::Tools, None, why),
                    name,
                );
            }
            CheckResult::Verified(why) => Some(short(why)),
            CheckResult::Passed => (check.kind == CheckKind::Verify)
                .then(|| "a member is down, and the others must not be slowed down".into()),
        };
        *tries = Tries { ended: Some(now), failed: 0 };
        recorded.take_if(|it| it.base.is_none() || !check.targets.is_empty());
        if let Some(target) = check.targets.first().filter(|_| check.is_test()) {
            let (node, took, key) = (name.into(), now.since(ran.began), target.key.clone());
            self.own.tested =
                Some(RestoreTest { at: unix, node, took, key, only_verified, etcd: ran.etcd });
        }
    }

    /// Ends a test if fewer members answer than before.
    pub(crate) fn take_ping(&mut self, asked: Moment, answering: usize) {
        let Some(test) = &mut self.testing else { return };
        if test.pinged.replace((asked, answering)).is_some_and(|(_, before)| answering < before) {
            (self.testing, self.steady) = (None, None);
        }
    }

    /// Takes over the failures in the last report of this seat.
    pub(crate) fn inherit(&mut self, seat_id: SeatId) {
        self.has_inherited = true;
        let Some(last) = self.read.get(&seat_id).cloned() else { return };
        // An operator may have turned the tests off because they can't work on this node.
        let is_kept = |it: &FailedCheck| {
            self.interval.0 > 0 || !matches!(it.fault, Fault::Unable | Fault::Tools)
        };
        self.own.failed_test = last.failed_test.filter(is_kept);
        (self.own.failed_look, self.own.rehearsed) = (last.failed_look, last.rehearsed);
    }

    /// Adopts the newest of what any report says about the cluster. `inc`: the incarnation whose snapshots a restore
    /// would use. `saved`: further snapshots, each with whether it is a regular one.
    pub(crate) fn merge(&mut self, now: Moment, inc: u64, saved: &[(SavedSnapshot, bool)]) {
        let unix = self.unix(now);
        let all = || self.read.values().chain([&self.own]);
        let is_current = |it: &&SavedSnapshot| Manifest::inc_of(&it.key) == Some(inc);
        let own = |regular: bool| saved.iter().filter(move |it| it.1 || !regular).map(|it| &it.0);
        let regular = all().flat_map(|it| &it.regular).chain(own(true)).filter(is_current);
        let regular = regular.max_by_key(|it| (it.applied, it.taken, &it.key, it.began)).cloned();
        let latest = all().flat_map(|it| &it.latest).chain(own(false)).filter(is_current);
        let latest = latest.max_by_key(|it| (it.applied, &it.key, it.began)).cloned();
        let tested = all().flat_map(|it| &it.tested).filter(|it| it.at <= unix + AHEAD_MAX);
        let tested = tested.max_by_key(|it| (it.at, &it.node)).cloned();
        let since = all().filter_map(|it| it.tests_since).fold(unix, u64::min);
        (self.own.regular, self.own.latest, self.own.tested) = (regular, latest, tested);
        self.own.tests_since = (self.interval.0 > 0).then_some(since);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The state after tests of one snapshot with these results.
    fn after(mut checks: Checks, results: &[CheckResult]) -> Checks {
        let target = SavedSnapshot {
            key: "key".into(),
            base: "base".into(),
            applied: 1,
            taken: 1,
            began: None,
        };
        let check = Check {
            number: 1,
            kind: CheckKind::Rehearse,
            targets: [target].into(),
            is_urgent: false,
            peers: Vec::new(),
        };
        let ran = RunningCheck { check, began: Moment(0), etcd: None, pinged: None };
        for result in results {
            checks.take_result(Moment(1), &ran, result.clone(), "a");
        }
        checks
    }

    fn left_after(checks: Checks, results: &[CheckResult]) -> Option<Fault> {
        after(checks, results).own.failed_test.map(|it| it.fault)
    }

    fn failed(fault: Fault) -> CheckResult {
        CheckResult::Failed(fault, Some("key".into()), "an error".into())
    }

    #[test]
    fn a_test_that_could_not_be_made_leaves_what_is_known() {
        for fault in [Fault::Damaged, Fault::Tools] {
            assert_eq!(
                left_after(Checks::default(), &[failed(fault), failed(Fault::Unable)]),
                Some(fault)
            );
        }
        let mut checks = Checks { has_inherited: true, ..Checks::default() };
        checks.take_failure_by_hand(1, "an error".into());
        assert_eq!(left_after(checks, &[failed(Fault::Unable)]), Some(Fault::Unconfirmed));
    }

    #[test]
    fn tests_that_could_not_be_made_do_not_delay_the_test_of_a_repair() {
        let counted = |faults: &[Fault]| {
            let results = Vec::from_iter(faults.iter().copied().map(failed));
            after(Checks::default(), &results).tests.failed
        };
        assert_eq!(counted(&[Fault::Unable, Fault::Unable, Fault::Unable]), 3);
        assert_eq!(counted(&[Fault::Unable, Fault::Unable, Fault::Damaged]), 1);
        assert_eq!(counted(&[Fault::Damaged, Fault::Unable, Fault::Damaged]), 3);
    }

    #[test]
    fn only_a_restore_clears_a_failure_of_the_tools() {
        let left = |fault, then| left_after(Checks::default(), &[failed(fault), then]);
        let verified = || CheckResult::Verified("too little memory".into());
        assert_eq!(left(Fault::Tools, verified()), Some(Fault::Tools));
        assert_eq!(left(Fault::Tools, CheckResult::Passed), None);
        assert_eq!(left(Fault::Unable, verified()), None);
    }
}
