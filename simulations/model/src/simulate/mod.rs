//! Simulates a whole cluster in one thread: agents with the real coordinator, machines, etcd, lock table and
//! bucket. The clock jumps from one event to the next.
//!
//! [`Options`] go in, a [`RunResult`](run::RunResult) comes out. Each change is checked against the
//! invariants of `docs/protocol.md#invariants`: S codes while faults happen ([`safety`], [`service`]), L
//! codes once the faults have ended and the cluster has to recover ([`liveness`]). Every event also goes into
//! a hash, which shows that a seed always gives the same run.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "a simulated part handles what concerns it; only the coordinator names all cases"
)]

mod seed;
pub mod options;
mod planned;
mod agents;
mod raft;
mod commit_index;
mod perform;
mod remote;
mod late_answers;
mod faults;
mod profile_faults;
mod disks;
mod backups;
mod alarms;
mod checks;
mod manual_changes;
mod manual_work;
mod diverged;
mod operators;
mod turnover;
mod sites;
mod survivor_first;
mod pods;
mod history;
mod closure;
mod safety;
mod service;
mod membership;
mod drafts;
mod paces;
mod windows;
mod evidence;
mod lineage;
pub mod scenarios;
mod triggers;
mod liveness;
mod lasting_faults;
mod statements;
mod first_choice;
pub mod run;
pub mod shrink;

pub use crate::simulate::history::EventCounts;
use crate::{
    new_cluster,
    simulate::{history::History, late_answers::Answer},
    world::{
        etcd::{Entry, MemberState},
        machine::{Clock, EtcdProcess, Machine, Role},
        seats,
        stores::{Bucket, LockTable},
    },
};
use agents::Agent;
pub use options::{Adopted, Options};
pub use planned::{Fault, Planned};
use protocol::{
    checks::Check,
    cluster::{ClusterId, Digest, MemberId, Seat, SeatId},
    coordinator::Policy,
    limits::SLOTS_MAX,
    observation::{Alarm, TableState},
    registry::{Change, Records},
    time::Moment,
    turn::{Effect, Lane},
};
pub use seed::{Profile, Seed};
use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{DefaultHasher, Hash as _, Hasher as _},
    rc::Rc,
    sync::Arc,
};

/// An event in the queue.
enum ScheduledEvent {
    /// An agent's timer ends.
    Wake { process: u64 },
    /// An effect starts where it is executed.
    Perform(Box<Call>),
    /// The result of an effect reaches the agent.
    Answer { process: u64, lane: Lane, asked: Moment, outcome: Box<Answer> },
    /// A check of the backups ends.
    CheckEnds { process: u64, check: Box<Check> },
    /// A write is applied once more, or long after its sender gave up.
    LateWrite(Box<LateWrite>),
    /// Leaders send and members campaign, if there is a reason to.
    RaftRound,
    /// A message between members arrives. Machines are named by their index.
    Message { to: usize, message: Box<raft::Message> },
    /// A client writes.
    ClientWrite,
    /// The planned fault with this index starts.
    StartFault(usize),
    /// A step that a fault left for later, mostly its end.
    FollowUp(Box<faults::FollowUp>),
    /// The scenario checks whether its next step is due.
    CheckScenario,
}

/// A write under way whose sender does not wait for it.
struct LateWrite {
    uid: String,
    change: Change,
    tag: String,
}

/// An effect that an agent asked for, on its way to where it is executed.
struct Call {
    process: u64,
    machine: usize,
    uid: Rc<str>,
    lane: Lane,
    asked: Moment,
    effect: Effect,
}

/// The simulated cluster.
pub struct Sim {
    seed: Seed,
    options: Options,
    rng: fastrand::Rng,
    now: u64,
    count: u64,
    queue: BTreeMap<(u64, u64), ScheduledEvent>,
    machines: Vec<Machine>,
    agents: Vec<Agent>,
    /// Events for frozen machines and paused agents.
    withheld: Vec<(usize, ScheduledEvent)>,
    table: LockTable,
    /// The newest lock table that a backup replaced, and how far it is.
    later_backup: Option<(TableState, LockTable)>,
    bucket: Bucket,
    policy: Policy,
    /// The active alarms, by etcd cluster.
    alarms: BTreeMap<ClusterId, BTreeSet<Alarm>>,
    table_down: bool,
    /// The lock table is being restored from a backup.
    table_deleted: bool,
    /// When a backup last replaced the lock table.
    put_back_at: u64,
    bucket_down: bool,
    raft_scheduled: bool,
    /// No more faults happen.
    faults_ended: bool,
    /// The run ends with the judgement of a statement.
    judges: bool,
    choice: first_choice::Choice,
    lasting: BTreeMap<usize, lasting_faults::LastingFault>,
    /// An operator changed etcd's members, and the lock table does not show it yet.
    changed_by_hand: bool,
    /// The members that operators removed without the agents.
    removed_by_hand: Vec<MemberId>,
    /// When an operator last replaced or removed a member, or asked for a restore.
    operator_acted_at: u64,
    /// How far the scenario is.
    progress: scenarios::ScenarioProgress,
    history: History,
    branches: diverged::Branches,
    backups: checks::Backups,
    sites: sites::Sites,
    pods: pods::Pods,
    syncs: commit_index::Syncs,
    local: survivor_first::LocalSalvages,
    answers: survivor_first::Answers,
    /// The local salvages that were never uploaded.
    unsent: BTreeSet<Digest>,
    /// The member that `incarnation.json` names, by file system. The released `Volume` has no field for it.
    started: BTreeMap<String, MemberId>,
    hash: DefaultHasher,
    events: u64,
    event_log: Option<Vec<String>>,
    broken: Option<String>,
}

/// The agents' settings.
fn policy(seed: Seed, options: &Options, seats: Vec<Seat>) -> Policy {
    Policy {
        mode: options.mode,
        threshold: options.threshold,
        max_loss: options.max_loss,
        prepares: !options.is_plain(),
        confirms_early: options.confirms_early_in(seed.profile),
        slows: !options.is_plain(),
        exports: seed.has_checks(),
        cloud: options.cloud,
        joins: seed.has_turnover() && options.seed.is_multiple_of(2),
        survivor_first: seed.has_survivor_first(),
        replaces_early: seed.replaces_early(),
        pod: seed.has_pods().then(|| crate::world::pod_settings("k")),
        ..Policy::new(options.timers(), seats, true)
    }
}

impl Sim {
    /// A cluster without a record. If `keep_log` is set, each event becomes a line of text.
    pub fn new(options: Options, keep_log: bool) -> Self {
        Self::in_profile(None, options, keep_log)
    }

    fn in_profile(profile: Option<Profile>, options: Options, keep_log: bool) -> Self {
        let seed = Seed::new(options.seed, profile);
        let names: Vec<String> = ('a'..).take(options.members).map(String::from).collect();
        let seats = seats(&names);
        let mut rng = fastrand::Rng::with_seed(options.seed ^ 0x5EED);
        let machines: Vec<Machine> = seats
            .iter()
            .map(|seat| {
                let clock = Clock { offset: rng.u64(1..1_000_000), pace: 1000 };
                Machine::new(&seat.name, &format!("{}1", seat.name), clock)
            })
            .collect();
        let policy = policy(seed, &options, seats);
        let mut sim = Self {
            seed,
            rng,
            now: 0,
            count: 0,
            queue: BTreeMap::new(),
            machines,
            agents: Vec::new(),
            withheld: Vec::new(),
            table: LockTable::default(),
            later_backup: None,
            bucket: Bucket::default(),
            policy,
            alarms: BTreeMap::new(),
            table_down: false,
            table_deleted: false,
            put_back_at: 0,
            bucket_down: false,
            raft_scheduled: false,
            faults_ended: false,
            judges: false,
            choice: first_choice::Choice::default(),
            lasting: BTreeMap::new(),
            changed_by_hand: false,
            removed_by_hand: Vec::new(),
            operator_acted_at: 0,
            progress: scenarios::ScenarioProgress::default(),
            history: History::default(),
            branches: diverged::Branches::default(),
            backups: checks::Backups::default(),
            sites: sites::Sites::default(),
            pods: pods::Pods::default(),
            syncs: BTreeMap::new(),
            local: survivor_first::LocalSalvages::default(),
            answers: BTreeMap::new(),
            unsent: BTreeSet::new(),
            started: BTreeMap::new(),
            hash: DefaultHasher::new(),
            events: 0,
            event_log: keep_log.then(Vec::new),
            broken: None,
            options,
        };
        sim.begin();
        sim
    }

    /// Starts the agents, the clients and the faults.
    fn begin(&mut self) {
        if let Some(adopted) = self.options.adopted {
            self.begin_without_agents(adopted);
        } else if self.options.begins_with_snapshot(self.seed.profile) {
            self.begin_with_snapshot();
        }
        for machine in 0..self.machines.len() {
            self.start_agent(machine);
        }
        self.schedule(1_000, ScheduledEvent::ClientWrite);
        if let Some(first) = self.options.faults.first() {
            self.schedule(first.at, ScheduledEvent::StartFault(0));
        }
        if self.options.scenario.is_some() {
            self.schedule(scenarios::FIRST_CHECK, ScheduledEvent::CheckScenario);
        }
        self.plan_manual_work();
    }

    /// The cluster is founded by `restore --new-cluster`.
    fn begin_with_snapshot(&mut self) {
        let mut source = MemberState::founded("http://x:2380", "x=http://x:2380", "source");
        self.history.writes += 1;
        source.log.push(source.term, Entry::Put(self.history.writes));
        source.commit = source.log.len();
        let manifest = new_cluster::found(
            &mut self.bucket,
            &mut self.table,
            "new",
            &self.policy.seats,
            &source,
        );
        self.saved(&manifest);
        let cluster = self.records().ctrl.as_ref().and_then(|ctrl| ctrl.cluster_id);
        self.history.clusters.insert(1, BTreeSet::from_iter(cluster));
    }

    /// etcd runs on every machine before any agent does.
    fn begin_without_agents(&mut self, adopted: Adopted) {
        self.policy.bootstrap = false;
        let mut founders: Vec<String> = self
            .machines
            .iter()
            .map(|machine| format!("{}={}", machine.name, machine.peer_url))
            .collect();
        if adopted == Adopted::WithStranger {
            founders.push("x=http://x:2380".to_owned());
        }
        let initial = founders.join(",");
        for machine in &mut self.machines {
            let state = MemberState::founded(&machine.peer_url, &initial, "etcd-cluster");
            self.history.started.insert(state.id);
            machine.dir_mut().member = Some(state);
            machine.etcd = Some(EtcdProcess { quarantined: false, role: Role::Follower(None) });
        }
        self.schedule_raft();
    }

    fn schedule(&mut self, after: u64, what: ScheduledEvent) {
        self.count += 1;
        self.queue.insert((self.now + after, self.count), what);
    }

    /// Runs the next event if it is due by `until` and no invariant was broken.
    fn step(&mut self, until: u64) -> bool {
        let due = self.queue.first_key_value().is_some_and(|((at, _), _)| *at <= until);
        if !due || self.broken.is_some() {
            self.now = self.now.max(until);
            return false;
        }
        let Some(((at, _), what)) = self.queue.pop_first() else { return false };
        self.now = at;
        self.events += 1;
        self.run_event(what);
        true
    }

    fn run_event(&mut self, what: ScheduledEvent) {
        let Some(what) = self.withhold(what) else { return };
        match what {
            ScheduledEvent::Wake { process } => self.wake(process),
            ScheduledEvent::Perform(call) => self.execute_call(*call),
            ScheduledEvent::Answer { process, lane, asked, outcome } => {
                self.answer(process, lane, asked, *outcome);
            }
            ScheduledEvent::CheckEnds { process, check } => self.end_check(process, check),
            ScheduledEvent::LateWrite(late) => {
                self.write(&late.uid, &late.change, &late.tag);
            }
            ScheduledEvent::RaftRound => self.raft_round(),
            ScheduledEvent::Message { to, message } => self.deliver(to, *message),
            ScheduledEvent::ClientWrite => {
                self.turn_witness_on();
                self.plan_work();
                self.write_as_client();
            }
            ScheduledEvent::StartFault(index) => self.start_fault(index),
            ScheduledEvent::FollowUp(follow_up) => self.run_follow_up(*follow_up),
            ScheduledEvent::CheckScenario => self.check_scenario(),
        }
    }

    /// Keeps events for a frozen machine or a paused agent until it goes on.
    fn withhold(&mut self, what: ScheduledEvent) -> Option<ScheduledEvent> {
        let still = match &what {
            ScheduledEvent::Wake { process }
            | ScheduledEvent::Answer { process, .. }
            | ScheduledEvent::CheckEnds { process, .. } => {
                let agent = self.agents.iter().find(|agent| agent.process == *process);
                agent
                    .filter(|agent| agent.paused || self.machines[agent.machine].frozen)
                    .map(|agent| agent.machine)
            }
            // calls to stores and etcd have left the machine already
            ScheduledEvent::Perform(call) => {
                let local = matches!(call.lane, Lane::Machine | Lane::Observe | Lane::Data);
                let paused = self.agents.iter().any(|a| a.process == call.process && a.paused);
                let still = paused || self.machines[call.machine].frozen;
                (still && local).then_some(call.machine)
            }
            ScheduledEvent::Message { to, .. } => self.machines[*to].frozen.then_some(*to),
            ScheduledEvent::LateWrite(_)
            | ScheduledEvent::RaftRound
            | ScheduledEvent::ClientWrite
            | ScheduledEvent::StartFault(_)
            | ScheduledEvent::FollowUp(_)
            | ScheduledEvent::CheckScenario => None,
        };
        match still {
            Some(machine) => {
                self.withheld.push((machine, what));
                None
            }
            None => Some(what),
        }
    }

    /// The events that were kept for a machine happen now.
    fn release(&mut self, machine: usize) {
        let (mine, others): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.withheld).into_iter().partition(|(at, _)| *at == machine);
        self.withheld = others;
        for (_, what) in mine {
            self.schedule(0, what);
        }
    }

    /// A client writes through a member that accepts clients. etcd decides whether the write is committed.
    fn write_as_client(&mut self) {
        let after = self.rng.u64(1..2 * self.options.writes);
        self.schedule(after, ScheduledEvent::ClientWrite);
        let open: Vec<usize> = (0..self.machines.len())
            .filter(|at| self.machines[*at].running().is_some_and(|(etcd, _)| !etcd.quarantined))
            .collect();
        let Some(via) = self.rng.choice(&open).copied() else { return };
        let Some(leader) = self.live_leader(via) else { return };
        if !self.takes_writes(leader) || self.backups.is_idle {
            return;
        }
        self.history.writes += 1;
        let number = self.history.writes;
        self.check_client(via);
        self.propose(leader, Entry::Put(number));
    }

    /// The records of the cluster that `cluster.json` names.
    fn records(&self) -> Arc<Records> {
        self.table.records(self.bucket.uid().unwrap_or_default())
    }

    /// Adds an event to the hash and to the event log.
    fn say(&mut self, who: &str, what: &str) {
        (self.now, who, what).hash(&mut self.hash);
        if let Some(event_log) = &mut self.event_log {
            event_log.push(format!(
                "{:>8}.{:03} {who:<4} {what}",
                self.now / 1000,
                self.now % 1000
            ));
        }
    }

    /// The hash of all events.
    fn trace(&self) -> u64 {
        self.hash.finish()
    }

    /// Records a broken invariant. Only the first one counts, because others often follow from it.
    fn fail(&mut self, what: String) {
        if self.broken.is_none() {
            self.say("", &format!("BROKEN {what}"));
            self.broken = Some(what);
        }
    }

    /// The seat that has a machine's name, or a number that no seat has.
    fn seat_of(&self, machine: usize) -> SeatId {
        let seat = self.seats().into_iter().find(|seat| seat.name == self.machines[machine].name);
        seat.map_or(SeatId(SLOTS_MAX as u8), |seat| seat.id)
    }

    /// The seats on record, or those with which the cluster will be founded.
    fn seats(&self) -> Vec<Seat> {
        self.records().ctrl.as_ref().map_or(&self.policy.seats, |ctrl| &ctrl.seats).clone()
    }
}
