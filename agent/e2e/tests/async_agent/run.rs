//! Runs one scenario: starts the hosts, steps the time, begins and ends the faults, and then waits until the
//! cluster serves clients again.
//!
//! Returns figures of the run, or what failed together with the trace.

use super::{
    BUCKET, NAMES, PREFIX,
    bucket_checks::BucketView,
    bucket_reader::list_keys,
    faults::{AWAY, DEAD},
    host::Host,
    scenario::{Fault, Scenario, TimedFault},
    stores,
    world::{Shared, Store, World},
};
use fastrand::Rng;
use protocol::registry::Phase;
use sim_model::world::seats;
use sim_stores::{
    object_files::Files,
    object_server::{self, Credentials},
    object_store,
};
use std::{
    cell::Cell,
    collections::BTreeMap,
    panic,
    sync::{Arc, Once},
    time::Duration,
};
use tempfile::TempDir;
use turmoil::Sim;

/// Simulated milliseconds per step.
const TICK: u64 = 10;
/// A client writes once in so many milliseconds.
const PUT_EVERY: u64 = 200;
/// For how many milliseconds the cluster may take to come up.
const START_TIMEOUT: u64 = 60_000;
/// For how many milliseconds it may take to serve clients again after the last fault: longer than the waits
/// after three aborted attempts.
const RECOVERY_TIMEOUT: u64 = 240_000;
/// For how many milliseconds it may take until a snapshot is saved again. Another agent takes over after
/// three missed turns, and an agent that missed one sits out.
const SAVE_TIMEOUT: u64 = 90_000;

/// The figures of a run that passed.
#[derive(Debug)]
pub(crate) struct ScenarioResult {
    /// The digest of the trace.
    pub(crate) digest: String,
    /// Simulated milliseconds, of the whole run and from the last fault on.
    pub(crate) lasted: u64,
    pub(crate) recovery: u64,
    pub(crate) restores: u64,
    pub(crate) aborts: u64,
    pub(crate) declared_lost: u64,
    /// How many writes other than votes each agent made since the faults began.
    pub(crate) decisions: BTreeMap<usize, u64>,
    /// Snapshots saved, full and incremental ones.
    pub(crate) full_snapshots: u64,
    pub(crate) packs: u64,
    /// Manifests and data objects that retention deleted.
    pub(crate) pruned_manifests: u64,
    pub(crate) pruned_data: u64,
    /// Uploads in parts that were neither completed nor aborted.
    pub(crate) uploads: u64,
    /// How often another agent became the saver.
    pub(crate) handovers: u64,
    /// How often each fault and each pause of a save took place.
    pub(crate) save_fault_hits: BTreeMap<String, u64>,
    pub(crate) trace: Vec<String>,
}

/// What failed, and the events until then.
#[derive(Debug)]
pub(crate) struct ScenarioFailure {
    pub(crate) what: String,
    pub(crate) trace: Vec<String>,
}

thread_local! {
    /// Whether a task of a simulated host panicked. tokio catches such panics.
    static PANICKED: Cell<bool> = const { Cell::new(false) };
}

fn record_panics() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let print = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            PANICKED.set(true);
            print(info);
        }));
    });
}

pub(crate) struct AgentCluster<'a> {
    pub(crate) sim: Sim<'a>,
    pub(crate) shared: Shared,
    objects: Arc<object_store::Store>,
    pub(crate) now: u64,
    acked: u64,
    /// The faults that last, each with its end.
    active: Vec<(u64, Fault)>,
    /// When stopped hosts start again.
    pub(crate) restart_at: BTreeMap<String, u64>,
    scratch: TempDir,
}

/// Runs a scenario from its start to its end.
pub(crate) fn run_scenario(scenario: &Scenario) -> Result<ScenarioResult, ScenarioFailure> {
    record_panics();
    PANICKED.set(false);
    fastrand::seed(scenario.seed);
    let mut cluster = AgentCluster::new(scenario);
    match cluster.run_scenario(scenario) {
        Ok(recovery) => Ok(cluster.result(recovery)),
        Err(what) => Err(ScenarioFailure { what, trace: cluster.shared.lock().trace().to_vec() }),
    }
}

impl AgentCluster<'_> {
    fn new(scenario: &Scenario) -> Self {
        let shared = Shared::new(World::new(&NAMES, Rng::with_seed(scenario.seed ^ 1)));
        if scenario.lock_in_bucket {
            shared.lock().lock_store = Store::Bucket;
        }
        let objects = Arc::new(object_store::Store::default());
        objects.create_bucket(BUCKET);
        let scratch = tempfile::tempdir().expect("a scratch directory can be made");
        let mut sim = turmoil::Builder::new()
            .tick_duration(Duration::from_millis(TICK))
            .simulation_duration(Duration::from_secs(3600))
            .min_message_latency(Duration::from_millis(1))
            .max_message_latency(Duration::from_millis(scenario.latency))
            .tcp_capacity(1024)
            .rng_seed(scenario.seed)
            .build();
        let credentials = Credentials { access: "drill".into(), secret: "drill-secret".into() };
        // on disk they would be read and written by other threads, and runs of a seed would differ
        let files = Files::in_memory();
        let service = object_server::service(Arc::clone(&objects), &credentials, files);
        let (world, stored) = (shared.clone(), objects.clone());
        sim.host("s3", move || stores::bucket(world.clone(), service.clone(), stored.clone()));
        let database = stores::empty_table();
        let world = shared.clone();
        sim.host("table", move || stores::table(world.clone(), database.clone()));
        for (at, name) in NAMES.iter().enumerate() {
            let dir = scratch.path().join(name);
            std::fs::create_dir(&dir).expect("a scratch directory can be made");
            let (shared, name) = (shared.clone(), (*name).to_owned());
            let (min_members, timers) = (scenario.min_members(), scenario.timers());
            let host = Host { shared, at, name: name.clone(), scratch: dir, min_members, timers };
            sim.host(name, move || host.clone().run_agent(seats(&NAMES)));
        }
        Self {
            sim,
            shared,
            objects,
            now: 0,
            acked: 0,
            active: Vec::new(),
            restart_at: BTreeMap::new(),
            scratch,
        }
    }

    /// Runs the scenario. Returns how many milliseconds the recovery took.
    fn run_scenario(&mut self, scenario: &Scenario) -> Result<u64, String> {
        if !scenario.early {
            self.wait_until("the cluster comes up", START_TIMEOUT, |cluster| {
                cluster.serves() && (!scenario.needs_snapshot || cluster.has_snapshot())
            })?;
        }
        let begun = self.now;
        {
            let mut world = self.shared.lock();
            world.reconnects = scenario.reconnects;
            world.only_agent = scenario.only_agent;
            world.others_delayed = scenario.others_delayed;
        }
        self.shared.lock().decisions.clear();
        let mut upcoming = scenario.faults.clone();
        upcoming.reverse();
        self.shared.lock().pages = scenario.pages();
        while !(upcoming.is_empty() && self.active.is_empty()) {
            let now = self.now;
            let over: Vec<_> = self.active.extract_if(.., |(end, _)| *end <= now).collect();
            over.into_iter().for_each(|(_, fault)| self.end_fault(fault));
            while let Some(TimedFault { lasts, fault, .. }) =
                upcoming.pop_if(|next| begun + next.after <= self.now)
            {
                if self.begin_fault(fault) {
                    self.active.push((self.now + lasts, fault));
                }
            }
            self.step()?;
        }
        self.end_all_faults();
        let (ended, acked) = (self.now, self.acked);
        self.wait_until("the cluster serves again", RECOVERY_TIMEOUT, |cluster| {
            cluster.serves() && cluster.acked > acked
        })?;
        let recovery = self.now - ended;
        if scenario.savers {
            self.wait_until("all paused saves go on", RECOVERY_TIMEOUT, |cluster| {
                cluster.shared.lock().paused_saves == 0
            })?;
            let published = self.published();
            self.wait_until("a snapshot is saved", SAVE_TIMEOUT, |cluster| {
                cluster.published() > published
            })?;
            self.bucket().prune();
        }
        self.shared.lock().check_lost_writes();
        self.bucket().check(true);
        self.check_failures()?;
        Ok(recovery)
    }

    fn wait_until(
        &mut self,
        what: &str,
        timeout: u64,
        done: impl Fn(&Self) -> bool,
    ) -> Result<(), String> {
        let end = self.now + timeout;
        while !done(self) {
            if self.now >= end {
                return Err(format!("L1: timed out after {timeout} ms waiting until {what}"));
            }
            self.step()?;
        }
        Ok(())
    }

    /// Moves time on by one step, and checks what happened in it.
    fn step(&mut self) -> Result<(), String> {
        self.sim.step().map_err(|error| format!("a simulated host failed: {error}"))?;
        self.now += TICK;
        let crashing = std::mem::take(&mut self.shared.lock().crashing);
        for at in crashing {
            self.stop_host(NAMES[at], DEAD);
        }
        let link_faults = std::mem::take(&mut self.shared.lock().link_faults);
        self.active.extend(link_faults.into_iter().map(|(lasts, fault)| (self.now + lasts, fault)));
        let departing = std::mem::take(&mut self.shared.lock().departing);
        for at in departing {
            self.stop_host(NAMES[at], AWAY);
        }
        let back: Vec<String> = self
            .restart_at
            .iter()
            .filter(|(_, at)| **at <= self.now)
            .map(|(n, _)| n.clone())
            .collect();
        for name in back {
            self.start_host(&name);
        }
        if self.now.is_multiple_of(PUT_EVERY) && self.shared.lock().put() {
            self.acked += 1;
        }
        self.bucket().check(false);
        self.check_failures()
    }

    /// The bucket, read without the network.
    pub(super) fn bucket(&self) -> BucketView<'_> {
        let Self { shared, objects, now, scratch, .. } = self;
        BucketView { shared, objects, scratch: scratch.path(), now: *now }
    }

    fn check_failures(&self) -> Result<(), String> {
        if PANICKED.get() {
            return Err("a task of a simulated host panicked".to_owned());
        }
        self.shared.lock().broken.clone().map_or(Ok(()), Err)
    }

    pub(super) fn log(&self, what: String) {
        self.shared.lock().log_at(u128::from(self.now), what);
    }

    /// Whether all members run as voters with a leader and let clients in, and no operation is under way.
    fn serves(&self) -> bool {
        let world = self.shared.lock();
        let idle = world.ctrl().is_some_and(|ctrl| ctrl.phase == Phase::Idle && ctrl.op.is_none());
        idle && world.machines.iter().all(|machine| {
            machine.leader().is_some()
                && machine.running().is_some_and(|(etcd, state)| {
                    !etcd.quarantined && state.voters().len() == NAMES.len()
                })
        })
    }

    fn has_snapshot(&self) -> bool {
        list_keys(&self.objects, PREFIX).iter().any(|key| key.contains("/snap/"))
    }

    fn published(&self) -> u64 {
        let snapshots = &self.shared.lock().snapshots;
        snapshots.full_snapshots + snapshots.packs
    }

    fn result(&self, recovery: u64) -> ScenarioResult {
        let world = self.shared.lock();
        ScenarioResult {
            digest: world.digest(),
            lasted: self.now,
            recovery,
            restores: world.history.restores,
            aborts: world.history.aborts,
            declared_lost: world.history.declared_lost,
            decisions: world.decisions.clone(),
            full_snapshots: world.snapshots.full_snapshots,
            packs: world.snapshots.packs,
            pruned_manifests: world.snapshots.pruned_manifests,
            pruned_data: world.snapshots.pruned_data,
            handovers: world.snapshots.handovers,
            uploads: self.objects.uploads(BUCKET).len() as u64,
            save_fault_hits: world.snapshots.save_fault_hits.clone(),
            trace: world.trace().to_vec(),
        }
    }
}
