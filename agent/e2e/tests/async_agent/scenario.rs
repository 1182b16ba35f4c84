//! Draws a scenario from a seed: which faults happen, where, when and for how long.
//!
//! A scenario begins with faults that the cluster has to recover from, such as the loss of two disks. More
//! faults follow while it recovers. All of them end before the cluster has to serve again.

use super::{
    database::PAGES,
    save_faults::SaveStep,
    world::{CallFault, CallOutcome, Store},
};
use fastrand::Rng;
use protocol::{limits::Timers, time::Span};

/// Pages of a database that is uploaded in several parts.
const LARGE: u64 = 2_400;

/// The drills' timers, but with fewer polls and votes, because each call costs real time.
const TIMERS: Timers = Timers { poll: Span(500), vote: Span(900), ..Timers::QUICK };

/// A fault with its time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TimedFault {
    /// Milliseconds after the cluster is up, or after the start if the scenario is `early`.
    pub(crate) after: u64,
    /// Its duration in milliseconds.
    pub(crate) lasts: u64,
    pub(crate) fault: Fault,
}

/// A fault. Numbers are machines if nothing else is said.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// No packet passes between an agent and a store.
    Cut(usize, Store),
    /// Requests of the agent arrive, but the store's answers are lost.
    AnswersLost(usize, Store),
    /// All packets between the two are held back until the end of the fault.
    Delayed(usize, Store),
    /// The agent crashes and is started again. etcd runs on.
    AgentKilled(usize),
    /// The agent stops and stays away until the end of the fault.
    AgentAway(usize),
    /// The machine restarts, and etcd with it.
    Rebooted(usize),
    /// The agent has a fault at one of its next store calls.
    AtCall(usize, CallFault),
    /// The store is down. It keeps its data.
    StoreDown(Store),
    /// This percentage of the store's requests fails, half of them after they were done.
    StoreErrors(Store, u64),
    /// etcd is killed.
    EtcdKilled(usize),
    /// This etcd reaches no other. The agent still reaches the stores.
    EtcdIsolated(usize),
    /// The data volume is emptied, and etcd is killed.
    Wiped(usize),
    /// The next save that reaches this step has this fault.
    AtSaveStep(SaveStep, CallOutcome),
    /// The next save that reaches this step gets no answer there, in all attempts of the SDK.
    NeverAnswered(SaveStep),
    /// The next save pauses before this step, for this number of milliseconds.
    SavePaused(SaveStep, u64),
    /// Retention deletes snapshots.
    Pruned,
    /// The member is defragmented.
    Defragmented(usize),
}

/// All that one run needs.
#[derive(Clone, Debug, Default)]
pub(crate) struct Scenario {
    pub(crate) seed: u64,
    /// Longest one-way latency in milliseconds.
    pub(crate) latency: u64,
    /// The faults begin with the first start of the agents, not once the cluster is up.
    pub(crate) early: bool,
    /// The faults begin once there is a snapshot, because they destroy all disks.
    pub(crate) needs_snapshot: bool,
    /// Isolated etcds reach each other again as soon as an attempt begins.
    pub(crate) reconnects: bool,
    /// Once the attempt begins, this machine's agent is the only one left. The other two members reach each
    /// other again and serve clients, so it must not restore (`docs/protocol/fences.md#evidence`).
    pub(crate) only_agent: Option<usize>,
    /// Once an attempt begins, the other agents' writes to the table arrive late. So the leader reads their
    /// votes, but only its own fence.
    pub(crate) others_delayed: bool,
    /// The scenario tests saves: snapshots are saved more often, and once more after all faults have ended.
    pub(crate) savers: bool,
    /// The databases are so large that they are uploaded in parts.
    pub(crate) large: bool,
    /// The lock table is an object in the bucket.
    pub(crate) lock_in_bucket: bool,
    pub(crate) faults: Vec<TimedFault>,
}

impl Scenario {
    /// The scenario of a seed for `seeds_recover`. Odd seeds have the lock table in the bucket.
    pub(crate) fn from_seed(seed: u64) -> Self {
        Self { lock_in_bucket: seed % 2 == 1, ..Self::drawn(seed) }
    }

    fn drawn(seed: u64) -> Self {
        let mut random = Rng::with_seed(seed);
        let latency = pick(&mut random, [5, 5, 20, 60]);
        let early = random.u64(..5) == 0;
        let wiped = if early { 0 } else { pick(&mut random, [0, 1, 2, 2, 2, 3]) };
        if !early && random.u64(..8) == 0 {
            let alone = random.usize(..3);
            return if random.bool() {
                Self::only_agent(seed, latency, alone)
            } else {
                Self::others_delayed(seed, latency)
            };
        }
        let mut faults = first_faults(&mut random, wiped, early);
        let number = random.u64(2..8);
        for _ in 0..number {
            let after = random.u64(..14_000);
            let lasts = random.u64(300..7_000);
            faults.push(TimedFault { after, lasts, fault: draw_fault(&mut random) });
        }
        faults.sort_by_key(|fault| fault.after);
        let reconnects = random.bool();
        let needs_snapshot = wiped == 3;
        Self { seed, latency, early, needs_snapshot, reconnects, faults, ..Self::default() }
    }

    /// Where the leader is alone, a restore with one member is allowed. Then only the missing fences prevent
    /// it.
    pub(crate) fn min_members(&self) -> Option<usize> {
        (self.others_delayed || self.only_agent.is_some()).then_some(1)
    }

    pub(crate) fn timers(&self) -> Timers {
        if self.savers { Timers { snapshot: Span(2_500), ..TIMERS } } else { TIMERS }
    }

    /// Pages of an empty database. With few of them a chain soon becomes too long.
    pub(crate) const fn pages(&self) -> u64 {
        match (self.large, self.savers) {
            (true, _) => LARGE,
            (false, true) => PAGES / 2 + self.seed % PAGES,
            (false, false) => PAGES,
        }
    }

    /// The scenario of a seed for `snapshots_stay_restorable`: members keep their data, while saves fail and
    /// retention deletes snapshots.
    pub(crate) fn for_savers(seed: u64) -> Self {
        let mut random = Rng::with_seed(!seed);
        let latency = pick(&mut random, [5, 5, 20]);
        let mut faults = Vec::new();
        let mut after = random.u64(6_000..12_000);
        while after < 70_000 {
            let (lasts, fault) = (random.u64(300..4_000), draw_saver_fault(&mut random));
            faults.push(TimedFault { after, lasts, fault });
            after += random.u64(1_500..9_000);
        }
        let prunes = (4..).map(|times| times * 5_000 + 777).take_while(|after| *after < 80_000);
        faults.extend(prunes.map(|after| TimedFault { after, lasts: 0, fault: Fault::Pruned }));
        faults.sort_by_key(|fault| fault.after);
        Self { seed, latency, savers: true, faults, ..Self::default() }
    }

    /// Two uploads of parts get no answer at all, and later the answer to a completion is lost. Each time a
    /// defragmentation makes the next save a full snapshot.
    pub(crate) fn with_large_files() -> Self {
        let (lasts, wait) = (0, 3_000);
        let new_base = [0, 1, 2].map(Fault::Defragmented);
        let stuck = [Fault::NeverAnswered(SaveStep::Base); 2];
        let lost = [Fault::AtSaveStep(SaveStep::Complete, CallOutcome::Lost)];
        let first = stuck.into_iter().chain(new_base).map(|fault| TimedFault {
            after: 8_000,
            lasts,
            fault,
        });
        let then = lost.into_iter().chain(new_base).map(|fault| TimedFault {
            after: 25_000,
            lasts,
            fault,
        });
        let end = TimedFault { after: 45_000, lasts: wait, fault: Fault::Pruned };
        let faults = first.chain(then).chain([end]).collect();
        Self { seed: 1, latency: 5, savers: true, large: true, faults, ..Self::default() }
    }

    fn others_delayed(seed: u64, latency: u64) -> Self {
        let apart = |at| TimedFault { after: 0, lasts: 35_000, fault: Fault::EtcdIsolated(at) };
        let faults = [0, 1, 2].map(apart).to_vec();
        Self { seed, latency, others_delayed: true, faults, ..Self::default() }
    }

    fn only_agent(seed: u64, latency: u64, alone: usize) -> Self {
        let [next, last] = [1, 2].map(|further| (alone + further) % 3);
        let begin = [Fault::EtcdIsolated(alone), Fault::EtcdIsolated(next), Fault::AgentAway(last)];
        let faults = begin.map(|fault| TimedFault { after: 0, lasts: 45_000, fault }).to_vec();
        Self { seed, latency, only_agent: Some(alone), faults, ..Self::default() }
    }

    /// Two disks are lost, and one agent has a fault at a store call.
    pub(crate) fn two_disks_lost(call_fault: Option<(usize, CallFault)>) -> Self {
        let call_fault = call_fault.map(|(at, call_fault)| Fault::AtCall(at, call_fault));
        let all = [Fault::Wiped(1), Fault::Wiped(2)].into_iter().chain(call_fault);
        let faults = all.map(|fault| TimedFault { after: 0, lasts: 14_000, fault }).collect();
        Self { seed: 1, latency: 5, faults, ..Self::default() }
    }
}

/// The first faults: `wiped` disks are lost within a few seconds. If it is none, all etcds are killed or
/// isolated.
fn first_faults(random: &mut Rng, wiped: u64, early: bool) -> Vec<TimedFault> {
    let first = random.usize(..3);
    let mut found = Vec::new();
    for next in 0..usize::try_from(wiped).expect("at most three") {
        let after = random.u64(..4_000);
        found.push(TimedFault { after, lasts: 0, fault: Fault::Wiped((first + next) % 3) });
    }
    if wiped > 0 || early {
        return found;
    }
    let killed = random.bool();
    for at in 0..3 {
        let fault = if killed { Fault::EtcdKilled(at) } else { Fault::EtcdIsolated(at) };
        found.push(TimedFault {
            after: random.u64(..1_000),
            lasts: random.u64(1_000..12_000),
            fault,
        });
    }
    found
}

fn draw_fault(random: &mut Rng) -> Fault {
    let (at, store) = (random.usize(..3), pick(random, [Store::Bucket, Store::Table]));
    let call_fault = CallFault {
        calls: random.u64(1..60),
        outcome: pick(
            random,
            [CallOutcome::CrashBefore, CallOutcome::CrashAfter, CallOutcome::Late],
        ),
        decisions_only: random.bool(),
    };
    let call_fault = if call_fault.decisions_only {
        CallFault { calls: 1 + call_fault.calls % 12, ..call_fault }
    } else {
        call_fault
    };
    match random.u64(..13) {
        0 | 1 => Fault::Cut(at, store),
        2 => Fault::AnswersLost(at, store),
        3 | 4 => Fault::Delayed(at, store),
        5 => Fault::AgentKilled(at),
        6 => Fault::Rebooted(at),
        7 | 8 => Fault::AtCall(at, call_fault),
        9 => Fault::StoreDown(store),
        10 => Fault::StoreErrors(store, random.u64(10..60)),
        11 => Fault::EtcdIsolated(at),
        _ => Fault::EtcdKilled(at),
    }
}

/// A fault of the agent that saves, or near it. Pauses are long enough that another agent takes over and
/// extends the chain meanwhile.
fn draw_saver_fault(random: &mut Rng) -> Fault {
    let at = random.usize(..3);
    let step = pick(random, [SaveStep::Pack, SaveStep::Pack, SaveStep::Manifest, SaveStep::Base]);
    match random.u64(..12) {
        0 | 1 => Fault::AtSaveStep(SaveStep::Manifest, CallOutcome::CrashBefore),
        2 => Fault::AtSaveStep(
            step,
            pick(random, [CallOutcome::CrashBefore, CallOutcome::CrashAfter]),
        ),
        3 => Fault::AtSaveStep(step, CallOutcome::Lost),
        4 | 5 => Fault::NeverAnswered(step),
        6 => Fault::AtSaveStep(step, CallOutcome::NoAnswers),
        7 | 8 => Fault::SavePaused(step, pick(random, [9_000, 20_000, 45_000])),
        9 => Fault::AgentKilled(at),
        10 => Fault::StoreErrors(Store::Bucket, random.u64(10..60)),
        _ => Fault::Defragmented(at),
    }
}

/// One of `choices`.
fn pick<T: Copy, const N: usize>(random: &mut Rng, choices: [T; N]) -> T {
    choices[random.usize(..N)]
}
