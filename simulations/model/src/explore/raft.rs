//! Delivers messages between running etcd members.
//!
//! In: a client's write, an append, or a leader that counts acknowledgements. Out: the logs after it.

use super::{
    action::Raft,
    coverage::{Coverage, bit_if},
    engine::SearchStep,
    faults::FaultKind,
    transitions::{After, spend, step},
    world::{State, World},
};

impl World {
    /// Performs one step of Raft.
    pub(super) fn raft(&mut self, before: &State, action: Raft) -> After {
        match action {
            Raft::Put(at) => step(self.alter(&spend(before, FaultKind::Put)?, at, |machine| {
                if let Some(member) = machine.member_mut() {
                    member.entries += 1;
                }
            })),
            Raft::Append(from, to) => self.append(before, from, to),
            Raft::Commit(at) => self.commit(before, at),
        }
    }

    fn append(&mut self, before: &State, from: usize, to: usize) -> After {
        let (entries, commit) = {
            let leader = self.machine(before, from).running()?;
            (leader.entries, leader.commit)
        };
        let follower = self.machine(before, to).running()?.id;
        let state = self.alter(before, to, |machine| {
            if let Some(member) = machine.member_mut() {
                (member.entries, member.commit) = (entries, commit);
            }
        });
        step(self.alter(&state, from, |machine| {
            if let Some(acks) = machine.run.as_mut().and_then(|run| run.leads.as_mut()) {
                acks.add(follower, entries);
            }
        }))
    }

    fn commit(&mut self, before: &State, at: usize) -> After {
        let machine = self.machine(before, at);
        let member = machine.running()?;
        let committed = machine.run.as_ref()?.leads.as_ref()?.committed(member);
        let late = member.inc < self.ctrl(before).inc;
        let mut state = self.alter(before, at, |machine| {
            if let Some(member) = machine.member_mut() {
                member.commit = committed;
            }
        });
        state.acked = committed;
        Some(SearchStep {
            state,
            coverage: bit_if(Coverage::LateAcknowledgement, late),
            broken: None,
        })
    }
}
