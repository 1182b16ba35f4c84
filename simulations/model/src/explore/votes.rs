//! Produces the votes that an agent reads, and the commands that operators give.
//!
//! In: the machines, and the conditions of a turn. Out: votes. They are not part of a state, because safety
//! must not depend on them (S21): for each turn the explorer tries true votes and false ones.

use super::{
    action::TurnConditions,
    machine::{ModelMachine, instance, seat_of},
    world::{MACHINES, State, TurnKey, World},
};
use protocol::{
    cluster::{Instance, MemberId, quorum},
    registry::SeatRecord,
    vote::{Health, Vote},
};

impl World {
    /// Whether member `id` runs on some machine.
    pub(super) fn runs(&self, state: &State, id: MemberId) -> bool {
        self.present(state)
            .into_iter()
            .any(|at| self.machine(state, at).running().is_some_and(|member| member.id == id))
    }

    /// Whether the member on machine `at` runs and its cluster has a quorum.
    pub(super) fn has_quorum(&self, state: &State, at: usize, conditions: TurnConditions) -> bool {
        let Some(member) = self.machine(state, at).running() else { return false };
        let voters = if self.sub.removes() { member.committed_voters() } else { &member.voters };
        let running = voters.iter().filter(|id| self.runs(state, **id)).count();
        running >= quorum(voters.len())
            && voters.contains(&member.id)
            && !self.sub.is_link_cut()
            && !matches!(conditions, TurnConditions::FalseVotes | TurnConditions::Alone)
    }

    /// The terminated machines, one bit each.
    pub(super) fn terminated(&self, state: &State) -> u8 {
        let gone = self.present(state).into_iter().filter(|at| self.machine(state, *at).gone);
        gone.map(|at| 1 << at).sum()
    }

    /// The ids of the machines whose bits are set.
    pub(super) fn instances(&self, machines: u8) -> Vec<Instance> {
        let set = (0..MACHINES).filter(|at| machines & (1 << at) != 0);
        set.map(|at| instance(at, self.sub.members)).collect()
    }

    /// The vote of each machine's agent in one byte: health and quarantine; 0: no vote.
    pub(super) fn vote_bytes(
        &self,
        state: &State,
        reader: usize,
        conditions: TurnConditions,
    ) -> [u8; MACHINES] {
        let records = self.records(state);
        let mut vote_bytes = [0; MACHINES];
        for at in self.present(state) {
            let machine = self.machine(state, at);
            let record = records.seats.get(machine.seat).map(|(_, record)| record);
            let owner = record.and_then(|record| record.owner.as_ref());
            let votes = state.agents[at] != 0
                && owner.is_some_and(|owner| owner.nonce == machine.nonce)
                && (!matches!(conditions, TurnConditions::NoVotes | TurnConditions::Alone)
                    || at == reader);
            // The last vote of an agent that has signed off stays in the bucket.
            let has_left = owner.is_some_and(|owner| owner.instance == machine.instance)
                && self.has_signed_off(state, at);
            if let Some(record) = record.filter(|_| votes || has_left) {
                let quorum = self.has_quorum(state, at, conditions);
                let health = health(machine, record, self.ctrl(state).inc, quorum);
                let quarantined = machine.run.as_ref().is_some_and(|run| run.quarantined);
                vote_bytes[at] = 1 + 2 * health as u8 + u8::from(quarantined);
            }
        }
        vote_bytes
    }

    /// Builds the votes from these bytes.
    pub(super) fn votes(&self, key: &TurnKey) -> Vec<Vote> {
        let records = self.tables.records(key.table);
        let inc = records.ctrl.as_ref().map_or(0, |ctrl| ctrl.inc);
        let vote = |(at, byte): (usize, &u8)| {
            let value = byte.checked_sub(1)?;
            let health = Health::ALL[usize::from(value / 2)];
            let seat = seat_of(at, self.sub.members);
            let (seat_id, record) = records.seats.get(seat)?;
            let owner = record.owner.as_ref()?;
            Some(Vote {
                instance: owner.instance.clone(),
                nonce: owner.nonce.clone(),
                seq: 0,
                inc,
                quarantined: value % 2 == 1,
                revision: 10,
                allows_early: self.sub.is_only_early() && health.is_failure(),
                ..protocol::example::vote(*seat_id, health)
            })
        };
        key.vote_bytes.iter().enumerate().filter_map(vote).collect()
    }
}

/// The true health of a member.
fn health(machine: &ModelMachine, record: &SeatRecord, inc: u64, quorum: bool) -> Health {
    let ran = record.ran.as_ref().filter(|ran| ran.inc == inc);
    let mine = ran.is_some_and(|ran| ran.instance == machine.instance);
    let current = machine.member().filter(|member| member.inc == inc);
    match (machine.running(), current) {
        (Some(member), _) if member.inc == inc && quorum => Health::Healthy,
        (Some(member), _) if member.inc == inc => Health::NoQuorum,
        (Some(_), _) => Health::Unknown,
        (None, _) if ran.is_none() && machine.volume.is_none() => Health::Unmounted,
        (None, _) if ran.is_none() => Health::NeverRan,
        (None, _) if !mine => Health::Unknown,
        (None, Some(_)) => Health::Stopped,
        (None, None) if machine.volume.is_none() => Health::Unmounted,
        (None, None) if machine.member().is_none() => Health::DataLost,
        (None, None) => Health::Unknown,
    }
}
