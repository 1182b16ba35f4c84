//! Defines a state as a few numbers, and builds the first state.
//!
//! In: a sub-model. Out: a healthy cluster with one incarnation and one snapshot, whose agents have taken
//! one turn. Agents, machines and tables are stored once each, and a state holds their numbers.

use super::{
    action::Action,
    action::TurnConditions,
    agent::{ModelAgent, TurnState, TurnView},
    etcd::{Acknowledgements, Member, Run},
    faults::{Allowance, FaultKind},
    machine::{ModelMachine, instance, seat_name},
    store::{Manifests, Objects, Tables},
    submodels::SubModel,
};
use crate::explore::interning::{Interned, Memo};
use protocol::{
    cluster::{self, Digest, Seat, SeatId, cluster_id, member_id},
    coordinator::{CloudTrust, Coordinator, Policy, model::PATIENT},
    manifest::Manifest,
    observation::{DataIncarnation, Identity, MemberHost, PersistentState},
    pace::AgentPace,
    registry::{
        Change, ClusterRecord, ObjectRef, Owner, Phase, Records, RestoreSource, SeatRecord,
        WriteOutcome,
    },
    time::Span,
};

/// The highest number of machines in one state.
pub(super) const MACHINES: usize = 6;

/// The whole state, by numbers; 0: none.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct State {
    pub(super) table: u32,
    pub(super) bucket: u32,
    pub(super) machines: [u32; MACHINES],
    pub(super) agents: [u32; MACHINES],
    /// A write whose sender no longer waits for it.
    pub(super) under_way: u32,
    /// The number of writes of the first incarnation that were acknowledged to clients.
    pub(super) acked: u8,
    pub(super) left: Allowance,
}

/// Everything that a turn depends on.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct TurnKey {
    pub(super) agent: u32,
    pub(super) machine: u32,
    pub(super) table: u32,
    pub(super) bucket: u32,
    pub(super) vote_bytes: [u8; MACHINES],
    pub(super) has_quorum: bool,
    pub(super) peers_have_quorum: Option<bool>,
    pub(super) conditions: TurnConditions,
    pub(super) command: Option<super::action::OperatorCommand>,
    /// Terminated machines, one bit each.
    pub(super) terminated: u8,
}

/// The result of a turn.
#[derive(Clone, Copy)]
pub(super) struct TurnResult {
    pub(super) agent: u32,
    pub(super) machine: u32,
    pub(super) bucket: u32,
    pub(super) broken: Option<&'static str>,
}

/// The result of an effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Answer {
    /// Whether the effect was performed.
    Done(bool),
    /// The answer of the lock table.
    Written(WriteOutcome),
}

/// Everything that has occurred in the search.
pub(super) struct World {
    pub(super) sub: SubModel,
    pub(super) seats: Vec<Seat>,
    pub(super) tables: Tables,
    pub(super) objects: Objects,
    pub(super) agents: Interned<ModelAgent>,
    pub(super) machines: Interned<ModelMachine>,
    pub(super) buckets: Interned<Manifests>,
    pub(super) turns: Memo<TurnKey, TurnResult>,
    /// Agents after a result, by agent, effect and result.
    pub(super) answers: Memo<(u32, usize, Answer), u32>,
    /// Writes under way, by agent and effect.
    pub(super) pending_writes: Memo<(u32, usize), Option<u32>>,
    pub(super) checked: Memo<Facts, (Option<&'static str>, u64)>,
    pub(super) first: State,
}

const UID: &str = "u";
const TOKEN: &str = "u-1-first";

impl World {
    pub(super) fn new(sub: &SubModel) -> Self {
        let seat = |at: usize| {
            let name = seat_name(at);
            Seat {
                id: SeatId(at as u8),
                peer_url: format!("http://{name}:2380"),
                client_url: format!("http://{name}:2379"),
                name,
            }
        };
        let mut world = Self {
            sub: sub.clone(),
            seats: (0..sub.members).map(seat).collect(),
            tables: Tables::new(),
            objects: Objects::default(),
            agents: Interned::new(),
            machines: Interned::new(),
            buckets: Interned::new(),
            turns: Memo::default(),
            answers: Memo::default(),
            pending_writes: Memo::default(),
            checked: Memo::default(),
            first: State {
                table: 0,
                bucket: 0,
                machines: [0; MACHINES],
                agents: [0; MACHINES],
                under_way: 0,
                acked: 0,
                left: Allowance::of(sub.faults, sub.members),
            },
        };
        world.build_first_state();
        world
    }

    /// The members of the first incarnation.
    fn first_members(&self) -> Vec<cluster::Member> {
        let member = |seat: &Seat| cluster::Member {
            seat_id: seat.id,
            id: member_id(&seat.peer_url, TOKEN),
        };
        self.seats.iter().map(member).collect()
    }

    fn build_first_state(&mut self) {
        let members = self.first_members();
        let cluster = cluster_id(members.iter().map(|member| member.id));
        let mut seats = Vec::new();
        for at in 0..members.len() {
            let (machine, record) = self.machine_and_record(at, &members, cluster);
            seats.push((members[at].seat_id, record));
            self.first.machines[at] = self.machines.put(machine);
        }
        let source = RestoreSource::empty();
        let ctrl = ClusterRecord {
            inc: 1,
            token: TOKEN.to_owned(),
            cluster_id: Some(cluster),
            members,
            phase: Phase::Idle,
            opened: true,
            plan: Some(ObjectRef { key: "first".to_owned(), sha256: Digest::of(b"first") }),
            source: Some(source),
            ..ClusterRecord::new(UID.to_owned(), self.seats.clone())
        };
        self.first.table =
            self.tables.add(&Records { ctrl: Some(ctrl), seats, ..Records::default() });
        self.first.bucket = self.first_snapshot(cluster);
        self.take_first_turns();
        if self.sub.has_witness() {
            self.turn_witness_on();
        }
        let allowed = self.first.left;
        if self.sub.begins_slow {
            let mut records = self.records(&self.first).clone();
            records.ctrl.iter_mut().for_each(|ctrl| ctrl.pace = AgentPace::Slow(Span(1)));
            self.first.table = self.tables.add(&records);
        }
        for action in self.sub.begins.actions(self.sub.members) {
            let before = State { left: Allowance::any(), ..self.first.clone() };
            let step = self.apply(&before, action).expect("the starting point is possible");
            self.first = State { left: allowed, ..step.state };
        }
    }

    /// A machine that has run its member from the beginning, and the record of its seat.
    fn machine_and_record(
        &self,
        at: usize,
        members: &[cluster::Member],
        cluster: cluster::ClusterId,
    ) -> (ModelMachine, SeatRecord) {
        let mut voters: Vec<_> = members.iter().map(|member| member.id).collect();
        voters.sort_unstable();
        let mut machine = ModelMachine::new(at, instance(at, self.sub.members).0);
        machine.begin_process();
        let ran = MemberHost {
            inc: 1,
            instance: machine.instance.clone(),
            member_id: members[at].id,
            plan: "first".to_owned(),
            fs: format!("fs-{}", machine.instance),
        };
        let (uid, seat_id) = (Some(UID.to_owned()), Some(members[at].seat_id));
        machine.root = PersistentState {
            uid,
            seat_id,
            opened: 1,
            ran: Some(ran.clone()),
            ..PersistentState::default()
        };
        let disk = machine.volume.as_mut().expect("a new machine has a volume");
        disk.belongs = Some(DataIncarnation { inc: 1, plan: Some("first".to_owned()) });
        disk.member = Some(Member {
            inc: 1,
            cluster,
            id: members[at].id,
            voters,
            other_voters: None,
            base: 1,
            revision: 10,
            entries: 0,
            commit: 0,
        });
        let leads = at == 0 && self.first.left.has(FaultKind::Put);
        let leads = leads.then(Acknowledgements::default);
        machine.run = Some(Run { leads, ..Run::new(false) });
        let owner = Owner {
            instance: machine.instance.clone(),
            nonce: machine.nonce.clone(),
            rvn: "first".to_owned(),
            location: None,
            client_url: Some(self.seats[at].client_url.clone()),
        };
        let record =
            SeatRecord { gen_: 1, owner: Some(owner), ran: Some(ran), ..SeatRecord::default() };
        (machine, record)
    }

    /// Starts every agent and lets it take one turn.
    fn take_first_turns(&mut self) {
        for at in 0..self.sub.members {
            self.first.agents[at] = self.new_agent(self.first.machines[at]);
        }
        for at in 0..self.sub.members {
            let turned = self.turn(&self.first.clone(), at, TurnConditions::Patient, None);
            self.first.agents[at] = turned.agent;
            self.first.machines[at] = turned.machine;
            self.first.bucket = turned.bucket;
            if self.sub.has_survivor_first() {
                let recorded = self.apply(&self.first.clone(), Action::Perform(at, 0));
                self.first = recorded.expect("it records its setting").state;
            }
        }
    }

    /// The snapshot of the first cluster.
    fn first_snapshot(&mut self, cluster: cluster::ClusterId) -> u32 {
        let sha256 = Digest::of(b"the first snapshot");
        self.objects.put_content(sha256, 1);
        let manifest = Manifest {
            uid: UID.to_owned(),
            data: "inc/1/data/first.db".to_owned(),
            sha256,
            live_keys: Some(1),
            applied: 1,
            cluster_id: cluster,
            ..protocol::example::manifest(10)
        };
        self.buckets.put(Manifests::from([(manifest.key(), manifest)]))
    }

    /// A new agent process.
    pub(super) fn new_agent(&mut self, machine: u32) -> u32 {
        let machine = self.machines.get(machine);
        let terminates = self.first.left.has(FaultKind::Terminate);
        let policy = Policy {
            // only one agent is left if an operator attests something false
            min_members: (self.sub.breaks || self.sub.restores_on_one_node()).then_some(1),
            prepares: self.sub.bounds.drafts > 0,
            cloud: if terminates { CloudTrust::Terminated } else { CloudTrust::Off },
            survivor_first: self.sub.has_survivor_first(),
            pod: self.sub.has_pods().then(|| crate::world::pod_settings("k")),
            ..Policy::new(PATIENT, self.seats.clone(), false)
        };
        let me = Identity {
            instance: machine.instance.clone(),
            nonce: machine.nonce.clone(),
            name: seat_name(machine.seat),
            boot_id: String::new(),
            location: None,
            signed_off: machine.signed_off.clone(),
        };
        let mut core = Coordinator::new(policy, me);
        core.end_turn();
        self.agents.put(ModelAgent { core, pending: Vec::new(), is_ending: false })
    }

    pub(super) fn machine(&self, state: &State, at: usize) -> &ModelMachine {
        self.machines.get(state.machines[at])
    }

    /// The machines that exist.
    pub(super) fn present(&self, state: &State) -> Vec<usize> {
        (0..MACHINES).filter(|at| state.machines[*at] != 0).collect()
    }

    pub(super) fn records(&self, state: &State) -> &Records {
        self.tables.records(state.table)
    }

    pub(super) fn ctrl(&self, state: &State) -> &ClusterRecord {
        self.records(state).ctrl.as_ref().expect("the cluster exists")
    }

    pub(super) fn change(&self, number: u32) -> &Change {
        self.tables.changes.get(number)
    }

    /// Lets the agent on machine `at` take a turn. Equal input is computed only once.
    pub(super) fn turn(
        &mut self,
        state: &State,
        at: usize,
        conditions: TurnConditions,
        command: Option<super::action::OperatorCommand>,
    ) -> TurnResult {
        let key = TurnKey {
            agent: state.agents[at],
            machine: state.machines[at],
            table: state.table,
            bucket: state.bucket,
            vote_bytes: self.vote_bytes(state, at, conditions),
            has_quorum: self.has_quorum(state, at, conditions),
            peers_have_quorum: self.peers_have_quorum(state, at),
            conditions,
            command,
            terminated: self.terminated(state),
        };
        if let Some(turned) = self.turns.get(&key) {
            return *turned;
        }
        let turned = self.take_turn(&key);
        self.turns.insert(key, turned);
        turned
    }

    fn take_turn(&mut self, key: &TurnKey) -> TurnResult {
        let votes = self.votes(key);
        let records = self.tables.records(key.table);
        let command = key.command.map(super::action::command);
        let terminated = self.instances(key.terminated);
        let mut turn = TurnState {
            agent: (**self.agents.get(key.agent)).clone(),
            machine: (**self.machines.get(key.machine)).clone(),
            bucket: (**self.buckets.get(key.bucket)).clone(),
            objects: &mut self.objects,
            requested: Vec::new(),
            forbidden_start: false,
        };
        let view = TurnView {
            records,
            has_quorum: key.has_quorum,
            votes: &votes,
            conditions: key.conditions,
            command,
            terminated: &terminated,
            bounds: self.sub.bounds,
            machine_at_once: self.sub.machine_at_once,
            only_early: self.sub.is_only_early(),
            survivor_first: self.sub.has_survivor_first(),
            peers_have_quorum: key.peers_have_quorum,
            answering: self.sub.answering(),
        };
        turn.run(&view);
        let before = self.machines.get(key.machine);
        let broken = super::turn_invariants::broken_by(&view, before, &turn);
        let TurnState { agent, machine, bucket, .. } = turn;
        TurnResult {
            agent: self.agents.put(agent),
            machine: self.machines.put(machine),
            bucket: self.buckets.put(bucket),
            broken,
        }
    }
}

/// The parts of a state on which invariants and coverage depend. Agents and writes under way are not among
/// them.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Facts {
    pub(super) table: u32,
    pub(super) machines: [u32; MACHINES],
    pub(super) acked: u8,
}
