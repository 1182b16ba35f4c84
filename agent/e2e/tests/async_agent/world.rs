//! The state of a simulation that outlives its processes: machines with their disks and etcds, the trace, and
//! the first invariant that was broken.
//!
//! Agents change it through their ports, the stores after each write, and [`run`](super::run) with each step
//! of time.

use super::{
    bucket_checks::SnapshotChecks,
    database::{Layout, PAGES},
    invariants::History,
    save_faults::SaveStep,
    scenario::Fault,
};
use agent_runtime::driver::Ports;
use fastrand::Rng;
use protocol::{
    cluster::{ClusterId, MemberId},
    registry::{ClusterRecord, Phase, Records},
};
use sha2::{Digest as _, Sha256};
use sim_model::world::{
    etcd::{Entry, MemberState, Peer},
    instant_raft::{self, InstantRaft},
    machine::{Clock, Machine, Role},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

/// For how many milliseconds a [late](CallOutcome::Late) call is held back. Another agent leads by then.
const DELAY: u64 = 7_000;
/// For how many milliseconds the calls of all but the leader are held back: longer than the leader waits for
/// silent members.
const DELAY_OF_OTHERS: u64 = 26_000;

/// The state, shared by all simulated hosts. They run in one thread.
#[derive(Clone)]
pub(crate) struct Shared(Arc<Mutex<World>>);

impl Shared {
    pub(crate) fn new(world: World) -> Self {
        Self(Arc::new(Mutex::new(world)))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, World> {
        // after a panic the run fails anyway, see `record_panics`
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// One of the two stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Store {
    Bucket,
    Table,
}

impl Store {
    /// The name of its simulated host.
    pub(crate) const fn host(self) -> &'static str {
        match self {
            Self::Bucket => "s3",
            Self::Table => "table",
        }
    }
}

/// What happens to a store call and to the agent that makes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallOutcome {
    Normal,
    /// The agent crashes, and the call is not sent.
    CrashBefore,
    /// The call is done, and the agent crashes before it gets the answer.
    CrashAfter,
    /// The call arrives late, and so does all that this agent sends to the store until then.
    Late,
    /// The call is done, but its answer is lost.
    Lost,
    /// The call is done, but its answer is lost, and so are all answers of this store for a while.
    NoAnswers,
}

/// How a store handles a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestMode {
    Serve,
    /// It answers 503 and does nothing.
    Refuse,
    /// It does what was asked, and answers 500.
    LoseAnswer,
}

/// A fault at an agent's n-th store call from now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CallFault {
    pub(crate) calls: u64,
    pub(crate) outcome: CallOutcome,
    /// Counts only writes that are no votes: only these decide anything.
    pub(crate) decisions_only: bool,
}

/// The state of a simulation.
pub(crate) struct World {
    pub(crate) machines: Vec<Machine>,
    pub(crate) raft: InstantRaft,
    pub(crate) history: History,
    /// The first invariant that was broken.
    pub(crate) broken: Option<String>,
    /// Machines whose etcd reaches no other etcd.
    pub(crate) isolated: BTreeSet<usize>,
    /// The isolated etcds reach each other again as soon as an attempt begins.
    pub(crate) reconnects: bool,
    /// The machine whose agent is the only one left once the first attempt begins.
    pub(crate) only_agent: Option<usize>,
    /// Once the first attempt begins, only its leader's calls reach the table in time.
    pub(crate) others_delayed: bool,
    /// The store that holds the lock table.
    pub(crate) lock_store: Store,
    /// Machines whose agent stops at the next step and stays away for long.
    pub(crate) departing: Vec<usize>,
    pub(crate) call_faults: BTreeMap<usize, CallFault>,
    /// Links that a fault uses. A second fault can't begin there.
    pub(crate) busy_links: BTreeSet<(usize, Store)>,
    /// Link faults that began within a step, each with its duration in milliseconds.
    pub(crate) link_faults: Vec<(u64, Fault)>,
    /// Faults that wait for the next save to reach a step.
    pub(crate) save_faults: Vec<(SaveStep, CallOutcome)>,
    /// Steps at which the next save pauses, and for how many milliseconds.
    pub(crate) save_pauses: Vec<(SaveStep, u64)>,
    /// How many saves are paused.
    pub(crate) paused_saves: usize,
    /// What is known of the snapshots in the bucket.
    pub(crate) snapshots: SnapshotChecks,
    /// The number of pages of an empty database.
    pub(crate) pages: u64,
    /// For each machine: how often its member was defragmented, and how many keys it had at the last time.
    pub(crate) defragmented: BTreeMap<usize, (u64, usize)>,
    /// The ports of the agent that started last. The checks of the bucket use them.
    pub(crate) ports: Option<Ports>,
    /// Machines whose agent crashes at the next step.
    pub(crate) crashing: Vec<usize>,
    /// The percentage of requests that fail at each store.
    pub(crate) store_errors: BTreeMap<Store, u64>,
    /// How many writes other than votes each agent has made since the faults began.
    pub(crate) decisions: BTreeMap<usize, u64>,
    random: Rng,
    /// How many agents were started. Each start has a nonce of its own.
    pub(crate) starts: u64,
    added: u64,
    put: u64,
    trace: Vec<String>,
}

impl World {
    pub(crate) fn new(names: &[&str], random: Rng) -> Self {
        // each machine's clock shows another time
        let clock = |at: usize| Clock { offset: 1_000_000 * (at as u64 + 1), pace: 1000 };
        let machines =
            names.iter().enumerate().map(|(at, name)| Machine::new(name, name, clock(at)));
        Self {
            machines: machines.collect(),
            raft: InstantRaft::default(),
            history: History::default(),
            broken: None,
            isolated: BTreeSet::new(),
            reconnects: false,
            only_agent: None,
            others_delayed: false,
            lock_store: Store::Table,
            departing: Vec::new(),
            call_faults: BTreeMap::new(),
            busy_links: BTreeSet::new(),
            link_faults: Vec::new(),
            save_faults: Vec::new(),
            save_pauses: Vec::new(),
            paused_saves: 0,
            snapshots: SnapshotChecks::default(),
            pages: PAGES,
            defragmented: BTreeMap::new(),
            ports: None,
            crashing: Vec::new(),
            store_errors: BTreeMap::new(),
            decisions: BTreeMap::new(),
            random,
            starts: 0,
            added: 0,
            put: 0,
            trace: Vec::new(),
        }
    }

    /// Adds an event to the trace.
    pub(crate) fn log(&mut self, who: &str, what: impl Display) {
        let now = turmoil::sim_elapsed().unwrap_or_default().as_millis();
        self.trace.push(format!("{now:>7} {who:<6} {what}"));
    }

    /// Adds an event from outside the simulated hosts, where turmoil's clock can't be read.
    pub(crate) fn log_at(&mut self, now: u128, what: impl Display) {
        self.trace.push(format!("{now:>7}        {what}"));
    }

    pub(crate) fn trace(&self) -> &[String] {
        &self.trace
    }

    /// The digest of the trace.
    pub(crate) fn digest(&self) -> String {
        let mut sha256 = Sha256::new();
        for line in &self.trace {
            sha256.update(line);
            sha256.update("\n");
        }
        hex::encode(sha256.finalize())
    }

    /// Records that an invariant is broken.
    pub(crate) fn violate(&mut self, what: String) {
        self.log("", format!("!! {what}"));
        self.broken.get_or_insert(what);
    }

    /// Called when the agent on machine `at` is about to make a store call.
    pub(crate) fn begin_call(&mut self, at: usize, store: Store, request: &str) -> CallOutcome {
        let who = self.machines[at].name.clone();
        self.log(&who, format!("> {request}"));
        let writes = ["PUT", "COMPLETE", "UpdateItem", "TransactWriteItems"];
        let decides =
            writes.iter().any(|verb| request.starts_with(verb)) && !request.contains("votes");
        if decides {
            *self.decisions.entry(at).or_default() += 1;
        }
        if let Some(outcome) = self.save_fault(at, request) {
            return outcome;
        }
        let Some(call_fault) = self.call_faults.get_mut(&at) else { return CallOutcome::Normal };
        if call_fault.decisions_only && !decides {
            return CallOutcome::Normal;
        }
        call_fault.calls = call_fault.calls.saturating_sub(1);
        if call_fault.calls > 0 {
            return CallOutcome::Normal;
        }
        let outcome = call_fault.outcome;
        self.call_faults.remove(&at);
        if outcome != CallOutcome::Late {
            return outcome;
        }
        if !self.busy_links.insert((at, store)) {
            return CallOutcome::Normal;
        }
        self.log(&who, "its calls to this store arrive late");
        self.link_faults.push((DELAY, Fault::Delayed(at, store)));
        CallOutcome::Late
    }

    /// The agent on machine `at` crashes at the next step.
    pub(crate) fn crash(&mut self, at: usize) {
        let who = self.machines[at].name.clone();
        self.log(&who, "agent crashes at a store call");
        self.crashing.push(at);
    }

    /// How `store` handles the next request.
    pub(crate) fn request_mode(&mut self, store: Store) -> RequestMode {
        let Some(percent) = self.store_errors.get(&store).copied() else {
            return RequestMode::Serve;
        };
        match self.random.u64(..200) {
            roll if roll < percent => RequestMode::Refuse,
            roll if roll < 2 * percent => RequestMode::LoseAnswer,
            _ => RequestMode::Serve,
        }
    }

    /// Called after a write to the table, with all records of `uid`.
    pub(crate) fn table_written(&mut self, uid: String, after: Records) {
        self.check_table_write(uid, after);
        if self.ctrl().is_some_and(|ctrl| ctrl.phase == Phase::Fencing) {
            self.attempt_begins();
        }
        self.update_etcds();
    }

    fn attempt_begins(&mut self) {
        if self.reconnects {
            self.isolated.clear();
        }
        if let Some(alone) = self.only_agent.take() {
            self.isolated.retain(|at| *at == alone);
            self.departing.push((alone + 1) % self.machines.len());
        }
        if std::mem::take(&mut self.others_delayed) {
            let leads =
                self.ctrl().and_then(|ctrl| Some(usize::from(ctrl.lease.as_ref()?.holder.0)));
            for at in (0..self.machines.len()).filter(|at| Some(*at) != leads) {
                turmoil::hold(self.machines[at].name.as_str(), self.lock_store.host());
                self.busy_links.insert((at, self.lock_store));
                self.link_faults.push((DELAY_OF_OTHERS, Fault::Delayed(at, self.lock_store)));
            }
        }
    }

    /// The cluster record.
    pub(crate) fn ctrl(&self) -> Option<&ClusterRecord> {
        self.history.records()?.ctrl.as_ref()
    }

    /// Called after a change to a machine or its etcd: the members elect leaders and replicate, and the
    /// invariants are checked.
    pub(crate) fn update_etcds(&mut self) {
        self.raft.run_round(&mut reachable(&mut self.machines, &self.isolated));
        self.check_ended_clusters();
    }

    /// A client writes. Returns whether etcd acknowledged it.
    pub(crate) fn put(&mut self) -> bool {
        self.put += 1;
        let number = self.put;
        let Some(cluster) = instant_raft::open_cluster(&self.machines) else { return false };
        let mut machines = reachable(&mut self.machines, &self.isolated);
        InstantRaft::propose(cluster, &Entry::Put(number), &mut machines);
        self.update_etcds();
        let members = self.machines.iter().filter_map(|machine| machine.dir().member.as_ref());
        let of_cluster = members.filter(|state| state.cluster == cluster);
        let revision = of_cluster.map(MemberState::revision).max().unwrap_or_default();
        self.check_acknowledged(cluster, revision, number);
        true
    }

    /// Replaces the members of a cluster that has a leader.
    pub(crate) fn change_members(&mut self, cluster: ClusterId, peers: Vec<Peer>) {
        let mut machines = reachable(&mut self.machines, &self.isolated);
        self.raft.change_members(cluster, peers, &mut machines);
        self.update_etcds();
    }

    /// The layout of the database file of machine `at`.
    pub(crate) fn layout(&self, at: usize) -> Layout {
        Layout { pages: self.pages, defragmented: self.defragmented.get(&at).copied() }
    }

    /// Defragments the member of machine `at`.
    pub(crate) fn defragment(&mut self, at: usize) {
        let Some(member) = &self.machines[at].dir().member else { return };
        let written = member.keys().len();
        let (times, kept) = self.defragmented.entry(at).or_default();
        *times += 1;
        *kept = written;
    }

    /// The cluster and the members that the member of machine `at` lists, if it follows a leader.
    pub(crate) fn followed_cluster(&self, at: usize) -> Option<(ClusterId, Vec<Peer>)> {
        let machine = &self.machines[at];
        machine.leader()?;
        let (_, state) = machine.running()?;
        Some((state.cluster, state.peers().to_vec()))
    }

    /// The id of a new learner. The real etcd derives it from the time.
    pub(crate) fn new_member(&mut self, peer_url: &str) -> MemberId {
        self.added += 1;
        protocol::cluster::member_id(peer_url, &format!("added {}", self.added))
    }
}

/// The machines whose members reach each other. The isolated members lose their leader.
fn reachable<'a>(machines: &'a mut [Machine], isolated: &BTreeSet<usize>) -> Vec<&'a mut Machine> {
    for at in isolated {
        if let Some(etcd) = &mut machines[*at].etcd {
            etcd.role = Role::Follower(None);
        }
    }
    let all = machines.iter_mut().enumerate();
    all.filter(|(at, _)| !isolated.contains(at)).map(|(_, machine)| machine).collect()
}
