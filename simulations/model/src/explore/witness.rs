//! The sub-models of witness mode, with their starting points and their invariant (`docs/protocol/witness.md`).
//!
//! Each has its own number of seats. The first half of them is the preferred site, and has etcd's leader.

use super::{
    coverage::Coverage,
    faults::{ALWAYS, FaultKind},
    submodels::{BASE, Bounds, SubModel, decision},
    survivor_first::HALF_FIRST,
    world::{State, World},
};
use protocol::{away, cluster::quorum, observation::Identity, witness};

const LOST_WRITE: &str = "S31 a restore on half of the nodes has every acknowledged write";
const REFILLED: &str = "S32 a seat that is away gets no new member";
const TAKEN_OUT: &str = "S32 a member that responds is taken out only on request";
const PARTITION: &str = "partition";
const HALF_WIPED: &str = "half-wiped";
const UNSEALED: &str = "unsealed";
const SITE_OFF: &str = "site-off";
const AWAY: &str = "away";
const AWAY_WIPED: &str = "away-wiped";
const SHRINK: &str = "shrink";
const SHRINK_WIPED: &str = "shrink-wiped";
const AGENT_OFF: &str = "agent-off";
const PAIR: SubModel = SubModel { members: 2, must_reach: &[Coverage::FewerNodes], ..BASE };

pub(crate) const ALL: &[SubModel] = &[
    SubModel {
        name: PARTITION,
        covers: "witness mode: both nodes may report no quorum; explored until one serves clients",
        faults: &[(FaultKind::FalseVotes, ALWAYS)],
        bounds: Bounds { restores: true, ..decision(1, 1) },
        must_reach: &[Coverage::FewerNodes, Coverage::Opened],
        ..PAIR
    },
    SubModel {
        name: "halves",
        covers: "witness mode: either node may seem silent or cut off while a client writes, and both lead in turn",
        faults: &[(FaultKind::Put, 1), (FaultKind::FalseVotes, ALWAYS)],
        bounds: decision(1, 2),
        must_reach: &[Coverage::FewerNodes, Coverage::LateAcknowledgement, Coverage::RunsAgain],
        ..PAIR
    },
    SubModel {
        name: HALF_WIPED,
        covers: "witness mode: either node may seem silent while a client writes, and a disk is lost",
        faults: &[(FaultKind::Put, 1), (FaultKind::Wipe, 1)],
        ..PAIR
    },
    SubModel {
        name: UNSEALED,
        covers: "witness mode: the first node's disk does not know that the second was promoted",
        faults: &[(FaultKind::FalseVotes, ALWAYS)],
        bounds: decision(2, 1),
        must_reach: &[Coverage::Consented],
        ..PAIR
    },
    SubModel {
        name: SITE_OFF,
        covers: "witness mode: the site of etcd's leader is cut off while a client writes, and any node may seem silent",
        members: 4,
        faults: &[(FaultKind::Put, 1)],
        must_reach: &[Coverage::FewerNodes, Coverage::LateAcknowledgement],
        ..BASE
    },
    SubModel {
        name: AWAY,
        covers: "witness mode: the second of two nodes is taken out while a client writes, and either may seem silent",
        faults: &[(FaultKind::Put, 1)],
        bounds: decision(1, 2),
        ..PAIR
    },
    SubModel {
        name: AWAY_WIPED,
        covers: "witness mode: the second of two nodes is taken out, a disk is lost, and one node may restore",
        faults: &[(FaultKind::Wipe, 1)],
        bounds: decision(1, 2),
        ..PAIR
    },
    SubModel {
        name: SHRINK,
        covers: "witness mode: the third node is silent and is taken out while a client writes; then either may seem silent",
        members: 3,
        faults: &[(FaultKind::Put, 1)],
        bounds: decision(1, 2),
        ..PAIR
    },
    SubModel {
        name: SHRINK_WIPED,
        covers: "witness mode: the third node is silent and is taken out, a disk is lost, and one node may restore",
        members: 3,
        faults: &[(FaultKind::Wipe, 1)],
        ..PAIR
    },
    SubModel {
        name: AGENT_OFF,
        covers: "witness mode: the third node's agent is silent, and its etcd responds",
        members: 3,
        faults: &[],
        must_reach: &[],
        ..PAIR
    },
];

impl SubModel {
    pub(super) fn has_witness(&self) -> bool {
        ALL.iter().any(|it| it.name == self.name) || self.name == HALF_FIRST
    }

    /// Whether an agent may find all others silent in any turn.
    pub(super) fn has_silence(&self) -> bool {
        self.has_witness() && self.name != PARTITION
    }

    /// Whether no read succeeds. Appends and acknowledgements that were under way still arrive.
    pub(super) fn is_link_cut(&self) -> bool {
        matches!(self.name, SITE_OFF | HALF_FIRST)
    }

    /// Whether no agent ever runs on this machine.
    pub(super) fn lacks_agent(&self, at: usize) -> bool {
        (self.is_link_cut() && at < self.members / 2) || (self.removes() && at == 2)
    }

    /// Whether the last member may be taken out.
    pub(super) fn removes(&self) -> bool {
        matches!(self.name, AWAY | AWAY_WIPED | SHRINK | SHRINK_WIPED | AGENT_OFF)
    }

    pub(super) fn answering(&self) -> Option<usize> {
        self.removes().then_some(if self.name == AGENT_OFF { 2 } else { 1 })
    }

    /// Whether `REQUORUM_MIN_MEMBERS` is 1, so that only the fences prevent a second cluster.
    pub(super) fn restores_on_one_node(&self) -> bool {
        matches!(self.name, AWAY_WIPED | SHRINK_WIPED)
    }
}

impl World {
    pub(super) fn turn_witness_on(&mut self) {
        let mut state = self.first.clone();
        let site =
            Vec::from_iter(self.seats[..self.sub.members / 2].iter().map(|it| it.name.clone()));
        let shrinks = self.sub.members == 3;
        let change = witness::enable(self.ctrl(&state), &site, shrinks).expect("it is idle");
        let write = self.tables.changes.put(change);
        state.table = self.tables.write(state.table, write).0;
        if self.sub.removes() && !shrinks {
            let machine = self.machine(&state, 1);
            let (instance, nonce) = (machine.instance.clone(), machine.nonce.clone());
            let name = self.seats[1].name.clone();
            let me = Identity {
                instance,
                nonce,
                name,
                boot_id: String::new(),
                location: None,
                signed_off: None,
            };
            let change =
                away::announce(self.ctrl(&state), self.records(&state), &me).expect("it is idle");
            let write = self.tables.changes.put(change);
            state.table = self.tables.write(state.table, write).0;
        }
        let alone = vec![self.ctrl(&state).members[0].id];
        for at in 0..self.sub.members {
            if self.sub.lacks_agent(at) {
                state.agents[at] = 0;
            }
            if self.sub.name == UNSEALED {
                state = self.alter(&state, at, |machine| {
                    let member = machine.member_mut().expect("it has data");
                    let other = if at == 0 {
                        std::mem::replace(&mut member.voters, alone.clone())
                    } else {
                        alone.clone()
                    };
                    member.other_voters = Some(other);
                });
            }
        }
        self.first = state;
    }

    /// S32.
    pub(super) fn check_absence(&self, state: &State) -> Option<&'static str> {
        let op = self.ctrl(state).op.as_ref()?;
        let refills = op.removed.is_none() && self.ctrl(state).is_away(op.seat_id);
        refills.then_some(REFILLED).or_else(|| (self.sub.name == AGENT_OFF).then_some(TAKEN_OUT))
    }

    /// S31. The first incarnation began with one write.
    pub(super) fn check_failover(&self, state: &State) -> Option<&'static str> {
        let ctrl = Some(self.ctrl(state)).filter(|it| it.members.len() < quorum(it.seats.len()))?;
        let restored = self.objects.content(&ctrl.source.as_ref()?.object.as_ref()?.sha256)?;
        (restored < 1 + state.acked).then_some(LOST_WRITE)
    }
}
