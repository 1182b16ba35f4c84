//! Lists what can happen next.
//!
//! In: a state. Out: actions.

use super::{
    action::{Action, Mishap, OperatorCommand, Raft, TurnConditions},
    faults::FaultKind,
    world::{MACHINES, State, World},
};
use protocol::{
    boot::StartDecision,
    cluster::blocking,
    start::{self, StartFacts, Starter},
    turn::{Effect, TableEffect},
};

impl World {
    /// Adds everything that can happen in `state`.
    pub(super) fn options(&self, state: &State, into: &mut Vec<Action>) {
        for at in self.present(state) {
            self.of_agent(state, at, into);
            self.of_machine(state, at, into);
            self.of_raft(state, at, into);
            self.of_pod(state, at, into);
        }
        // the resulting records are the same whichever agent gets the command
        let agent = (0..MACHINES).rev().find(|at| state.agents[*at] != 0);
        let free = |at: &usize| self.agents.get(state.agents[*at]).pending.is_empty();
        if let Some(agent) = agent.filter(free) {
            self.of_operator(state, agent, into);
        }
        if state.under_way != 0 {
            into.push(Action::DeliverLate);
        }
    }

    fn of_agent(&self, state: &State, at: usize, into: &mut Vec<Action>) {
        let left = &state.left;
        if state.agents[at] == 0 {
            if !self.machine(state, at).gone && !self.sub.lacks_agent(at) {
                into.push(Action::StartAgent(at));
            }
            return;
        }
        let agent = self.agents.get(state.agents[at]);
        for (index, effect) in agent.pending.iter().enumerate() {
            into.push(Action::Perform(at, index));
            if matches!(effect, Effect::Table(TableEffect::Write(_))) && state.under_way == 0 {
                into.extend(left.has(FaultKind::LateWrite).then_some(Action::GiveUp(at, index)));
                into.extend(
                    left.has(FaultKind::RepeatedWrite).then_some(Action::PerformTwice(at, index)),
                );
            }
        }
        if left.has(FaultKind::Crash) && !self.only_votes(state, at) {
            into.push(Action::Crash(at));
        }
        if !agent.pending.is_empty() || self.is_idle(state, at) || self.only_votes(state, at) {
            return;
        }
        into.extend([
            Action::Turn(at, TurnConditions::Patient),
            Action::Turn(at, TurnConditions::Hasty),
        ]);
        into.extend(self.sub.has_silence().then_some(Action::Turn(at, TurnConditions::Alone)));
        into.extend(
            left.has(FaultKind::FalseVotes).then_some(Action::Turn(at, TurnConditions::FalseVotes)),
        );
        into.extend(
            left.has(FaultKind::NoStores).then_some(Action::Turn(at, TurnConditions::NoStores)),
        );
    }

    fn of_operator(&self, state: &State, at: usize, into: &mut Vec<Action>) {
        let mut may = |when: bool, command| {
            into.extend(when.then_some(Action::Command(at, command)));
        };
        for seat in 0..self.sub.members {
            may(state.left.has(FaultKind::Attest), OperatorCommand::Attest(seat));
        }
        let gone = blocking(self.sub.members);
        may(state.left.has(FaultKind::RestoreWithout), OperatorCommand::RestoreWithout(gone));
        may(state.left.has(FaultKind::Remove), OperatorCommand::Remove(0));
        let ctrl = self.ctrl(state);
        // Unanswered, this question would keep the search from a commit beside a running member, which S1 is about.
        let open = ctrl.parked_question().filter(|it| !ctrl.approved.contains(&it.approval));
        let seat = open.and_then(|it| it.approval.about).map(|id| self.records(state).seat(id));
        let fenced_in = seat.map(|it| it.fence.as_ref().map_or(0, |fence| fence.attempt));
        may(fenced_in.is_some_and(|it| it < ctrl.attempt), OperatorCommand::Approve(ctrl.attempt));
        let paused = ctrl.paused.is_some();
        may(!paused && state.left.has(FaultKind::Pause), OperatorCommand::Pause);
        may(paused, OperatorCommand::Resume);
    }

    fn of_machine(&self, state: &State, at: usize, into: &mut Vec<Action>) {
        let (machine, left) = (self.machine(state, at), &state.left);
        if machine.gone {
            let new = self.sub.members + at; // the machine that took its seat
            let exists = new < MACHINES && state.machines[new] != 0;
            let free = exists && self.machine(state, new).run.is_none();
            let moves = free && machine.volume.is_some() && left.has(FaultKind::MoveVolume);
            into.extend(moves.then_some(Action::Mishap(Mishap::MoveVolume(at, new))));
            return;
        }
        let runs = machine.run.is_some() || machine.forking;
        let mut may = |fault, when: bool, mishap| {
            into.extend((when && left.has(fault)).then_some(Action::Mishap(mishap)));
        };
        may(FaultKind::PowerCut, runs || state.agents[at] != 0, Mishap::PowerCut(at));
        let has_data = machine.member().is_some();
        may(FaultKind::Wipe, has_data, Mishap::Wipe(at));
        may(FaultKind::Terminate, has_data, Mishap::Terminate(at));
        may(FaultKind::LoseRoot, true, Mishap::LoseRoot(at));
        if left.has(FaultKind::Gate) && !runs {
            let (data, memory) = (machine.data(), machine.memory());
            let starter = Starter::Gate { joins: false };
            let mut facts = StartFacts::new(starter, &machine.instance, &data, &memory);
            facts.has_signed_off = machine.signed_off.is_some();
            let decision = start::decide(&facts).alone();
            may(FaultKind::Gate, matches!(decision, StartDecision::Start(_)), Mishap::AskGate(at));
        }
        into.extend(machine.forking.then_some(Action::Mishap(Mishap::Fork(at))));
    }

    fn of_raft(&self, state: &State, at: usize, into: &mut Vec<Action>) {
        let machine = self.machine(state, at);
        let (Some(run), Some(member)) = (&machine.run, machine.running()) else { return };
        let Some(acks) = &run.leads else { return };
        into.extend(state.left.has(FaultKind::Put).then_some(Action::Raft(Raft::Put(at))));
        for other in self.present(state) {
            let Some(follower) = self.machine(state, other).running() else { continue };
            let behind = (follower.entries, follower.commit) < (member.entries, member.commit);
            if follower.cluster == member.cluster && behind {
                into.push(Action::Raft(Raft::Append(at, other)));
            }
        }
        if acks.committed(member) > member.commit {
            into.push(Action::Raft(Raft::Commit(at)));
        }
    }
}
