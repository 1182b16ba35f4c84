//! Runs the agents' processes, each with the real coordinator: starts, wakes and kills them, schedules the
//! effects that they ask for, and hands them the results.

use super::{Call, ScheduledEvent, Sim, perform::changes_a_store};
use crate::simulate::{late_answers::Answer, windows::ReadVotes};
use protocol::{
    checks::Check,
    coordinator::{Coordinator, Policy},
    observation::{AttemptId, LogState, ProbeResult, TableState},
    reason::{Reason, ReasonCode},
    registry::{ClusterRecord, Records},
    time::Moment,
    turn::{Command, CommandReply, Effect, Event, Lane, Outcome, RequestedEffect, Ticket, Turn},
};
use std::{rc::Rc, sync::Arc};

/// One agent process.
pub(super) struct Agent {
    pub(super) process: u64,
    pub(super) machine: usize,
    pub(super) coordinator: Coordinator,
    pub(super) paused: bool,
    wake_at: u64,
    /// The uid of the cluster it works for.
    uid: Option<Rc<str>>,
    pub(super) reasons: Vec<Reason>,
    /// Those of the last turn that had any, which the real agent reports.
    pub(super) reported: Vec<Reason>,
    /// The version of its vote's object, as it knows it.
    pub(super) vote: Option<u64>,
    /// The records that it last read, for the checks.
    pub(super) read: Option<Arc<Records>>,
    /// When it read them, or when it started.
    pub(super) read_at: u64,
    /// When it asked for them, by its own clock.
    pub(super) read_asked: Moment,
    /// The votes that it has read, for the checks.
    pub(super) votes: ReadVotes,
    /// The lanes whose effects it no longer needs.
    pub(super) cancelled: Vec<Lane>,
    /// The checks of the backups that run.
    pub(super) checks: Vec<Check>,
    pub(super) observed_quorum: bool,
    pub(super) observed_branch: bool,
    /// The records that it last read showed [another log](Sim::faces_another_log).
    pub(super) read_another_log: bool,
    /// Settings override what the agent decides for a start of etcd.
    pub(super) observed_conflict: bool,
    /// The highest fence marker on any volume that was mounted here, until the agent removed one.
    pub(super) observed_marker: Option<AttemptId>,
    /// The file system of the data directory, if there was no member in it.
    pub(super) observed_empty: Option<String>,
}

impl Agent {
    /// The cluster record as this agent last read it.
    pub(super) fn ctrl(&self) -> Option<&ClusterRecord> {
        self.read.as_ref()?.ctrl.as_ref()
    }
}

/// How long the scenario [`LateFence`](super::scenarios::Kind::LateFence) delays a call, in milliseconds.
const LATE_FENCE_DELAY: u64 = 2_300;

impl Sim {
    pub(super) fn start_agent(&mut self, machine: usize) {
        let here = &self.machines[machine];
        let runs = self.agents.iter().any(|agent| agent.machine == machine);
        if runs || !here.on || here.terminated {
            return;
        }
        self.count += 1;
        let process = self.count;
        let policy = Policy { checks: self.checks_of(machine), ..here.policy(&self.policy) };
        let coordinator = Coordinator::new(policy, self.identity(machine, process));
        let wake_at = self.now;
        let reasons = Vec::new();
        let (vote, read) = (None, None);
        self.agents.push(Agent {
            process,
            machine,
            coordinator,
            paused: false,
            wake_at,
            uid: None,
            reasons,
            reported: Vec::new(),
            vote,
            read,
            read_at: self.now,
            read_asked: Moment::default(),
            votes: ReadVotes::default(),
            cancelled: Vec::new(),
            checks: Vec::new(),
            observed_quorum: false,
            observed_branch: false,
            read_another_log: false,
            observed_conflict: false,
            observed_marker: None,
            observed_empty: None,
        });
        self.schedule(0, ScheduledEvent::Wake { process });
    }

    pub(super) fn agent(&self, process: u64) -> Option<usize> {
        self.agents.iter().position(|agent| agent.process == process)
    }

    /// Ends an agent's process. Writes that it had sent may still arrive, and changes to its machine may be
    /// half done.
    pub(super) fn kill_agent(&mut self, machine: usize) {
        let Some(index) = self.agents.iter().position(|agent| agent.machine == machine) else {
            return;
        };
        let process = self.agents.remove(index).process;
        self.withheld.retain(|(_, what)| !concerns(what, process));
        let own: Vec<(u64, u64)> = self
            .queue
            .iter()
            .filter(|(_, what)| concerns(what, process))
            .map(|(at, _)| *at)
            .collect();
        for at in own {
            let Some(what) = self.queue.remove(&at) else { continue };
            let ScheduledEvent::Perform(call) = what else { continue };
            if let Effect::Machine(effect) = &call.effect {
                if self.rng.bool() {
                    let first = self.rng.bool();
                    self.machines[machine].perform_partly(effect, first);
                }
            } else if is_sent(&call.effect) && self.rng.bool() {
                self.queue.insert(at, ScheduledEvent::Perform(call));
            }
        }
    }

    pub(super) fn wake(&mut self, process: u64) {
        let Some(index) = self.agent(process) else { return };
        if self.now >= self.agents[index].wake_at {
            self.handle_event(index, Event::Tick);
        }
    }

    pub(super) fn answer(&mut self, process: u64, lane: Lane, asked: Moment, answer: Answer) {
        let Some(index) = self.agent(process) else { return };
        let Some(answer) = self.continue_seal(index, lane, asked, answer) else { return };
        let mut outcome = self.resolve(answer.result);
        if let Outcome::Records(records) = &mut outcome {
            self.note_table_state(index, records);
        }
        let machine = self.agents[index].machine;
        let linearizable =
            self.machines[machine].login_refused.is_some() && self.is_linearizable(machine);
        let agent = &mut self.agents[index];
        if let Outcome::Records(records) = &outcome {
            (agent.read, agent.read_at) = (Some(Arc::clone(records)), self.now);
            (agent.read_asked, agent.read_another_log) = (asked, answer.shows_another_log);
        }
        if let Outcome::Votes { read, .. } = &outcome {
            agent.votes.take(asked, read);
        }
        if let Outcome::Observed(look, _) = &outcome {
            agent.observed_quorum = match &look.etcd {
                ProbeResult::Status(status) => status.linearizable,
                ProbeResult::Refused { .. } => {
                    linearizable && look.etcd.why_quorum_is_unknown().is_some()
                }
                ProbeResult::NoAnswer => false,
            };
            agent.observed_branch = answer.is_of_branch;
            agent.observed_quorum &= !answer.is_of_branch;
            agent.observed_conflict = look.conflict.is_some();
            agent.observed_marker = agent.observed_marker.max(look.persistent_state.fence_marker);
            let empty = look.data.log == LogState::Missing;
            agent.observed_empty = look.data.fs.clone().filter(|_| empty);
        }
        self.handle_event(index, Event::Done { lane, asked, outcome });
    }

    /// The agent stores the state of the lock table on its machine before the coordinator reads it. A machine
    /// without such a state takes it from the bucket.
    fn note_table_state(&mut self, index: usize, records: &mut Arc<Records>) {
        let machine = &mut self.machines[self.agents[index].machine];
        let Some(ctrl) = &records.ctrl else { return };
        machine.note_table_state(ctrl);
        if machine.memory().reached() == TableState::default() {
            let past = self.bucket.highest_state();
            if past != TableState::default() {
                Arc::make_mut(records).in_bucket = past;
            }
        }
    }

    pub(super) fn handle_event(&mut self, index: usize, event: Event) {
        let machine = self.agents[index].machine;
        let now = self.machines[machine].moment(self.now);
        let agent = &mut self.agents[index];
        let Turn { effects, cancelled, wake_at, reasons: notes, replies: told, .. } =
            agent.coordinator.turn(now, event);
        agent.cancelled = cancelled;
        let process = agent.process;
        let wait = self.machines[machine].global_duration(wake_at.since(now).0.max(1));
        let asleep_until = std::mem::replace(&mut agent.wake_at, self.now + wait);
        let before =
            std::mem::replace(&mut agent.reasons, notes.into_iter().map(|it| it.reason).collect());
        if self.judges && agent.reasons.iter().any(|it| it.code != ReasonCode::Blind) {
            agent.reported.clone_from(&agent.reasons);
        }
        if agent.uid.as_deref() != agent.coordinator.uid() {
            agent.uid = agent.coordinator.uid().map(Rc::from);
        }
        let uid = agent.uid.clone().unwrap_or_default();
        // otherwise it is scheduled already
        if asleep_until != self.now + wait {
            self.schedule(wait, ScheduledEvent::Wake { process });
        }
        self.log_reasons(index, &before);
        self.follow_check(index);
        for (_, reply) in told {
            self.log_reply(&reply);
        }
        for RequestedEffect { effect, why, .. } in effects {
            self.check_request(index, &effect);
            self.check_pace(index, now, &effect, why.map(|it| it.reason.code));
            self.check_window(index, now, &effect);
            let lane = effect.lane();
            let after = self.one_way_delay(machine, &effect);
            let uid = Rc::clone(&uid);
            let call = Call { process, machine, uid, lane, asked: now, effect };
            self.schedule(after, ScheduledEvent::Perform(Box::new(call)));
        }
        if self.is_ending(process) && self.agents[index].coordinator.may_exit(now) {
            self.remove_pod(machine);
        }
    }

    /// Adds the agent's new reasons to the event log. They are not part of the hash.
    fn log_reasons(&mut self, index: usize, before: &[Reason]) {
        let Some(event_log) = &mut self.event_log else { return };
        let agent = &self.agents[index];
        let fresh = agent.reasons.iter().filter(|reason| !before.contains(reason));
        for reason in
            fresh.filter(|reason| !matches!(reason.code, ReasonCode::Blind | ReasonCode::LeaseHeld))
        {
            let who = &self.machines[agent.machine].instance;
            let (at, code) = (self.now, reason.code.name());
            event_log.push(format!(
                "{:>8}.{:03} {who:<4}   ({code} {})",
                at / 1000,
                at % 1000,
                reason.text
            ));
        }
    }

    /// How long a call takes in one direction, in milliseconds.
    pub(super) fn one_way_delay(&mut self, machine: usize, effect: &Effect) -> u64 {
        let (least, most) = self.options.latency;
        let base = self.rng.u64(least..=most);
        let slow = !self.faults_ended && self.rng.u64(0..1000) < self.options.rates.slow;
        // an older copy of a disk is recognized only if the lock table answers in time
        if slow && !self.machines[machine].dir().older {
            return base + self.rng.u64(0..20_000);
        }
        let scenario = self.options.scenario.as_ref();
        if scenario.is_some_and(|scenario| scenario.delays(effect, &self.progress)) {
            self.progress.started += 1; // once
            (0..self.machines.len()).for_each(|machine| self.reconnect(machine));
            return base + LATE_FENCE_DELAY;
        }
        match effect.lane() {
            Lane::Data => base + self.rng.u64(10..500),
            Lane::Draft => base + self.rng.u64(10..2_000) * self.options.pace.stretch(),
            Lane::Machine => base + self.rng.u64(1..60),
            Lane::LockTable | Lane::Votes | Lane::Observe | Lane::Etcd | Lane::Cloud => base,
        }
    }

    /// An operator sends a command to a random agent that can answer. Returns whether there was one.
    pub(super) fn send_command(&mut self, command: Command) -> bool {
        self.send_command_at(None, command)
    }

    /// The same on one machine, or on any.
    pub(super) fn send_command_at(&mut self, machine: Option<usize>, command: Command) -> bool {
        let can_answer = |agent: &Agent| {
            let is_meant = machine.is_none_or(|at| at == agent.machine);
            is_meant && !agent.paused && !self.machines[agent.machine].frozen
        };
        let reachable: Vec<usize> =
            (0..self.agents.len()).filter(|at| can_answer(&self.agents[*at])).collect();
        let Some(index) = self.rng.choice(&reachable).copied() else { return false };
        self.say("op", command.name());
        self.count += 1;
        let ticket = Ticket(self.count);
        self.handle_event(index, Event::Operator(ticket, command));
        true
    }

    fn log_reply(&mut self, reply: &CommandReply) {
        let text = match reply {
            CommandReply::Accepted(reason) => format!("accepted {}", reason.code.name()),
            CommandReply::Saved(manifest) => format!("saved: {}", manifest.key()),
            CommandReply::Refused(reason) => {
                format!("refused {}: {}", reason.code.name(), reason.text)
            }
        };
        self.say("op", &text);
        self.choice.reply = Some(reply.clone());
    }
}

fn concerns(what: &ScheduledEvent, process: u64) -> bool {
    match what {
        ScheduledEvent::Wake { process: of }
        | ScheduledEvent::Answer { process: of, .. }
        | ScheduledEvent::CheckEnds { process: of, .. } => *of == process,
        ScheduledEvent::Perform(call) => call.process == process,
        ScheduledEvent::LateWrite(_)
        | ScheduledEvent::RaftRound
        | ScheduledEvent::Message { .. }
        | ScheduledEvent::ClientWrite
        | ScheduledEvent::StartFault(_)
        | ScheduledEvent::FollowUp(_)
        | ScheduledEvent::CheckScenario => false,
    }
}

/// Whether the call changes a store or etcd, and so may take effect after its sender ended.
fn is_sent(effect: &Effect) -> bool {
    changes_a_store(effect) || effect.lane() == Lane::Etcd
}
