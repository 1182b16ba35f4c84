//! Answers the agents' checks after `policy checks=on`, and prints what they then promise. Only a full disk and a cut link
//! fail a check.

use super::{QueuedEvent, World};
use protocol::{
    checks::{Check, CheckInput, CheckKind, CheckResult, Fault, NodeKeys, PeerPort, PeerTrust},
    coordinator::{AgentReports, Coordinator},
    time::Span,
    turn::Event,
};
use std::collections::BTreeMap;

/// How long a check takes, in milliseconds.
const CHECK_TIME: u64 = 50;

impl World {
    pub(super) fn checking(&self, core: Coordinator) -> Coordinator {
        match self.check_reports {
            Some(_) => core.with_checks(Span(0), NodeKeys::default()).with_readiness(),
            None => core,
        }
    }

    /// Deletes the votes, with the reports in them.
    pub(super) fn forget_votes(&mut self) {
        self.bucket.delete_votes();
        self.check_reports = self.check_reports.take().map(|_| BTreeMap::new());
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
            _ => CheckResult::Passed,
        };
        self.handle(index, Event::Checks(CheckInput::Ended(check, result)));
    }

    /// Handles `promise NAME`: what this node promises, and how many voters it says may fail.
    pub(super) fn show_promise(&mut self, name: &str) {
        let machine = self.machine(name);
        let core = &self.agents.iter().find(|it| it.machine == machine).expect("it runs").core;
        let now = self.machines[machine].moment(self.now);
        let promise = core.promise(now, &AgentReports::default()).expect("checks are on");
        let spare = core.check_summary(now).and_then(|it| it.spare);
        self.print(name, &format!("{promise:?}, spare voters: {spare:?}"));
    }
}
