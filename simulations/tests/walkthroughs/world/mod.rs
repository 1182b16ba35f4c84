//! Simulates a whole cluster in one thread: agents with the real coordinator, machines, etcd, the lock table,
//! the bucket, and a clock that jumps from event to event. The commands come from a walkthrough, and the
//! output is compared with it.
//!
//! Each effect takes a fixed time. It is performed after half of it, and its result arrives at the end. So an
//! agent that is killed in between has performed the effect without getting the result. Nothing is random.

mod advice;
mod alarms;
mod backups;
mod checks;
mod expect;
mod gates;
mod late_writes;
mod machines;
mod manual;
mod new_cluster;
mod outlooks;
mod perform;
mod pods;
mod regions;
pub(crate) mod script;
mod mishaps;
mod sites;
mod transcript;
mod verbs;
mod watch;

use late_writes::LateWrite;
use machines::Faults;
use protocol::{
    checks::{Check, CheckReport},
    cluster::{ClusterId, SeatId},
    coordinator::{Coordinator, Policy},
    limits::Timers,
    manifest::Manifest,
    observation::{Alarm, ProbeResult},
    registry::ClusterRecord,
    time::{Moment, Span},
    turn::{DataEffect, DraftEffect, Effect, Event, Explanation, Lane, Outcome, RequestedEffect},
    version::EtcdVersion,
};
use sim_model::world::{
    instant_raft::InstantRaft,
    machine::Machine,
    seats,
    stores::{Bucket, LockTable},
};
use std::collections::{BTreeMap, BTreeSet};
use transcript::Recorded;

/// An event that waits in the queue.
enum QueuedEvent {
    Wake,
    Perform { lane: Lane, asked: Moment, effect: Box<Effect>, why: Option<Explanation> },
    Answer { lane: Lane, asked: Moment, outcome: Box<Outcome> },
    CheckEnds(Box<Check>),
}

/// An agent process.
struct Agent {
    process: u64,
    machine: usize,
    core: Coordinator,
    paused: bool,
    held: Vec<QueuedEvent>,
    wake_at: u64,
    notes: Vec<Explanation>,
    /// The cluster record that it read last, for the checks.
    read: Option<ClusterRecord>,
    /// When it asked for that record, by its own clock.
    read_asked: Moment,
    /// Neither the lock table nor the bucket answers this agent.
    cut: bool,
    saw_quorum: bool,
    /// The lanes whose effects it no longer needs.
    cancelled: Vec<Lane>,
    /// The checks that are running.
    checks: Vec<Check>,
    /// Its pod ends.
    is_ending: bool,
}

/// The simulated cluster.
pub(crate) struct World {
    now: u64,
    count: u64,
    queue: BTreeMap<(u64, u64), (u64, QueuedEvent)>,
    machines: Vec<Machine>,
    /// The further faults of each machine.
    faults: Vec<Faults>,
    raft: InstantRaft,
    agents: Vec<Agent>,
    table: LockTable,
    table_backup: LockTable,
    bucket: Bucket,
    /// The seats whose votes were overwritten by other files.
    overwritten_votes: BTreeSet<SeatId>,
    /// The seats whose votes the bucket does not deliver.
    truncated_votes: BTreeSet<SeatId>,
    /// The machines that the cloud no longer lists.
    unlisted: BTreeSet<String>,
    /// The regions of the machines that are not in the usual one.
    regions: BTreeMap<String, String>,
    /// When each seat last voted.
    voted_at: BTreeMap<SeatId, u64>,
    /// How often agents have read the votes.
    vote_reads: u64,
    /// The report in each seat's vote.
    check_reports: BTreeMap<SeatId, CheckReport>,
    policy: Policy,
    s3_cut: bool,
    table_cut: bool,
    /// Members on so many of the first machines do not reach the others.
    behind_link: usize,
    /// All new snapshots are doubtful.
    doubtful: bool,
    /// The etcd that all snapshots need.
    min_etcd: Option<EtcdVersion>,
    /// Manifests do not name that version, as those of the first release.
    old_manifests: bool,
    /// All snapshots have a password that the agents no longer use.
    old_password: bool,
    /// The machines whose members hold other data than the rest. It shows only if members are compared.
    differs: BTreeSet<usize>,
    /// The active alarms.
    alarms: BTreeSet<Alarm>,
    /// etcd refuses every copy of a member's data.
    logs_refused: bool,
    /// Half of the time that snapshots and restores take, in milliseconds.
    data_delay: u64,
    /// The same for an observation of the machine.
    look_delay: u64,
    /// etcd's quota. A database has half of it, unless it is full.
    quota: u64,
    survivor_first: bool,
    /// No setting names the failure period of a member. The short timers name one too.
    replaces_early: bool,
    /// In a StatefulSet: whether the agents sign off.
    signs_off: Option<bool>,
    /// The clusters that operators have started without the gate since the last commit.
    started_manually: BTreeSet<ClusterId>,
    acked: Vec<u64>,
    /// The highest revision of an acknowledged write.
    acked_revision: u64,
    late_write: LateWrite,
    /// The manifests whose data was deleted from the bucket.
    without_data: BTreeSet<String>,
    deleted_manifest: Option<Manifest>,
    /// A `run until` that fails does not fail the walkthrough.
    may_stray: bool,
    log: transcript::Log,
    watch: watch::Watch,
}

impl World {
    pub(crate) fn new() -> Self {
        Self {
            now: 0,
            count: 0,
            queue: BTreeMap::new(),
            machines: Vec::new(),
            faults: Vec::new(),
            raft: InstantRaft::default(),
            agents: Vec::new(),
            table: LockTable::default(),
            table_backup: LockTable::default(),
            bucket: Bucket::default(),
            overwritten_votes: BTreeSet::new(),
            truncated_votes: BTreeSet::new(),
            unlisted: BTreeSet::new(),
            regions: BTreeMap::new(),
            voted_at: BTreeMap::new(),
            vote_reads: 0,
            check_reports: BTreeMap::new(),
            policy: Policy::new(Timers::QUICK, Vec::new(), true),
            s3_cut: false,
            table_cut: false,
            behind_link: 0,
            doubtful: false,
            min_etcd: None,
            old_manifests: false,
            old_password: false,
            differs: BTreeSet::new(),
            alarms: BTreeSet::new(),
            logs_refused: false,
            data_delay: 400,
            look_delay: 15,
            quota: 1000,
            survivor_first: false,
            replaces_early: true,
            signs_off: None,
            started_manually: BTreeSet::new(),
            acked: Vec::new(),
            acked_revision: 0,
            late_write: LateWrite::None,
            without_data: BTreeSet::new(),
            deleted_manifest: None,
            may_stray: false,
            log: transcript::Log::default(),
            watch: watch::Watch::default(),
        }
    }

    fn create_machines(&mut self, names: &[&str]) {
        self.policy.seats = seats(names);
        for name in names {
            self.add_machine(name, name);
        }
    }

    fn agent(&self, process: u64) -> Option<usize> {
        self.agents.iter().position(|agent| agent.process == process)
    }

    fn push(&mut self, after: u64, process: u64, what: QueuedEvent) {
        self.count += 1;
        self.queue.insert((self.now + after, self.count), (process, what));
    }

    fn start_agent(&mut self, machine: usize) {
        self.count += 1;
        let process = self.count;
        let me = self.identity(machine, process);
        self.agents.push(Agent {
            process,
            machine,
            core: Coordinator::new(self.policy_of(machine), me),
            paused: false,
            held: Vec::new(),
            wake_at: self.now,
            notes: Vec::new(),
            read: None,
            read_asked: Moment::default(),
            cut: false,
            saw_quorum: false,
            cancelled: Vec::new(),
            checks: Vec::new(),
            is_ending: false,
        });
        self.push(0, process, QueuedEvent::Wake);
    }

    /// Handles the next event if it is due by `until`.
    fn step(&mut self, until: u64) -> bool {
        let next = self.queue.first_key_value().map(|((at, _), _)| *at);
        if next.is_none_or(|at| at > until) {
            self.now = until;
            return false;
        }
        let Some(((at, _), (process, what))) = self.queue.pop_first() else { return false };
        self.now = at;
        let Some(index) = self.agent(process) else { return true };
        if self.agents[index].paused {
            self.agents[index].held.push(what);
            return true;
        }
        let acts = matches!(what, QueuedEvent::Perform { .. });
        self.process_event(index, what);
        if acts {
            self.raft();
            self.watch();
        }
        true
    }

    fn process_event(&mut self, index: usize, what: QueuedEvent) {
        match what {
            QueuedEvent::Wake if self.now < self.agents[index].wake_at => {}
            QueuedEvent::Wake => self.handle(index, Event::Tick),
            QueuedEvent::CheckEnds(check) => self.end_check(index, check),
            QueuedEvent::Perform { lane, asked, effect, why } => {
                let after = self.delay(&effect);
                let mut outcome = self.perform(index, *effect, why.as_ref());
                self.hide_other_regions(index, &mut outcome);
                let process = self.agents[index].process;
                self.push(
                    after,
                    process,
                    QueuedEvent::Answer { lane, asked, outcome: outcome.into() },
                );
            }
            QueuedEvent::Answer { lane, asked, outcome } => {
                let agent = &mut self.agents[index];
                if let Outcome::Records(records) = &*outcome {
                    (agent.read, agent.read_asked) = (records.ctrl.clone(), asked);
                }
                if let Outcome::Observed(look, _) = &*outcome {
                    agent.saw_quorum =
                        matches!(&look.etcd, ProbeResult::Status(status) if status.linearizable);
                }
                self.handle(index, Event::Done { lane, asked, outcome: *outcome });
            }
        }
    }

    fn handle(&mut self, index: usize, event: Event) {
        let now = self.machines[self.agents[index].machine].moment(self.now);
        let agent = &mut self.agents[index];
        let turn = agent.core.turn(now, event);
        let process = agent.process;
        let wait = turn.wake_at.since(now).0.max(1);
        agent.wake_at = self.now + wait;
        agent.notes = turn.reasons;
        agent.cancelled = turn.cancelled;
        for (_, told) in &turn.replies {
            self.print_reply(told);
        }
        self.push(wait, process, QueuedEvent::Wake);
        self.begin_checks(index);
        for RequestedEffect { effect, why, .. } in turn.effects {
            self.check_fence_marker(index, &effect);
            self.check_age_of_records(index, now, &effect);
            let lane = effect.lane();
            self.vote_reads += u64::from(lane == Lane::Votes);
            let effect = Box::new(effect);
            let after = self.delay(&effect) + self.agents[index].machine as u64 * 7;
            self.push(after, process, QueuedEvent::Perform { lane, asked: now, effect, why });
        }
        if self.agents[index].is_ending && self.agents[index].core.may_exit(now) {
            let name = self.machines[self.agents.remove(index).machine].instance.0.clone();
            self.log(format!("{name} exits"), Recorded::Step { actor: name, step: "exits".into() });
        }
    }

    fn raft(&mut self) {
        for side in <[_; 2]>::from(self.machines.split_at_mut(self.behind_link)) {
            self.raft.run_round(&mut Vec::from_iter(side));
        }
    }

    /// Runs for this time, or until `done`. Returns whether `done` was reached.
    fn run(&mut self, span: Span, done: impl Fn(&Self) -> bool) -> bool {
        let until = self.now + span.0;
        while !done(self) {
            if !self.step(until) {
                return done(self);
            }
        }
        true
    }

    /// Half of the time that an effect takes, in milliseconds.
    const fn delay(&self, effect: &Effect) -> u64 {
        let moves_data = matches!(
            effect,
            Effect::Data(
                DataEffect::Save(_)
                    | DataEffect::SalvageCopy { .. }
                    | DataEffect::SalvageRunning { .. }
                    | DataEffect::SalvageDiverged { .. }
                    | DataEffect::UploadLocal(_)
                    | DataEffect::OpenCopy
                    | DataEffect::Restore { .. }
                    | DataEffect::Verify(_)
            ) | Effect::Draft(DraftEffect::Prepare(_))
        );
        if moves_data {
            return self.data_delay;
        }
        match effect.lane() {
            Lane::LockTable => 10,
            Lane::Votes => 25,
            Lane::Observe => self.look_delay,
            Lane::Machine => 60,
            Lane::Data | Lane::Draft => 40,
            Lane::Etcd | Lane::Cloud => 30,
        }
    }
}
