//! Judges what `status` says (S34). At a random moment the faults stop, and those that last stay unrepaired. Then one
//! statement of a random agent is put to the test.

use super::{
    Fault, Planned, ScheduledEvent, Sim, faults::FollowUp, lasting_faults::LastingFault,
    options::OF_SITES,
};
use protocol::{
    cluster::{blocking, quorum},
    coordinator::{AgentReports, Mode, OperatorAction, Promise},
    registry::{ApprovalReason, WaitingFor},
    time::Span,
    turn::Command,
};

/// The stated age of the evidence, in milliseconds. A fault that is younger excuses a statement.
const EVIDENCE_AGE: u64 = 125_000;
/// The same for a bucket that does not take snapshots, or does not hand them out.
const UPLOAD_AGE: u64 = 935_000;
/// How long an election may take, and how long after a failure a promise is read.
const MINUTE: u64 = 60_000;
/// How long a restore or a failover may take, with the default timers.
pub(super) const PATIENCE: u64 = 3_600_000;

#[derive(Clone, Debug)]
enum Statement {
    Serves(Span),
    Whole(Span),
    Protected,
    /// So many voters may fail.
    Spare(usize),
    /// These members may fail together.
    Site(Vec<String>),
}

impl Sim {
    /// Runs with faults, and then judges a statement.
    pub(super) fn judge_a_statement(&mut self) {
        self.options.rates.forged = 0; // a statement rests on the votes
        // A third of the runs have only the lasting faults, which the others would often hide.
        if self.rng.u8(..3) == 0 {
            self.queue.retain(|_, what| !matches!(what, ScheduledEvent::StartFault(_)));
        }
        let until = self.rng.u64(..self.options.safety);
        while self.step(until) {}
        let read_at = self.now + self.rng.u64(..3 * EVIDENCE_AGE) + self.rng.u64(..2) * UPLOAD_AGE;
        self.stop_injecting();
        if self.rng.bool() && self.present() > 0 {
            self.inject_lasting_fault();
        }
        while self.step(read_at) {}
        // The age of a fault is taken from the last event of any fault, which may be its end.
        let calm = self.now - self.history.last_fault_at;
        let refuses = self.lasting.values().any(|it| *it == LastingFault::RefusedSnapshots);
        if calm < if refuses { UPLOAD_AGE } else { EVIDENCE_AGE } {
            return self.history.count("statement: excused");
        }
        if self.rng.bool() {
            self.cause_trouble();
        }
        let readers =
            self.agents.iter().filter(|it| !it.paused && !self.machines[it.machine].frozen);
        let Some(reader) = self.rng.choice(Vec::from_iter(readers.map(|it| it.process))) else {
            return;
        };
        let (machine, actions) = self.actions_of(reader);
        if !actions.is_empty() && self.rng.bool() {
            return self.take_choice(machine, &actions);
        }
        let statements = self.statements(reader);
        let Some(statement) = self.rng.choice(statements).filter(|_| self.broken.is_none()) else {
            return self.history.count("statement: none");
        };
        self.say("", &format!("-- the agent {reader} says: {statement:?}"));
        if !self.comes_out_true(&statement) {
            self.fail(format!("S34: {statement:?} is untrue: {}", self.reasons()));
        }
    }

    /// Ends the injection, and drops the repairs that were planned.
    fn stop_injecting(&mut self) {
        self.say("", "-- no further faults, and no repairs");
        self.faults_ended = true;
        self.finish_table_restore();
        if self.sites.link_cut_until > self.now {
            self.sites.link_cut_until = u64::MAX;
        }
        self.queue.retain(|_, what| match what {
            ScheduledEvent::FollowUp(next) => matches!(**next, FollowUp::StartAfterGate(_)),
            _ => true,
        });
    }

    /// Promises are made soon after a failure, so this adds one that the votes show at once, beside the older faults.
    fn cause_trouble(&mut self) {
        let count = self.rng.usize(1..=self.options.members);
        let wipes = self.rng.bool();
        let is_up =
            |at: &usize| self.machines[*at].running().is_some() && !self.machines[*at].frozen;
        let watched = self.agents.iter().filter(|it| !it.paused).map(|it| it.machine).filter(is_up);
        for machine in self.rng.choose_multiple(Vec::from_iter(watched), count) {
            self.harm_member(machine, if wipes { Fault::Wiped } else { Fault::EtcdKilled });
        }
        let until = self.now + self.rng.u64(MINUTE / 4..MINUTE);
        while self.step(until) {}
    }

    /// An odd multiple of three selects the plain kind of each fault.
    fn harm_member(&mut self, machine: usize, fault: Fault) {
        self.history.last_fault_at = self.now;
        self.inject(machine, Planned { at: self.now, fault, pick: 0, duration: 3 * PATIENCE + 3 });
    }

    /// The machine of this agent, and the commands that it offers.
    pub(super) fn actions_of(&self, reader: u64) -> (usize, Vec<OperatorAction>) {
        let agent = &self.agents[self.agent(reader).expect("it runs")];
        let now = self.machines[agent.machine].moment(self.now);
        (agent.machine, agent.coordinator.advice(now, &self.reports_at(reader)).actions)
    }

    /// What this agent says and no recent fault excuses.
    fn statements(&self, reader: u64) -> Vec<Statement> {
        let Some(agent) = self.agent(reader).map(|at| &self.agents[at]) else { return Vec::new() };
        let (core, now) = (&agent.coordinator, self.machines[agent.machine].moment(self.now));
        let reports = self.reports_at(reader);
        let advice = core.advice(now, &reports);
        let mut all = Vec::from_iter(match core.promise(now, &reports) {
            _ if !advice.actions.is_empty() => None,
            Some(Promise::NothingToRepair) => Some(Statement::Whole(Span(0))),
            Some(Promise::ServesWithin(time)) => Some(Statement::Serves(time)),
            Some(Promise::WholeWithin(time)) => Some(Statement::Whole(time)),
            Some(_) => None,
            None => Some(Statement::Serves(Span(PATIENCE))), // "no action required", without a time
        });
        let hangs = self.lasting.values().any(|it| *it == LastingFault::HangingReads);
        if self.now - self.history.last_fault_at < if hangs { UPLOAD_AGE } else { EVIDENCE_AGE } {
            return all;
        }
        all.extend(advice.protection.gaps.is_empty().then_some(Statement::Protected));
        let Some(summary) = core.check_summary(now) else { return all };
        match summary.witness {
            Some(witness) => {
                let sites = witness.sites.into_iter().filter(|(_, may_fail)| *may_fail);
                all.extend(sites.map(|(names, _)| Statement::Site(names)));
            }
            None => all.extend(summary.spare.filter(|it| *it > 0).map(Statement::Spare)),
        }
        all
    }

    /// The reports that an agent has: its own, and those of the others whose votes it counts as fresh.
    fn reports_at(&self, reader: u64) -> AgentReports {
        let mut reports = AgentReports { unix_time: self.now / 1000, ..AgentReports::default() };
        let moment = |machine: usize| self.machines[machine].moment(self.now);
        let own = self.agent(reader).map(|at| &self.agents[at]);
        let status = own.and_then(|it| it.coordinator.status(moment(it.machine)).ok());
        for agent in &self.agents {
            let (name, now) = (&self.machines[agent.machine].name, moment(agent.machine));
            let mut members = status.iter().flat_map(|it| &it.members);
            if agent.process == reader || members.any(|it| it.name == *name && it.fresh) {
                let reasons = agent.reported.iter().cloned().chain(agent.coordinator.findings(now));
                reports.reasons.extend(reasons.map(|it| (name.clone(), it)));
                let earlier = vec![reports.backup.clone()];
                let backup = agent.coordinator.backup_state(now, reports.unix_time, earlier);
                reports.backup = backup.unwrap_or(reports.backup);
            }
        }
        reports
    }

    fn comes_out_true(&mut self, statement: &Statement) -> bool {
        let serving = |sim: &Self| {
            Vec::from_iter((0..sim.machines.len()).filter(|at| sim.takes_clients(*at)))
        };
        let serves = |sim: &Self| !serving(sim).is_empty();
        let (inc, voters) =
            (self.present(), self.records().ctrl.as_ref().map_or(0, |it| it.members.len()));
        match statement {
            Statement::Serves(time) => {
                self.history.count("statement: serves");
                self.without_an_operator(time.0, serves)
            }
            Statement::Whole(time) => {
                self.history.count("statement: whole");
                self.without_an_operator(time.0, |sim| serving(sim).len() >= sim.seats().len())
            }
            Statement::Protected => {
                self.history.count("statement: protected");
                let count = self.rng.usize(quorum(voters).max(blocking(voters))..=voters);
                for machine in self.rng.choose_multiple(serving(self), count) {
                    self.harm_member(machine, Fault::Wiped);
                }
                self.without_an_operator(PATIENCE, |sim| sim.present() > inc && serves(sim))
            }
            Statement::Spare(count) => {
                self.history.count("statement: survives");
                for machine in self.rng.choose_multiple(serving(self), *count) {
                    self.harm_member(machine, Fault::PowerCut);
                }
                self.without_an_operator(MINUTE, serves)
            }
            Statement::Site(names) => {
                self.history.count("statement: survives a site");
                let fault = OF_SITES[self.rng.usize(..3)];
                for machine in 0..self.machines.len() {
                    if names.contains(&self.machines[machine].name) {
                        self.harm_member(machine, fault);
                    }
                }
                self.without_an_operator(PATIENCE, serves)
            }
        }
    }

    fn takes_clients(&self, machine: usize) -> bool {
        let here = &self.machines[machine];
        self.serves(machine)
            && !here.frozen
            && here.running().is_some_and(|(etcd, _)| !etcd.quarantined)
    }

    /// Whether `condition` comes true in time, if only the approvals are given that the settings ask for.
    pub(super) fn without_an_operator(
        &mut self,
        within: u64,
        condition: impl Fn(&Self) -> bool,
    ) -> bool {
        let until = self.now + within;
        while !condition(self) && self.now < until && self.broken.is_none() {
            let next = until.min(self.now + 1_000);
            while self.step(next) {}
            let Some(ctrl) = self.records().ctrl.clone() else { continue };
            let is_asked = match ctrl.parked {
                Some(WaitingFor::Approval(ApprovalReason::Ask)) => self.options.mode == Mode::Ask,
                Some(WaitingFor::Approval(ApprovalReason::Loss)) => self.options.max_loss.is_some(),
                _ => false,
            };
            if is_asked && (self.now / 1_000).is_multiple_of(10) {
                self.send_command(Command::Approve { attempt: ctrl.attempt });
            }
        }
        condition(self)
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Profile, Seed, Sim};
    use sim_pace::Pace;

    #[test]
    fn statements_are_untrue_only_without_evidence() {
        let broken = |number, needs_no_evidence| {
            let profile = Some(Profile::Default);
            let options = Seed::new(number, profile).options(3, Pace::Production, 1);
            let mut sim = Sim { judges: true, ..Sim::in_profile(profile, options, false) };
            sim.backups.needs_no_evidence = needs_no_evidence;
            for machine in 0..3 {
                sim.kill_agent(machine);
                sim.start_agent(machine);
            }
            sim.judge_a_statement();
            sim.broken
        };
        for kind in ["S34: Protected", "S34: Serves"] {
            let is_found = |it: &u64| broken(*it, true).is_some_and(|why| why.starts_with(kind));
            let number = (0..200).find(is_found).expect(kind);
            assert_eq!(broken(number, false), None);
        }
    }
}
