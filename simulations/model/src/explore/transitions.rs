//! Computes the state that follows from an action.
//!
//! In: a state, and an action that can happen in it. Out: the next state, the situations that the step
//! shows, and the invariant that it breaks, if any.

use super::{
    action::{Action, Mishap, OperatorCommand, TurnConditions},
    agent::failed,
    coverage::Coverage,
    engine::SearchStep,
    etcd::Run,
    faults::FaultKind,
    machine::{ModelMachine, ModelVolume, instance},
    turn_invariants::FORBIDDEN_START,
    world::{Answer, MACHINES, State, World},
};
use protocol::{
    observation::PersistentState,
    registry::{Row, WriteOutcome},
    turn::{Effect, FailureKind, MachineEffect, Outcome, TableEffect},
};

pub(super) type After = Option<SearchStep<State>>;

pub(super) fn step(state: State) -> After {
    Some(SearchStep { state, coverage: 0, broken: None })
}

impl World {
    /// Applies `action` to `before`.
    pub(super) fn apply(&mut self, before: &State, action: Action) -> After {
        match action {
            Action::Turn(at, conditions) => self.take(before, at, conditions, None),
            Action::Command(at, command) => self.give_command(before, at, command),
            Action::Perform(at, index) => self.perform(before, at, index),
            Action::PerformTwice(at, index) => {
                let mut state = spend(before, FaultKind::RepeatedWrite)?;
                self.put_under_way(&mut state, at, index);
                self.perform(&state, at, index)
            }
            Action::GiveUp(at, index) => {
                let mut state = spend(before, FaultKind::LateWrite)?;
                self.put_under_way(&mut state, at, index);
                self.answer(&mut state, at, index, Answer::Written(WriteOutcome::Unknown));
                step(state)
            }
            Action::DeliverLate => {
                let after =
                    self.write(&State { under_way: 0, ..before.clone() }, before.under_way)?;
                Some(SearchStep { coverage: after.coverage | Coverage::LateWrite.bit(), ..after })
            }
            Action::Crash(at) => {
                let mut state = spend(before, FaultKind::Crash)?;
                state.agents[at] = 0;
                step(state)
            }
            Action::StartAgent(at) => self.start_agent(before, at),
            Action::Raft(action) => self.raft(before, action),
            Action::Mishap(mishap) => self.apply_mishap(before, mishap),
            Action::Pod(change) => step(self.change_pod(before, change)),
        }
    }

    fn take(
        &mut self,
        before: &State,
        at: usize,
        conditions: TurnConditions,
        command: Option<OperatorCommand>,
    ) -> After {
        let mut state = match conditions {
            TurnConditions::Patient
            | TurnConditions::Hasty
            | TurnConditions::NoVotes
            | TurnConditions::Alone => before.clone(),
            TurnConditions::FalseVotes => spend(before, FaultKind::FalseVotes)?,
            TurnConditions::NoStores => spend(before, FaultKind::NoStores)?,
        };
        let turned = self.turn(before, at, conditions, command);
        state.agents[at] = turned.agent;
        state.machines[at] = turned.machine;
        state.bucket = turned.bucket;
        if state.agents == before.agents && state.machines == before.machines {
            return None; // the turn changed nothing
        }
        let after = SearchStep { state, coverage: 0, broken: turned.broken };
        if after.broken.is_some() || !self.sub.seat_writes_at_once {
            return Some(after);
        }
        self.write_own_seat(after, at)
    }

    /// Applies the agent's write to its own seat's record at once.
    fn write_own_seat(&mut self, before: SearchStep<State>, at: usize) -> After {
        let agent = self.agents.get(before.state.agents[at]);
        let of_seat = |effect: &Effect| matches!(effect, Effect::Table(TableEffect::Write(change)) if matches!(change.record.row(), Row::Seat(_)));
        match agent.pending.iter().position(of_seat) {
            Some(index) => self.perform(&before.state, at, index),
            None => Some(before),
        }
    }

    fn give_command(&mut self, before: &State, at: usize, command: OperatorCommand) -> After {
        let (state, conditions) = match command {
            // an attestation is refused while the machine votes
            OperatorCommand::Attest(_) => {
                (spend(before, FaultKind::Attest)?, TurnConditions::NoVotes)
            }
            OperatorCommand::RestoreWithout(_) => {
                (spend(before, FaultKind::RestoreWithout)?, TurnConditions::Hasty)
            }
            OperatorCommand::Remove(_) => {
                (spend(before, FaultKind::Remove)?, TurnConditions::Hasty)
            }
            OperatorCommand::Pause => (spend(before, FaultKind::Pause)?, TurnConditions::Hasty),
            OperatorCommand::Resume | OperatorCommand::Approve(_) => {
                (before.clone(), TurnConditions::Hasty)
            }
        };
        self.take(&state, at, conditions, Some(command))
    }

    fn start_agent(&mut self, before: &State, at: usize) -> After {
        let mut state = before.clone();
        let mut machine = self.machine(&state, at).clone();
        machine.begin_process();
        state.machines[at] = self.machines.put(machine);
        state.agents[at] = self.new_agent(state.machines[at]);
        step(state)
    }

    fn answer(&mut self, state: &mut State, at: usize, index: usize, answer: Answer) {
        let key = (state.agents[at], index, answer);
        if let Some(agent) = self.answers.get(&key) {
            state.agents[at] = *agent;
            return;
        }
        let outcome = match answer {
            Answer::Done(true) => Outcome::Ok,
            Answer::Done(false) => failed(FailureKind::Unavailable),
            Answer::Written(written) => Outcome::Written(written),
        };
        let agent = self.agents.get(state.agents[at]).with_outcome(index, outcome);
        state.agents[at] = self.agents.put(agent);
        self.answers.insert(key, state.agents[at]);
    }

    /// The write under way with this index; `None`: the effect is no write.
    fn pending_write(&mut self, state: &State, at: usize, index: usize) -> Option<u32> {
        let key = (state.agents[at], index);
        if let Some(change) = self.pending_writes.get(&key) {
            return *change;
        }
        let agent = self.agents.get(state.agents[at]);
        let change = if let Effect::Table(TableEffect::Write(change)) = &agent.pending[index] {
            Some(change.clone())
        } else {
            None
        };
        let number = change.map(|change| self.tables.changes.put(change));
        self.pending_writes.insert(key, number);
        number
    }

    fn put_under_way(&mut self, state: &mut State, at: usize, index: usize) {
        state.under_way = self.pending_write(state, at, index).unwrap_or_default();
    }

    fn perform(&mut self, before: &State, at: usize, index: usize) -> After {
        if let Some(number) = self.pending_write(before, at, index) {
            let (_, written) = self.tables.write(before.table, number);
            let mut after = self.write(before, number)?;
            self.answer(&mut after.state, at, index, Answer::Written(written));
            return Some(after);
        }
        let mut state = before.clone();
        if let Effect::Etcd(call) = &self.agents.get(before.agents[at]).pending[index] {
            let changed = self.change_members(before, at, &call.clone());
            let answer = Answer::Done(changed.is_some());
            state = changed.unwrap_or(state);
            self.answer(&mut state, at, index, answer);
            return step(state);
        }
        let mut machine = self.machine(before, at).clone();
        let Effect::Machine(effect) = &self.agents.get(before.agents[at]).pending[index] else {
            return None; // nothing else is left for later
        };
        let starts = matches!(effect, MachineEffect::Start(..));
        let forbidden_start =
            starts && machine.member().is_some_and(|member| machine.is_forbidden(member.inc));
        let able = machine.perform(effect);
        state.machines[at] = self.machines.put(machine);
        self.answer(&mut state, at, index, Answer::Done(able));
        Some(SearchStep { state, coverage: 0, broken: forbidden_start.then_some(FORBIDDEN_START) })
    }

    /// Applies a write to the lock table.
    fn write(&mut self, before: &State, change: u32) -> After {
        let (table, written) = self.tables.write(before.table, change);
        let state = State { table, ..before.clone() };
        let (coverage, broken) = if written == WriteOutcome::Applied {
            super::writes::written(self, before, &state, change)
        } else {
            (Coverage::Refused.bit(), None)
        };
        Some(SearchStep { state, coverage, broken })
    }

    pub(super) fn alter(
        &mut self,
        before: &State,
        at: usize,
        change: impl FnOnce(&mut ModelMachine),
    ) -> State {
        let mut machine = self.machine(before, at).clone();
        change(&mut machine);
        let mut state = before.clone();
        state.machines[at] = self.machines.put(machine);
        state
    }

    /// Ends etcd and the agent on a machine, and then changes the machine.
    pub(super) fn power_off(
        &mut self,
        before: &State,
        at: usize,
        change: impl FnOnce(&mut ModelMachine),
    ) -> State {
        let mut state = self.alter(before, at, |machine| {
            machine.end_etcd();
            change(machine);
        });
        state.agents[at] = 0;
        state
    }

    /// Applies a failure of a machine, or what its service manager does.
    fn apply_mishap(&mut self, before: &State, mishap: Mishap) -> After {
        let state = match mishap {
            Mishap::PowerCut(at) => {
                self.power_off(&spend(before, FaultKind::PowerCut)?, at, |_| ())
            }
            Mishap::Wipe(at) => self.alter(&spend(before, FaultKind::Wipe)?, at, |machine| {
                machine.end_etcd();
                machine.volume = machine.volume.take().map(|volume| ModelVolume::empty(volume.fs));
            }),
            Mishap::Terminate(at) => {
                let before = spend(before, FaultKind::Terminate)?;
                let mut state = self.power_off(&before, at, |machine| machine.gone = true);
                let new = self.sub.members + at;
                if new < MACHINES {
                    let machine = ModelMachine::new(at, instance(new, self.sub.members).0);
                    state.machines[new] = self.machines.put(machine);
                }
                state
            }
            Mishap::MoveVolume(from, to) => {
                let volume = self.machine(before, from).volume.clone();
                let emptied = |machine: &mut ModelMachine| machine.volume = None;
                let state = self.alter(&spend(before, FaultKind::MoveVolume)?, from, emptied);
                self.alter(&state, to, |machine| machine.volume = volume)
            }
            Mishap::LoseRoot(at) => {
                let loses = |machine: &mut ModelMachine| machine.root = PersistentState::default();
                self.power_off(&spend(before, FaultKind::LoseRoot)?, at, loses)
            }
            Mishap::AskGate(at) => {
                let state = spend(before, FaultKind::Gate)?;
                self.alter(&state, at, |machine| machine.forking = true)
            }
            Mishap::Fork(at) => self.alter(before, at, |machine| {
                machine.forking = false;
                machine.run = machine.member().map(|_| Run::new(false));
            }),
        };
        step(state)
    }
}

/// The same state with one fault fewer left; `None`: the fault may not happen.
pub(super) fn spend(state: &State, fault: FaultKind) -> Option<State> {
    Some(State { left: state.left.spend(fault)?, ..state.clone() })
}
