//! Runs the checks of the backups that agents ask for, and tests what they promise (S30, L12): the backups of a
//! recovered cluster are harmed, and once the checks have had their time, "protected" must be true.

use super::{ScheduledEvent, Sim};
use protocol::{
    checks::{Check, CheckInput, CheckKind, CheckReport, CheckResult, Fault, NodeKeys, PeerPort},
    cluster::{SeatId, quorum},
    coordinator::{AgentReports, CheckPolicy},
    manifest::Manifest,
    reason::{Reason, ReasonCode},
    snapshot_checks,
    time::Span,
    turn::{Command, Event, Outcome},
    vote::Vote,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The time between two tests, in milliseconds with the quick timers.
const INTERVAL: u64 = 60_000;
/// How long writes go on before the harm, so that there is a chain.
const WRITING: u64 = 50_000;
/// The time that the checks get: a test's interval, the turn of a second node, a repair, and votes at the slow pace.
const CHECKING: u64 = 300_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Harm {
    Deleted,
    DamagedBase,
    OwnKeys,
    BrokenTools,
}

/// The reports in the votes, and the harm that was done.
#[derive(Debug, Default)]
pub(super) struct Backups {
    /// The agents make no checks, so that a test can show that S30 fails without them.
    pub(super) is_unchecked: bool,
    /// They do not check their nodes, so that a test can show that S34 fails then.
    pub(super) needs_no_evidence: bool,
    pub(super) reports: BTreeMap<SeatId, CheckReport>,
    /// Regular snapshots form chains from now on: each process's chain by its name, with its objects.
    chains: Option<BTreeMap<(usize, String), Vec<String>>>,
    pub(super) is_idle: bool,
    damaged: BTreeSet<String>,
    has_own_keys: bool,
    /// The machine for whose key each object is encrypted.
    encrypted: BTreeMap<String, usize>,
    without_tools: BTreeSet<usize>,
}

/// After how many milliseconds the agent gives up a look.
const LOOK_TIMEOUT: u64 = 120_000;

impl Sim {
    pub(super) fn checks_of(&self, machine: usize) -> Option<CheckPolicy> {
        let own = Vec::from_iter(u32::try_from(machine).ok().filter(|_| self.backups.has_own_keys));
        (self.seed.has_checks() && !self.backups.is_unchecked).then(|| CheckPolicy {
            interval: Span(INTERVAL * self.options.pace.stretch()),
            keys: NodeKeys::new(own.clone(), own),
            of_node: self.seed.has_profile() && !self.backups.needs_no_evidence,
        })
    }

    /// The answer with these votes, and the reports in all of them.
    pub(super) fn with_reports(&mut self, read: Vec<Arc<Vote>>) -> Outcome {
        self.backups.reports.retain(|seat_id, _| self.bucket.vote_version(*seat_id).is_some());
        let checks =
            self.seed.is_extended().then(|| (self.backups.reports.clone(), self.now / 1000));
        let (unreadable, failed, ages) = Default::default();
        Outcome::Votes { read, unreadable, failed, ages, checks }
    }

    /// Begins the checks that an agent asks for, unless they run.
    pub(super) fn follow_check(&mut self, index: usize) {
        let agent = &mut self.agents[index];
        if agent.coordinator.running_checks().eq(&agent.checks) {
            return;
        }
        let wanted = Vec::from_iter(agent.coordinator.running_checks().cloned());
        let running = std::mem::replace(&mut agent.checks, wanted.clone());
        let process = agent.process;
        for check in wanted.into_iter().filter(|it| !running.contains(it)) {
            let longest = if check.is_test() { 3_000 * self.options.pace.stretch() } else { 300 };
            let hangs = !check.is_of_readiness()
                && self.fails_for_good(self.agents[index].machine, check.kind());
            let after = if hangs { LOOK_TIMEOUT } else { self.rng.u64(1..longest) };
            self.schedule(after, ScheduledEvent::CheckEnds { process, check: check.into() });
        }
    }

    pub(super) fn end_check(&mut self, process: u64, check: Box<Check>) {
        let Some(index) = self.agent(process) else { return };
        let result = self.check_result(self.agents[index].machine, &check);
        if check.is_test() && result == CheckResult::Passed {
            self.history.count("restore tested");
        }
        self.handle_event(index, Event::Checks(CheckInput::Ended(check, result)));
    }

    fn check_result(&mut self, machine: usize, check: &Check) -> CheckResult {
        if self.fails_for_good(machine, check.kind()) {
            return CheckResult::Failed(Fault::Unable, None, "a lasting fault".into());
        }
        if check.kind() == CheckKind::Links {
            let is_at = |at: usize, url: &str| {
                let there = &self.machines[at];
                there.peer_url == url && there.on && !there.frozen && self.is_reachable(machine, at)
            };
            let port = |url| match (0..self.machines.len()).find(|at| is_at(*at, url)) {
                Some(at) if self.machines[at].running().is_some() => PeerPort::Open,
                Some(_) => PeerPort::Closed,
                None => PeerPort::Unreached,
            };
            return CheckResult::Links(
                check.peers().iter().map(|(id, url)| (*id, port(url))).collect(),
            );
        }
        if check.kind() == CheckKind::Node {
            let is_unready =
                self.machines[machine].disk_full || self.backups.without_tools.contains(&machine);
            let failed =
                || CheckResult::Failed(Fault::Unready, None, "no room, or no tools".into());
            return if is_unready {
                failed()
            } else {
                CheckResult::Ready(self.peer_trust(machine))
            };
        }
        let needs_tools = matches!(check.kind(), CheckKind::LookWithNode | CheckKind::Rehearse);
        if !self.bucket_answers(machine)
            || (needs_tools && self.backups.without_tools.contains(&machine))
        {
            return CheckResult::Failed(Fault::Unable, None, "no bucket, or no tools".into());
        }
        if let CheckKind::List(inc) = check.kind() {
            return CheckResult::Listed(self.bucket.manifests(inc, u64::MAX, &[]));
        }
        let failure = check.snapshots().find_map(|key| {
            let fault = match self.bucket.manifest(key) {
                None => Fault::Damaged,
                Some(it) if !self.can_decrypt(machine, it) && check.is_test() => Fault::Unable,
                Some(it) if !self.can_decrypt(machine, it) => Fault::Unreadable,
                Some(it) if check.is_test() && !self.is_intact(it) => Fault::Damaged,
                Some(_) => return None,
            };
            Some(CheckResult::Failed(fault, Some(key.into()), fault.name().into()))
        });
        failure.unwrap_or(CheckResult::Passed)
    }

    fn can_decrypt(&self, machine: usize, manifest: &Manifest) -> bool {
        self.backups.encrypted.get(&manifest.data).is_none_or(|owner| *owner == machine)
    }

    fn is_intact(&self, manifest: &Manifest) -> bool {
        let mut objects = manifest.needs.iter().chain([&manifest.data]);
        self.bucket.sound(&manifest.sha256).is_some()
            && !objects.any(|key| self.backups.damaged.contains(key))
    }

    /// Makes a new snapshot part of its chain. If its content was saved before, the earlier manifest stays.
    pub(super) fn extend_chain(
        &mut self,
        machine: usize,
        chain: Option<String>,
        manifest: &mut Manifest,
    ) {
        let Some(chains) = &mut self.backups.chains else { return };
        if let Some(earlier) = self.bucket.manifest(&manifest.key()) {
            return manifest.clone_from(earlier);
        }
        if let Some(name) = chain {
            let objects = chains.entry((machine, name)).or_default();
            manifest.needs.clone_from(objects);
            objects.push(manifest.data.clone());
        }
        if self.backups.has_own_keys {
            self.backups.encrypted.insert(manifest.data.clone(), machine);
        }
    }

    /// The last part of a quarter of the seeds that have checks.
    pub(super) fn harm_backups(&mut self) {
        let serves = (0..self.machines.len()).any(|at| self.serves(at));
        if !self.seed.has_checks() || !(self.options.seed / 5).is_multiple_of(4) || !serves {
            return;
        }
        self.backups.chains = Some(BTreeMap::new());
        self.run_for(WRITING);
        // A pause may have outlasted the faults, and no test runs during one.
        if self.records().ctrl.as_ref().is_some_and(|ctrl| ctrl.paused.is_some()) {
            self.send_command(Command::Resume);
        }
        let all =
            [Harm::Deleted, Harm::DamagedBase, Harm::DamagedBase, Harm::OwnKeys, Harm::BrokenTools];
        let harm = all[self.rng.usize(..all.len())];
        self.backups.is_idle = self.rng.bool();
        self.run_for(WRITING / 2);
        self.say("", &format!("-- harm to the backups: {harm:?}"));
        self.harm(harm);
        if self.rng.bool() {
            self.send_command(Command::Save);
        }
        self.run_for(WRITING / 2);
        self.backups.is_idle = true;
        self.run_for(CHECKING);
        self.check_protection(harm);
    }

    fn run_for(&mut self, millis: u64) {
        let until = self.now + millis * self.options.pace.stretch();
        while self.step(until) {}
    }

    fn harm(&mut self, harm: Harm) {
        let machines = Vec::from_iter(self.agents.iter().map(|it| it.machine));
        match harm {
            Harm::Deleted => {
                self.bucket.delete_manifests();
                self.backups.chains = Some(BTreeMap::new()); // a save notices that its chain is gone
            }
            Harm::DamagedBase => {
                let newest = self.trusted_snapshots().pop();
                let base = newest.map(|it| it.needs.first().unwrap_or(&it.data).clone());
                self.backups.damaged.extend(base);
            }
            Harm::OwnKeys => {
                self.backups.has_own_keys = true;
                for machine in machines {
                    self.kill_agent(machine);
                    self.start_agent(machine);
                }
            }
            Harm::BrokenTools => {
                let count = self.rng.usize(1..=machines.len());
                self.backups.without_tools.extend(self.rng.choose_multiple(machines, count));
            }
        }
    }

    fn trusted_snapshots(&self) -> Vec<Manifest> {
        let records = self.records();
        let Some(ctrl) = &records.ctrl else { return Vec::new() };
        let mut all = self.bucket.manifests(ctrl.inc, u64::MAX, &[]);
        all.retain(|it| snapshot_checks::is_trusted(it, &ctrl.adopted));
        all.sort_by_key(|it| (it.revision, it.applied));
        all
    }

    /// Nothing was written for minutes, so an agent that says "protected" says that every write is backed up.
    fn check_protection(&mut self, harm: Harm) {
        let serving = (0..self.machines.len()).filter(|at| self.serves(*at));
        let serving = Vec::from_iter(serving);
        let revisions =
            serving.iter().filter_map(|at| Some(self.machines[*at].running()?.1.revision()));
        let revision = revisions.max().unwrap_or(0);
        let needed = quorum(self.records().ctrl.as_ref().map_or(0, |ctrl| ctrl.members.len()));
        let can_restore = |it: &Manifest| {
            let is_able = |at: &&usize| {
                self.can_decrypt(**at, it) && !self.backups.without_tools.contains(at)
            };
            it.revision >= revision
                && self.is_intact(it)
                && serving.iter().filter(is_able).count() >= needed
        };
        let is_restorable = self.trusted_snapshots().iter().any(can_restore);
        let gaps = Vec::from_iter(
            self.agents.iter().filter(|it| serving.contains(&it.machine)).map(|agent| {
                let (now, unix_time) =
                    (self.machines[agent.machine].moment(self.now), self.now / 1000);
                let backup =
                    agent.coordinator.backup_state(now, unix_time, Vec::new()).unwrap_or_default();
                let reports = AgentReports { backup, unix_time, ..AgentReports::default() };
                agent.coordinator.advice(now, &reports).protection.gaps
            }),
        );
        if gaps.iter().any(Vec::is_empty) {
            self.history.count("protected after harm");
            if !is_restorable {
                self.fail(format!(
                    "S30: protected after {harm:?}, but revision {revision} can't be restored"
                ));
            }
        }
        let is_open =
            |gaps: &Vec<Reason>| gaps.iter().any(|it| it.code == ReasonCode::RehearsalFailed);
        if matches!(harm, Harm::Deleted | Harm::DamagedBase)
            && (!is_restorable || gaps.iter().any(is_open))
        {
            self.fail(format!("L12: the backups were not repaired after {harm:?}: {gaps:?}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Options, Sim, seed::CHECKS_FROM};
    use sim_pace::Pace;

    #[test]
    fn harmed_backups_count_as_protected_only_without_checks() {
        let broken = |is_unchecked| {
            let seeds = (0..8).map(|at| CHECKS_FROM + 20 * at);
            let run = |seed| {
                let mut sim = Sim::new(
                    Options { lost_for_good: 0, ..Options::drawn(seed, 3, Pace::Quick, 0) },
                    false,
                );
                sim.backups.is_unchecked = is_unchecked;
                (0..3).for_each(|machine| sim.kill_agent(machine));
                sim.end_faults();
                sim.wait_for_recovery().expect("the cluster is founded");
                sim.harm_backups();
                sim.broken
            };
            Vec::from_iter(seeds.filter_map(run))
        };
        assert_eq!(broken(false), Vec::<String>::new());
        assert!(broken(true).iter().any(|it| it.starts_with("S30")));
    }
}
