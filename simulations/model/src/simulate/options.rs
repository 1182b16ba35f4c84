//! Draws everything that a run depends on from its seed.
//!
//! Each seed leaves out a random part of the faults (swarm testing), because some failures only show while
//! most other faults are absent. Faults are planned before the run, so that [`shrink`](super::shrink) can
//! remove one and keep the others.

use crate::simulate::{
    planned::{Fault, Planned, goes_with_manual_work},
    scenarios::{FaultScenario, Kind},
    seed::{Profile, Seed},
};
use protocol::{
    coordinator::{CloudTrust, Mode, Threshold},
    limits::Timers,
    lock::LockKind,
};
use sim_pace::Pace;
use std::fmt;

/// The faults that may strike a site. `CutFromPeers` then cuts the link.
pub(super) const OF_SITES: [Fault; 4] =
    [Fault::PowerCut, Fault::Frozen, Fault::CutFromPeers, Fault::CutFromStores];

/// When the first fault may start, in milliseconds.
const FIRST_FAULT: u64 = 20_000;

/// How many calls in a thousand go wrong, by kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rates {
    /// The call is refused and has no effect: throttled, or another write of the object is under way (409).
    pub refused: u64,
    /// The call succeeds, and its answer is lost.
    pub lost: u64,
    /// The answer is that the outcome is unknown, and the write is applied later.
    pub late: u64,
    /// The write is applied at once, and again later.
    pub twice: u64,
    /// A read of several rows shows them at different moments.
    pub torn: u64,
    /// A LIST misses what was written within the last minute.
    pub stale: u64,
    /// A vote that is read was never written by an agent.
    pub forged: u64,
    /// The call takes up to 20 seconds longer.
    pub slow: u64,
    /// The cloud's API reports a machine as gone that runs, or the other way round.
    pub cloud: u64,
    /// A regular snapshot is doubtful, because keys seem to be gone.
    pub doubted: u64,
}

/// The members of an etcd cluster that ran before the agents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Adopted {
    /// One on each seat.
    Whole,
    /// One on each seat, and one more voter that was never started.
    WithStranger,
}

impl Adopted {
    /// One seed in eight begins with a running etcd.
    fn drawn(seed: u64) -> Option<Self> {
        let mut rng = fastrand::Rng::with_seed(seed ^ 0xAD0);
        match rng.u8(0..16) {
            0 => Some(Self::Whole),
            1 => Some(Self::WithStranger),
            _ => None,
        }
    }
}

/// Everything a run depends on.
#[derive(Clone, Debug, PartialEq)]
pub struct Options {
    /// The seed of its random numbers.
    pub seed: u64,
    /// The number of seats.
    pub members: usize,
    /// The agents' timers.
    pub pace: Pace,
    /// `REQUORUM_MODE`: what the agents may do without an operator.
    pub mode: Mode,
    /// `REQUORUM_THRESHOLD`: how many failures make an agent take the lease.
    pub threshold: Threshold,
    /// `REQUORUM_MAX_LOSS`: how many revisions a restore may lose without approval.
    pub max_loss: Option<u64>,
    /// How long faults happen, in milliseconds.
    pub safety: u64,
    /// How often calls go wrong.
    pub rates: Rates,
    /// The shortest and the longest way of a message in one direction, in milliseconds.
    pub latency: (u64, u64),
    /// The mean time between a client's writes, in milliseconds.
    pub writes: u64,
    /// The faults, in the order of their times.
    pub faults: Vec<Planned>,
    /// `REQUORUM_CLOUD`: which answers of the cloud's API the agents accept.
    pub cloud: CloudTrust,
    /// How many machines are destroyed and not replaced when the faults end.
    pub lost_for_good: usize,
    /// The etcd cluster that ran before the agents, if there was one.
    pub adopted: Option<Adopted>,
    /// A planned sequence of faults, if the seed has one.
    pub scenario: Option<FaultScenario>,
    /// The store of the lock table. In the bucket, both fail together, and all rows are read at one moment.
    pub lock: LockKind,
}

impl Options {
    /// The number of seats of a seed without a profile.
    pub fn seats(seed: u64) -> usize {
        Seed::new(seed, None).seats()
    }

    /// Draws the options of a seed without a profile.
    pub fn drawn(seed: u64, members: usize, pace: Pace, minutes: u64) -> Self {
        Seed::new(seed, None).options(members, pace, minutes)
    }

    /// The agents' timers. In two seeds of three they go to the slow pace soon, so that faults meet them there.
    pub fn timers(&self) -> Timers {
        let timers = self.pace.timers();
        if (self.seed / 3).is_multiple_of(3) {
            timers
        } else {
            Timers { calm: timers.lin, ..timers }
        }
    }

    /// Whether the agents have `REQUORUM_PREPARE=off` and `REQUORUM_PACE=fast`, as in one seed of five.
    pub const fn is_plain(&self) -> bool {
        self.seed % 5 == 3
    }

    /// Whether no operator has set the failure period, if the seed runs without a profile.
    pub fn confirms_early(&self) -> bool {
        self.confirms_early_in(None)
    }

    /// Without a profile the period is set in most of the first thousand seeds, and beside a second cluster, so that these
    /// remain the runs that `seeds.txt` names.
    pub(super) fn confirms_early_in(&self, profile: Option<Profile>) -> bool {
        let is_named = (self.seed < 1000 && self.seed % 10 != 9) || has_second_cluster(self.seed);
        !self.is_plain() && (profile.is_some() || !is_named)
    }

    /// Whether the cluster is founded by `restore --new-cluster`.
    pub(super) const fn begins_with_snapshot(&self, profile: Option<Profile>) -> bool {
        Seed::new(self.seed, profile).is_extended()
            && self.adopted.is_none()
            && self.seed.is_multiple_of(11)
    }
}

impl Seed {
    /// Whether machines come and go, as in about one seed of four: successors have other addresses and names, and operators
    /// add and remove members.
    pub(crate) fn has_turnover(self) -> bool {
        // the few seeds with a second cluster need machines that stay
        !self.has_scenario()
            && !self.has_pods()
            && !has_second_cluster(self.number)
            && !self.has_only_outages()
            && fastrand::Rng::with_seed(self.number ^ 0x70E2).u8(0..10) < 3
    }

    /// Whether operators force, restore and rebuild members by hand, as in about one extended seed of four.
    pub fn has_manual_work(self) -> bool {
        self.is_extended()
            && !self.has_scenario()
            && !self.has_turnover()
            && !self.has_pods()
            && !self.has_only_outages()
            && fastrand::Rng::with_seed(self.number ^ 0x4A2D).bool()
    }

    /// Whether no operator has set the time for which a member must have failed, as in two seeds of three in a profile.
    pub(super) fn replaces_early(self) -> bool {
        self.has_profile() && fastrand::Rng::with_seed(self.number ^ 0xEA71).u8(0..3) > 0
    }

    fn has_scenario(self) -> bool {
        !self.has_sites()
            && !self.has_pods()
            && (takes_turn(self.number) || rare_scenario(self.number).is_some())
    }

    /// Draws its options. `minutes` is how long faults happen with the quick timers.
    pub fn options(self, members: usize, pace: Pace, minutes: u64) -> Options {
        let seed = self.number;
        let safety = minutes * 60_000;
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut rate = |most: u64| if rng.bool() { 0 } else { rng.u64(0..=most) };
        let rates = Rates {
            refused: rate(50),
            lost: rate(50),
            late: rate(50),
            twice: rate(50),
            torn: rate(200),
            stale: rate(300),
            forged: rate(100),
            slow: rate(20),
            cloud: 0,
            doubted: 0,
        };
        let latency = (1, *rng.choice(&[5, 20, 100, 300]).unwrap_or(&20));
        let mode = if rng.u8(0..8) == 0 { Mode::Ask } else { Mode::Automatic };
        let threshold = if rng.u8(0..4) == 0 { Threshold::OneNth } else { Threshold::Quorum };
        let max_loss = (rng.u8(0..4) == 0).then(|| rng.u64(0..20));
        let writes = *rng.choice(&[500, 2_000, 10_000]).unwrap_or(&2_000);
        let stretch = pace.stretch();
        let faults = faults(&mut rng, safety);
        let faults = with_second_cluster(seed, safety, with_rarer(seed, safety, faults));
        let faults = with_turnover(self, safety, faults);
        let faults = with_pods(self, safety, with_sites(self, safety, faults));
        let slower = |planned: Planned| Planned {
            at: planned.at * stretch,
            duration: planned.duration * stretch,
            ..planned
        };
        let faults = faults.into_iter().map(slower).collect();
        let spare = members - protocol::cluster::quorum(members);
        let lost_for_good = if rng.bool() { 0 } else { rng.usize(0..=spare) };
        // odd seeds have neither, so that more attestations are true from the start
        let lies = seed.is_multiple_of(2);
        let mut of_lies = |most| if lies { rng.u64(0..=most) } else { 0 };
        let rates = Rates { cloud: of_lies(500), doubted: of_lies(300), ..rates };
        let mut drawn = Options {
            seed,
            members,
            pace,
            mode,
            threshold,
            max_loss,
            safety: safety * stretch,
            rates,
            latency,
            writes: writes * stretch,
            faults,
            // chosen without a random number, so that the runs of all other seeds stay the same
            cloud: if seed % 8 == 6 { CloudTrust::Terminated } else { CloudTrust::Off },
            lost_for_good,
            adopted: Adopted::drawn(seed),
            scenario: None,
            lock: LockKind::DynamoDb,
        };
        if self.has_only_outages() {
            (drawn.lost_for_good, drawn.adopted, drawn.max_loss) = (0, None, None);
            drawn.rates.forged = 0; // a forged revision would make a failover ask
        }
        if self.has_pods() {
            (drawn.cloud, drawn.adopted) = (CloudTrust::Off, None);
        }
        if self.has_manual_work() {
            drawn.faults.retain(|it| goes_with_manual_work(it.fault));
        }
        // a scenario checks its next step every few milliseconds, which suits the quick timers only
        if pace == Pace::Quick && self.has_scenario() { with_scenario(drawn) } else { drawn }
    }
}

/// How long faults last at most in a seed with a scenario, in milliseconds.
const FAULTS_END_BY: u64 = 360_000;

/// One seed in so many has the next scenario of [`Kind::IN_TURN`].
const SEEDS_PER_SCENARIO: u64 = 8;

/// Of so many consecutive seeds, these five have a rarer scenario.
const SEEDS_PER_RARE: u64 = 64;
const RARE: [(u64, Kind); 5] = [
    (22, Kind::DamagedAtCommit),
    (56, Kind::LateFence),
    (58, Kind::Beneath),
    (60, Kind::NeverComes),
    (62, Kind::AtTheEdge),
];

const fn takes_turn(seed: u64) -> bool {
    seed % SEEDS_PER_SCENARIO == SEEDS_PER_SCENARIO - 1
}

fn rare_scenario(seed: u64) -> Option<Kind> {
    let mut all = RARE.iter();
    all.find(|(at, _)| seed % SEEDS_PER_RARE == *at).map(|(_, kind)| *kind)
}

/// Adds a scenario to the options of a seed. It has random numbers of its own, so that all other seeds stay
/// the same.
fn with_scenario(drawn: Options) -> Options {
    let mut rng = fastrand::Rng::with_seed(drawn.seed ^ 0x0CA57);
    let turn = drawn.seed / SEEDS_PER_SCENARIO % Kind::IN_TURN.len() as u64;
    let in_turn = Kind::IN_TURN[usize::try_from(turn).unwrap_or(0)];
    let kind = rare_scenario(drawn.seed).unwrap_or(in_turn);
    let mut seats: Vec<usize> = (0..drawn.members).collect();
    rng.shuffle(&mut seats);
    let mut options = Options {
        safety: drawn.safety.min(FAULTS_END_BY),
        scenario: Some(FaultScenario { kind, seats }),
        ..drawn
    };
    options.mode = if kind == Kind::TwoConsents { Mode::Ask } else { Mode::Automatic };
    (options.max_loss, options.adopted) = (None, None);
    if kind == Kind::NeverComes {
        options.lost_for_good = 1;
    }
    options.rates.forged = 0; // a forged healthy vote would prevent every attempt
    if rng.bool() {
        options.rates = Rates::default();
    }
    let others = if rng.bool() { 0 } else { rng.usize(0..4) };
    options.faults.truncate(others);
    options
}

/// Adds a few of the rarer faults. They have random numbers of their own, so that the seeds without them stay
/// the same.
fn with_rarer(seed: u64, safety: u64, mut planned: Vec<Planned>) -> Vec<Planned> {
    let mut rng = fastrand::Rng::with_seed(seed ^ 0x0D15C);
    if rng.bool() || safety <= FIRST_FAULT {
        return planned;
    }
    let mut kinds = Fault::RARER.to_vec();
    rng.shuffle(&mut kinds);
    kinds.truncate(rng.usize(1..4));
    for fault in kinds {
        for _ in 0..rng.usize(1..4) {
            let (at, duration) = (rng.u64(FIRST_FAULT..safety), 50 << rng.u64(0..11));
            planned.push(Planned { at, fault, pick: rng.u64(..), duration });
        }
    }
    planned.sort_by_key(|planned| planned.at);
    planned
}

/// Adds a second cluster's agent. It has random numbers of its own for the same reason.
fn with_second_cluster(seed: u64, safety: u64, mut planned: Vec<Planned>) -> Vec<Planned> {
    let mut rng = fastrand::Rng::with_seed(seed ^ 0x5EC0);
    if rng.u8(0..16) == 0 && safety > FIRST_FAULT {
        let (at, pick) = (rng.u64(FIRST_FAULT..safety), rng.u64(..));
        let duration = rng.u64(10_000..120_000);
        planned.push(Planned { at, fault: Fault::SecondCluster, pick, duration });
        planned.sort_by_key(|planned| planned.at);
    }
    planned
}

fn has_second_cluster(seed: u64) -> bool {
    !with_second_cluster(seed, u64::MAX, Vec::new()).is_empty()
}

/// Adds the faults by which machines come and go, with random numbers of their own.
fn with_turnover(seed: Seed, safety: u64, mut planned: Vec<Planned>) -> Vec<Planned> {
    let mut rng = fastrand::Rng::with_seed(seed.number ^ 0x70E3);
    if seed.has_turnover() && safety > FIRST_FAULT {
        for fault in Fault::TURNOVER {
            let most = if matches!(fault, Fault::Join | Fault::Attest) { 30 } else { 4 };
            for _ in 0..rng.usize(0..most) {
                let (at, duration) = (rng.u64(FIRST_FAULT..safety), 50 << rng.u64(0..11));
                planned.push(Planned { at, fault, pick: rng.u64(..), duration });
            }
        }
        planned.sort_by_key(|planned| planned.at);
    }
    planned
}

/// Adds outages that are long enough for a failover, with random numbers of their own.
fn with_sites(seed: Seed, safety: u64, mut planned: Vec<Planned>) -> Vec<Planned> {
    let mut rng = fastrand::Rng::with_seed(seed.number ^ 0x517E);
    planned.retain(|it| it.fault.is_outage() || !seed.has_only_outages());
    if seed.has_sites() && safety > FIRST_FAULT {
        for fault in OF_SITES {
            for _ in 0..rng.usize(0..8) {
                let (at, duration) = (rng.u64(FIRST_FAULT..safety), rng.u64(2_000..40_000));
                planned.push(Planned { at, fault, pick: rng.u64(..), duration });
            }
        }
        planned.sort_by_key(|planned| planned.at);
    }
    planned
}

/// Adds faults that end pods. Every other seed loses no data in any other way, so that S36 applies to its restores.
fn with_pods(seed: Seed, safety: u64, mut planned: Vec<Planned>) -> Vec<Planned> {
    let mut rng = fastrand::Rng::with_seed(seed.number ^ 0x90D5);
    if seed.has_pods() && safety > FIRST_FAULT {
        planned.retain(|it| it.fault.is_outage() || seed.number.is_multiple_of(2));
        for fault in [Fault::Destroyed, Fault::VolumeMoved, Fault::Unmounted] {
            for _ in 0..rng.usize(0..10) {
                let (at, duration) = (rng.u64(FIRST_FAULT..safety), 50 << rng.u64(0..10));
                planned.push(Planned { at, fault, pick: rng.u64(..), duration });
            }
        }
        planned.sort_by_key(|planned| planned.at);
    }
    planned
}

/// Chooses which faults happen, how often, and when.
fn faults(rng: &mut fastrand::Rng, safety: u64) -> Vec<Planned> {
    let mut kinds = Fault::ALL.to_vec();
    rng.shuffle(&mut kinds);
    // half of the seeds repeat a few kinds of faults, the others mix many
    let few = rng.bool();
    kinds.truncate(if few { rng.usize(2..6) } else { rng.usize(8..24) });
    let some: Vec<(Fault, u64)> =
        kinds.into_iter().map(|fault| (fault, 1 << rng.u64(0..4))).collect();
    let weight: u64 = some.iter().map(|(_, weight)| weight).sum();
    let gap = *rng.choice(&[1_000, 5_000, 20_000, 60_000]).unwrap_or(&20_000);
    let mut planned = Vec::new();
    let mut at = FIRST_FAULT;
    if weight == 0 {
        return planned;
    }
    loop {
        at += rng.u64(0..2 * gap);
        if at >= safety {
            break;
        }
        let mut left = rng.u64(0..weight);
        let chosen = some.iter().find(|(_, weight)| {
            let found = left < *weight;
            left = left.saturating_sub(*weight);
            found
        });
        let Some((fault, _)) = chosen else { break };
        let duration = 50 << rng.u64(0..11);
        planned.push(Planned { at, fault: *fault, pick: rng.u64(..), duration });
    }
    planned
}

impl fmt::Display for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.describe(None, f)
    }
}

impl Options {
    /// What the run in a profile is like, for people.
    pub fn description(&self, profile: Option<Profile>) -> impl fmt::Display {
        fmt::from_fn(move |f| self.describe(profile, f))
    }

    fn describe(&self, profile: Option<Profile>, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Rates { refused, lost, late, twice, torn, stale, forged, slow, cloud, doubted } =
            self.rates;
        let (least, most) = self.latency;
        writeln!(
            f,
            "seed {}: {} members, {:?} timers, {} s of faults, {:?}, threshold {:?}, \
             max loss {:?}, {} lost for good",
            self.seed,
            self.members,
            self.pace,
            self.safety / 1000,
            self.mode,
            self.threshold,
            self.max_loss,
            self.lost_for_good
        )?;
        writeln!(
            f,
            "  calls in a thousand: refused {refused}, answer lost {lost}, late {late}, \
             twice {twice}, torn {torn}, stale list {stale}, forged vote {forged}, slow {slow}, \
             false cloud answer {cloud}, doubtful snapshot {doubted}\n  \
             cloud trust {:?}; one-way delay {least}-{most} ms; a client writes every {} ms",
            self.cloud, self.writes
        )?;
        if self.lock == LockKind::S3 {
            writeln!(f, "  the lock table is in the bucket")?;
        }
        if let Some(profile) = profile {
            writeln!(f, "  profile {profile}")?;
        }
        if Seed::new(self.seed, profile).has_manual_work() {
            writeln!(f, "  operators change members' data by hand")?;
        }
        if self.begins_with_snapshot(profile) {
            writeln!(f, "  the cluster begins with a snapshot")?;
        }
        if let Some(adopted) = self.adopted {
            writeln!(f, "  etcd runs before the agents: {adopted:?}")?;
        }
        if let Some(scenario) = &self.scenario {
            writeln!(
                f,
                "  scenario: {}, seats in the order of their roles: {:?}",
                scenario.kind.name(),
                scenario.seats
            )?;
        }
        let mut kinds: Vec<(Fault, usize)> = Fault::ALL
            .iter()
            .chain(&Fault::RARER)
            .chain(&[Fault::SecondCluster, Fault::Remove, Fault::Join, Fault::RestoreWithout])
            .map(|fault| {
                (*fault, self.faults.iter().filter(|planned| planned.fault == *fault).count())
            })
            .filter(|(_, count)| *count > 0)
            .collect();
        kinds.sort_by_key(|(fault, count)| (usize::MAX - count, *fault));
        let kinds: Vec<String> =
            kinds.iter().map(|(fault, count)| format!("{fault:?} {count}")).collect();
        write!(f, "  faults: {}", kinds.join(", "))
    }
}
