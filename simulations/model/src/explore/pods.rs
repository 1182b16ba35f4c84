//! The sub-models of a StatefulSet, with S35 and S36 (`docs/protocol/pods.md`).

use super::{
    action::{Action, PodChange},
    coverage::Coverage,
    faults::FaultKind,
    machine::{ModelMachine, instance},
    submodels::{BASE, SubModel, decision},
    world::{State, World},
};
use protocol::cluster::{SeatId, quorum};

const STILL_RUNS: &str = "S35 a volume that was succeeded starts no etcd";
const LOST_WRITE: &str = "S36 a restore has the acknowledged writes of each volume that signed off";

const LAST_WRITES: &str = "last-writes";

pub(crate) const ALL: &[SubModel] = &[
    SubModel {
        name: "sign-off",
        covers: "pods: a pod ends and starts again, while a new volume claims its seat at any time",
        faults: &[(FaultKind::Gate, 1), (FaultKind::LateWrite, 1), (FaultKind::Crash, 1)],
        bounds: decision(0, 0),
        machine_at_once: false,
        seat_writes_at_once: false,
        must_reach: &[Coverage::Reseated, Coverage::LateWrite, Coverage::Refused],
        ..BASE
    },
    SubModel {
        name: LAST_WRITES,
        covers: "pods: two pods end while a client writes, and new volumes follow those that have signed off",
        faults: &[(FaultKind::Put, 1)],
        must_reach: &[Coverage::Acknowledged, Coverage::Consented],
        ..BASE
    },
];

impl SubModel {
    pub(super) fn has_pods(&self) -> bool {
        ALL.iter().any(|it| it.name == self.name)
    }

    /// The pods of so many of the first seats end.
    fn ending_pods(&self) -> usize {
        usize::from(self.has_pods()) + usize::from(self.name == LAST_WRITES)
    }
}

impl World {
    pub(super) fn has_signed_off(&self, state: &State, at: usize) -> bool {
        let seat_id = SeatId(self.machine(state, at).seat as u8);
        self.records(state).has_signed_off(seat_id)
    }

    pub(super) fn peers_have_quorum(&self, state: &State, at: usize) -> Option<bool> {
        let member = self.machine(state, at).member().filter(|_| self.sub.has_pods());
        let has_quorum = member.is_some_and(|member| {
            let peers = member.voters.iter().filter(|id| **id != member.id);
            peers.filter(|id| self.runs(state, **id)).count() >= quorum(member.voters.len())
        });
        self.sub.has_pods().then_some(has_quorum)
    }

    /// Whether this agent takes no turn now. The other sub-models show that it makes no difference who leads.
    pub(super) fn only_votes(&self, state: &State, at: usize) -> bool {
        let machine = self.machine(state, at);
        if machine.seat >= self.sub.ending_pods() {
            return self.sub.has_pods() && self.sub.name != LAST_WRITES;
        }
        let owner = self.records(state).seats[machine.seat].1.owner.as_ref();
        self.sub.name == LAST_WRITES
            && !self.agents.get(state.agents[at]).is_ending
            && owner.is_some_and(|it| it.nonce == machine.nonce)
    }

    pub(super) fn of_pod(&self, state: &State, at: usize, into: &mut Vec<Action>) {
        if at >= self.sub.ending_pods() {
            return;
        }
        let (machine, mut may) = (self.machine(state, at), |it| into.push(Action::Pod(it)));
        match (state.agents[at] != 0).then(|| self.agents.get(state.agents[at])) {
            Some(agent) if agent.is_ending => may(PodChange::Exits(at)),
            Some(_) if machine.processes == 1 => may(PodChange::Ends(at)),
            Some(_) | None => {}
        }
        let is_due =
            self.sub.name != LAST_WRITES || (machine.gone && self.has_signed_off(state, at));
        if is_due && state.machines[self.sub.members + at] == 0 {
            may(PodChange::NewVolume(at));
        }
    }

    pub(super) fn change_pod(&mut self, before: &State, change: PodChange) -> State {
        let mut state = before.clone();
        match change {
            PodChange::Ends(at) => {
                let mut agent = (**self.agents.get(state.agents[at])).clone();
                agent.core.end_pod();
                agent.is_ending = true;
                state.agents[at] = self.agents.put(agent);
            }
            PodChange::Exits(at) => {
                let is_deleted = self.sub.name == LAST_WRITES;
                state = self.power_off(before, at, |machine| machine.gone = is_deleted);
            }
            PodChange::NewVolume(at) => {
                let new = self.sub.members + at;
                let machine = ModelMachine::new(at, instance(new, self.sub.members).0);
                state.machines[new] = self.machines.put(machine);
            }
        }
        state
    }

    /// No operator attests or approves anything in these sub-models.
    pub(super) fn check_sign_offs(&self, state: &State) -> Option<&'static str> {
        let attested = (0..self.sub.ending_pods()).map(|at| self.machine(state, at)).filter(|it| {
            let attest = self.records(state).seats[it.seat].1.attest.as_ref();
            attest.is_some_and(|attest| attest.instance == it.instance)
        });
        let lives = |it: &ModelMachine| it.run.is_some() || it.forking || it.is_startable();
        if attested.into_iter().any(lives) {
            return Some(STILL_RUNS);
        }
        let source =
            self.ctrl(state).source.as_ref()?.object.as_ref().filter(|_| self.sub.has_pods())?;
        let left = (0..self.sub.ending_pods()).map(|at| self.machine(state, at));
        let left = left.filter(|it| it.signed_off.is_some()).filter_map(ModelMachine::member);
        let promised = left.map(|it| it.entries.min(state.acked)).max()?;
        // The first snapshot has one write.
        (self.objects.content(&source.sha256)? < 1 + promised).then_some(LOST_WRITE)
    }
}
