//! Describes a counterexample in numbered lines.
//!
//! In: the actions that lead to it. Out: one line for each action, with the effects that the agent asked
//! for.

use super::{
    action::{Action, Mishap, OperatorCommand, PodChange, Raft, TurnConditions},
    machine::seat_name,
    world::{State, World},
};
use protocol::{
    registry::Change,
    turn::{Effect, TableEffect},
};

/// A write by its name.
fn name(change: &Change) -> String {
    format!("the write \"{}\"", change.name)
}

impl World {
    /// Describes these steps.
    pub(super) fn walkthrough(&mut self, steps: &[Action]) -> Vec<String> {
        let mut state = self.first.clone();
        let mut lines = Vec::new();
        for (number, action) in steps.iter().enumerate() {
            let line = self.line(&state, *action);
            let next = self.apply(&state, *action).expect("the search has taken the step").state;
            let requested = self.requested(&state, &next, *action);
            lines.push(format!("{:>3}  {line}{requested}", number + 1));
            state = next;
        }
        lines
    }

    fn machine_name(&self, state: &State, at: usize) -> String {
        self.machine(state, at).instance.0.clone()
    }

    fn effect(&self, state: &State, at: usize, index: usize) -> String {
        let effect = &self.agents.get(state.agents[at]).pending[index];
        if let Effect::Table(TableEffect::Write(change)) = effect {
            return name(change);
        }
        format!("\"{}\"", effect.name())
    }

    fn line(&self, state: &State, action: Action) -> String {
        let who = |at| self.machine_name(state, at);
        let effect = |at, index| self.effect(state, at, index);
        match action {
            Action::Turn(at, conditions) => format!("{} takes a turn{}", who(at), how(conditions)),
            Action::Command(at, command) => {
                format!("an operator asks {} to {}", who(at), order(command))
            }
            Action::Perform(at, index) => {
                format!("{}: {} is performed", who(at), effect(at, index))
            }
            Action::PerformTwice(at, index) => {
                format!(
                    "{}: {} is applied, and a copy is still under way",
                    who(at),
                    effect(at, index)
                )
            }
            Action::GiveUp(at, index) => {
                format!("{} gives up {}, which is still under way", who(at), effect(at, index))
            }
            Action::DeliverLate => {
                format!("{} arrives late", name(self.change(state.under_way)))
            }
            Action::Crash(at) => format!("{}: the agent ends", who(at)),
            Action::StartAgent(at) => format!("{}: an agent starts", who(at)),
            Action::Mishap(mishap) => self.mishap(state, mishap),
            Action::Raft(action) => self.between_members(state, action),
            Action::Pod(PodChange::Ends(at)) => format!("{}: the pod begins to end", who(at)),
            Action::Pod(PodChange::Exits(at)) => format!("{}: the pod is gone", who(at)),
            Action::Pod(PodChange::NewVolume(at)) => format!("a new volume follows {}", who(at)),
        }
    }

    fn mishap(&self, state: &State, mishap: Mishap) -> String {
        let who = |at| self.machine_name(state, at);
        match mishap {
            Mishap::PowerCut(at) => format!("{} loses power", who(at)),
            Mishap::Wipe(at) => format!("{}: the data volume is emptied", who(at)),
            Mishap::Terminate(at) => {
                format!("{} is terminated, and a new machine takes its seat", who(at))
            }
            Mishap::MoveVolume(from, to) => {
                format!("the volume of {} is mounted on {}", who(from), who(to))
            }
            Mishap::LoseRoot(at) => format!("{} loses its root disk", who(at)),
            Mishap::AskGate(at) => format!("{}: the gate lets etcd start", who(at)),
            Mishap::Fork(at) => format!("{}: the service manager starts etcd", who(at)),
        }
    }

    fn between_members(&self, state: &State, action: Raft) -> String {
        let who = |at| self.machine_name(state, at);
        match action {
            Raft::Put(at) => format!("a client writes through {}", who(at)),
            Raft::Append(from, to) => {
                format!("{}'s log reaches {}, which acknowledges it", who(from), who(to))
            }
            Raft::Commit(at) => format!("{} counts its acknowledgements", who(at)),
        }
    }

    /// The effects that an agent asked for in its turn.
    fn requested(&self, before: &State, after: &State, action: Action) -> String {
        let (Action::Turn(at, _) | Action::Command(at, _)) = action else { return String::new() };
        let had = &self.agents.get(before.agents[at]).pending;
        let new: Vec<String> = self
            .agents
            .get(after.agents[at])
            .pending
            .iter()
            .enumerate()
            .filter(|(_, pending)| !had.contains(pending))
            .map(|(index, _)| self.effect(after, at, index))
            .collect();
        if new.is_empty() { String::new() } else { format!(" and asks for {}", new.join(", ")) }
    }
}

const fn how(conditions: TurnConditions) -> &'static str {
    match conditions {
        TurnConditions::Patient => "",
        TurnConditions::Hasty => ", all timeouts have passed",
        TurnConditions::FalseVotes => ", all votes report a failure",
        TurnConditions::NoVotes | TurnConditions::Alone => ", without a vote of the others",
        TurnConditions::NoStores => ", the stores do not answer",
    }
}

fn order(command: OperatorCommand) -> String {
    match command {
        OperatorCommand::Attest(seat) => {
            format!("attest that {}'s machine is gone", seat_name(seat))
        }
        OperatorCommand::RestoreWithout(gone) => format!("restore without the first {gone} seats"),
        OperatorCommand::Remove(seat) => format!("remove {}", seat_name(seat)),
        OperatorCommand::Pause => "pause".to_owned(),
        OperatorCommand::Resume => "resume".to_owned(),
        OperatorCommand::Approve(attempt) => format!("approve attempt {attempt}"),
    }
}
