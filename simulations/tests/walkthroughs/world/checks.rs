//! Answers the agents' checks, and prints what they then promise. Only a full disk, a cut link and `damage object` fail a check.

use super::{QueuedEvent, World};
use protocol::{
    checks::{Check, CheckInput, CheckKind, CheckResult, Fault, PeerPort, PeerTrust},
    coordinator::{AgentReports, Promise},
    turn::Event,
};

/// How long a check takes, in milliseconds.
const CHECK_TIME: u64 = 50;

impl World {
    /// Deletes the votes, with the reports in them.
    pub(super) fn forget_votes(&mut self) {
        self.bucket.delete_votes();
        self.check_reports.clear();
    }

    pub(super) fn begin_checks(&mut self, index: usize) {
        let agent = &mut self.agents[index];
        let wanted = Vec::from_iter(agent.core.running_checks().cloned());
        let (process, running) =
            (agent.process, std::mem::replace(&mut agent.checks, wanted.clone()));
        for check in wanted.into_iter().filter(|it| !running.contains(it)) {
            self.push(CHECK_TIME, process, QueuedEvent::CheckEnds(check.into()));
        }
    }

    pub(super) fn end_check(&mut self, index: usize, check: Box<Check>) {
        let machine = self.agents[index].machine;
        if check.kind() == CheckKind::Look && self.faults[machine].has_hanging_looks {
            return self.push(
                CHECK_TIME,
                self.agents[index].process,
                QueuedEvent::CheckEnds(check),
            );
        }
        let port = |url: &str| {
            let at = self.machines.iter().position(|it| it.peer_url == url);
            match at.filter(|at| (*at < self.behind_link) == (machine < self.behind_link)) {
                Some(at) if self.machines[at].running().is_some() => PeerPort::Open,
                Some(_) => PeerPort::Closed,
                None => PeerPort::Unreached,
            }
        };
        let result = match check.kind() {
            CheckKind::Node if self.machines[machine].disk_full => {
                CheckResult::Failed(Fault::Unready, None, "the disk is full".into())
            }
            CheckKind::Node => CheckResult::Ready(PeerTrust::default()),
            CheckKind::Links => {
                CheckResult::Links(check.peers().iter().map(|(id, url)| (*id, port(url))).collect())
            }
            _ => match check.snapshots().find(|key| self.without_data.contains(*key)) {
                Some(key) => CheckResult::Failed(
                    Fault::Damaged,
                    Some(key.into()),
                    "its data is missing".into(),
                ),
                None => CheckResult::Passed,
            },
        };
        self.handle(index, Event::Checks(CheckInput::Ended(check, result)));
    }

    pub(super) fn promise(&self, name: &str) -> Promise {
        let machine = self.machine(name);
        let core = &self.agents.iter().find(|it| it.machine == machine).expect("it runs").core;
        let now = self.machines[machine].moment(self.now);
        core.promise(now, &AgentReports::default()).expect("it has read the records")
    }

    /// Handles `promise NAME`: what this node promises, and how many voters it says may fail.
    pub(super) fn show_promise(&mut self, name: &str) {
        let machine = self.machine(name);
        let core = &self.agents.iter().find(|it| it.machine == machine).expect("it runs").core;
        let now = self.machines[machine].moment(self.now);
        let spare = core.check_summary(now).and_then(|it| it.spare);
        let promise = format!("{:?}", self.promise(name));
        let (kind, rest) = promise.split_once('(').unwrap_or((&promise, ""));
        self.show_with(format!("{name} {kind}, spare voters {spare:?}"), rest);
    }
}
