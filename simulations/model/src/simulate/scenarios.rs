//! Defines scenarios: a few faults in a fixed order, each injected once the records show that its moment has
//! come.
//!
//! Random faults hardly ever produce these sequences, and each tests a safeguard of the coordinator that
//! nothing else tests. One seed in eight has a scenario, with random seats and timing, and at most three
//! other faults. Five rarer ones have seeds of their own. [`triggers`](super::triggers) runs them.

use super::planned::Fault;
use protocol::{
    cluster::quorum,
    registry::{Phase, Stage},
    turn::{DataEffect, Effect, TableEffect},
};

/// When a scenario first checks its trigger, in milliseconds.
pub(super) const FIRST_CHECK: u64 = 15_000;

/// What a scenario tests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A restored cluster loses all its data before its first snapshot. So the same snapshot is restored
    /// twice, and clients have seen revisions of the first restore.
    OneFileTwice,
    /// The survivor holds more than any snapshot, its data can't be saved, and `REQUORUM_MODE` is `ask`: the
    /// restore needs two approvals.
    TwoConsents,
    /// Operators remove members while the others can't reach the stores, and all but one of the removed
    /// members lose their data. Only that one's log shows how small a quorum has become.
    RemovedByHand,
    /// A machine is destroyed, attested and replaced. The new machine forms a quorum with members that can't
    /// reach the stores, while copies of their machines vote for their seats.
    Successor,
    /// While a seat's member is replaced, the seat's machine gets another member's volume.
    AnothersVolume,
    /// A member is fenced while its volume is not mounted, so that only the root disk has the fence marker.
    /// Then that disk is lost.
    Unmarked,
    /// An operator asks to replace a healthy member while no more than a quorum lives.
    AtTheEdge,
    /// A member that was just promoted forms a quorum with members that can't reach the stores, while copies
    /// of their machines vote for their seats.
    Promoted,
    /// The chosen snapshot becomes unreadable while members restore it.
    Unreadable,
    /// At the commit all agents are killed, and the snapshot of a survivor's data is damaged.
    DamagedAtCommit,
    /// A machine disappears for good while its member is replaced, and another seat loses its data.
    NeverComes,
    /// Survivors of a loss reach the lock table again during a slow commit, so that a fence arrives between
    /// the count and the commit.
    LateFence,
    /// A volume is unmounted right before its member is restored.
    Beneath,
}

/// A scenario and the seats that it uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FaultScenario {
    /// What it tests.
    pub kind: Kind,
    /// The seats in the order of their roles.
    pub seats: Vec<usize>,
}

impl FaultScenario {
    /// Whether a call is slow: the first plan, which gives the others time to come back, and then the commit.
    /// The delay is shorter than a lease.
    pub(super) fn delays(&self, effect: &Effect, progress: &ScenarioProgress) -> bool {
        let due = match effect {
            Effect::Data(DataEffect::PutPlan(_)) => LATE_FENCE.len(),
            Effect::Table(TableEffect::Write(change)) if change.name == "commit" => {
                LATE_FENCE.len() + 1
            }
            _ => return false,
        };
        self.kind == Kind::LateFence && progress.started == due
    }
}

/// How far a scenario is.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ScenarioProgress {
    /// How many steps were started.
    pub(super) started: usize,
    /// When the last step was last carried out.
    pub(super) at: u64,
}

/// What has to be true before a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trigger {
    /// The phase is `idle`, every seat has a healthy member, and there is a snapshot.
    Settled,
    /// The same, and the last committed writes are in no snapshot.
    Unsaved,
    /// So many milliseconds have passed since the last step.
    After(u64),
    /// A restore was committed.
    Committed,
    /// A restored incarnation is in this phase.
    Restored(Phase),
    /// A restored incarnation acknowledged a client's write.
    Acknowledged,
    /// The first role's seat is fenced for the present attempt.
    Fenced,
    /// An operator paused the agents.
    Paused,
    /// The first role's member is being replaced, and this stage is reached.
    Replacing(Stage),
    /// A running member counts the first role's new member as a voter.
    HasVote,
    /// The first role's seat has another machine than the one on record.
    MachineReplaced,
    /// That machine is on record, and the cluster is settled again.
    NewMachineServes,
}

/// The roles that a step concerns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Target {
    /// The first.
    First,
    /// From the one, up to but not including the other.
    Range(usize, usize),
    /// As few as it takes to lose the quorum: the *blocking* ones.
    Blocking,
    /// All but the blocking ones.
    Survivors,
    /// The blocking ones without the first.
    BlockingButFirst,
    /// All but the blocking ones, and the first.
    SurvivorsAndFirst,
    /// The most that are no quorum.
    Minority,
    /// All but the minority and the last.
    RemovedButLast,
    /// All of them.
    All,
}

impl Target {
    /// The roles in a cluster of `members` seats.
    pub(super) fn roles(self, members: usize) -> std::ops::Range<usize> {
        let blocking = protocol::cluster::blocking(members);
        match self {
            Self::First => 0..1,
            Self::Range(from, to) => from..to.min(members),
            Self::Blocking => 0..blocking,
            Self::Survivors => blocking..members,
            Self::BlockingButFirst => 1..blocking,
            Self::SurvivorsAndFirst => blocking..members + 1, // the last index means the first role
            Self::Minority => 0..members - quorum(members),
            Self::RemovedButLast => members - quorum(members)..members - 1,
            Self::All => 0..members,
        }
    }
}

/// What a step does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ScenarioAction {
    /// Injects a fault into machines, for about so many milliseconds.
    Inject(Fault, Target, u64),
    /// Injects a fault into the stores, for about so many milliseconds.
    InjectIntoStores(Fault, u64),
    /// The machines of the first two roles lose power, and come back with each other's volumes.
    SwapVolumes(u64),
    /// Mounts the volumes that are not mounted.
    Remount,
    /// Lets all machines reach the stores and each other again.
    Reconnect,
    /// An operator removes one member after the other from etcd, until only these are left.
    RemoveAllBut(Target),
    /// An operator sends the command of this fault, again and again until the lock table shows it.
    Send(Fault),
}

/// A trigger and the action that follows.
pub(super) type ScenarioStep = (Trigger, ScenarioAction);

const ONE_FILE_TWICE: &[ScenarioStep] = &[
    (Trigger::Settled, ScenarioAction::Inject(Fault::Wiped, Target::Blocking, 0)),
    (
        Trigger::Restored(Phase::Verifying),
        ScenarioAction::InjectIntoStores(Fault::BucketDown, 8_000),
    ),
    (Trigger::Acknowledged, ScenarioAction::Inject(Fault::Wiped, Target::All, 0)),
];

const TWO_CONSENTS: &[ScenarioStep] = &[
    (Trigger::Unsaved, ScenarioAction::Inject(Fault::Wiped, Target::Blocking, 0)),
    (Trigger::After(0), ScenarioAction::Inject(Fault::MemberSpoilt, Target::Survivors, 0)),
    (Trigger::After(15_000), ScenarioAction::Send(Fault::Answer)),
];

const REMOVED_BY_HAND: &[ScenarioStep] = &[
    (Trigger::Settled, ScenarioAction::Inject(Fault::CutFromStores, Target::Minority, 90_000)),
    (Trigger::After(0), ScenarioAction::RemoveAllBut(Target::Minority)),
    (Trigger::After(200), ScenarioAction::Inject(Fault::Wiped, Target::RemovedButLast, 0)),
    (Trigger::After(60_000), ScenarioAction::Reconnect),
    (Trigger::After(3_000), ScenarioAction::Send(Fault::Rollback)),
];

const SUCCESSOR: &[ScenarioStep] = &[
    (Trigger::Settled, ScenarioAction::Inject(Fault::Destroyed, Target::First, 3_000)),
    (Trigger::MachineReplaced, ScenarioAction::Send(Fault::Attest)),
    (Trigger::NewMachineServes, ScenarioAction::Inject(Fault::Wiped, Target::BlockingButFirst, 0)),
    (
        Trigger::After(0),
        ScenarioAction::Inject(Fault::CutFromStores, Target::SurvivorsAndFirst, 30_000),
    ),
    (Trigger::After(0), ScenarioAction::Inject(Fault::Cloned, Target::SurvivorsAndFirst, 8_000)),
];

const ANOTHERS_VOLUME: &[ScenarioStep] = &[
    (Trigger::Settled, ScenarioAction::Send(Fault::Replace)),
    (Trigger::Replacing(Stage::Intent), ScenarioAction::SwapVolumes(2_000)),
    (Trigger::After(0), ScenarioAction::Inject(Fault::Wiped, Target::Range(2, 3), 0)),
];

const UNMARKED: &[ScenarioStep] = &[
    (Trigger::Settled, ScenarioAction::Inject(Fault::Unmounted, Target::First, 60_000)),
    (Trigger::After(0), ScenarioAction::Inject(Fault::Wiped, Target::BlockingButFirst, 0)),
    (Trigger::Fenced, ScenarioAction::Send(Fault::Pause)),
    (Trigger::Paused, ScenarioAction::Inject(Fault::RootLost, Target::First, 500)),
    (Trigger::After(0), ScenarioAction::Remount),
];

const PROMOTED: &[ScenarioStep] = &[
    (Trigger::Settled, ScenarioAction::Inject(Fault::Wiped, Target::First, 0)),
    (Trigger::HasVote, ScenarioAction::Inject(Fault::Wiped, Target::BlockingButFirst, 0)),
    (
        Trigger::After(0),
        ScenarioAction::Inject(Fault::CutFromStores, Target::SurvivorsAndFirst, 30_000),
    ),
    (Trigger::After(0), ScenarioAction::Inject(Fault::Cloned, Target::SurvivorsAndFirst, 8_000)),
];

const UNREADABLE: &[ScenarioStep] = &[
    (Trigger::Settled, ScenarioAction::Inject(Fault::Wiped, Target::Blocking, 0)),
    (
        Trigger::Restored(Phase::Restoring),
        ScenarioAction::InjectIntoStores(Fault::SnapshotSpoilt, 60_000),
    ),
];

const DAMAGED_AT_COMMIT: &[ScenarioStep] = &[
    (Trigger::Unsaved, ScenarioAction::Inject(Fault::Wiped, Target::Blocking, 0)),
    (Trigger::Committed, ScenarioAction::Inject(Fault::AgentKilled, Target::All, 500)),
    (Trigger::After(0), ScenarioAction::InjectIntoStores(Fault::SnapshotSpoilt, 200_000)),
];

const NEVER_COMES: &[ScenarioStep] = &[
    (Trigger::Settled, ScenarioAction::Send(Fault::Replace)),
    (
        Trigger::Replacing(Stage::Intent),
        ScenarioAction::Inject(Fault::PowerCut, Target::First, 300_000),
    ),
    (
        Trigger::Replacing(Stage::Added),
        ScenarioAction::Inject(Fault::Wiped, Target::Range(1, 2), 0),
    ),
];

const BENEATH: &[ScenarioStep] = &[
    (Trigger::Settled, ScenarioAction::Inject(Fault::Wiped, Target::Blocking, 0)),
    (
        Trigger::Restored(Phase::Restoring),
        ScenarioAction::Inject(Fault::Unmounted, Target::First, 60_000),
    ),
];

const LATE_FENCE: &[ScenarioStep] = &[
    (Trigger::Unsaved, ScenarioAction::Inject(Fault::CutFromTable, Target::Survivors, 60_000)),
    (Trigger::After(0), ScenarioAction::Inject(Fault::Wiped, Target::Blocking, 0)),
];

const AT_THE_EDGE: &[ScenarioStep] = &[
    (Trigger::Settled, ScenarioAction::Inject(Fault::PowerCut, Target::BlockingButFirst, 90_000)),
    (Trigger::After(30_000), ScenarioAction::Send(Fault::Replace)),
];

impl Kind {
    /// The scenarios that the seeds have in turn.
    pub(super) const IN_TURN: [Self; 8] = [
        Self::OneFileTwice,
        Self::TwoConsents,
        Self::RemovedByHand,
        Self::Successor,
        Self::AnothersVolume,
        Self::Unmarked,
        Self::Promoted,
        Self::Unreadable,
    ];

    /// The name in the output.
    pub const fn name(self) -> &'static str {
        match self {
            Self::OneFileTwice => "one file twice",
            Self::TwoConsents => "two consents",
            Self::RemovedByHand => "removed by hand",
            Self::Successor => "successor",
            Self::AnothersVolume => "another's volume",
            Self::Unmarked => "unmarked",
            Self::Promoted => "promoted",
            Self::Unreadable => "unreadable",
            Self::DamagedAtCommit => "damaged at the commit",
            Self::NeverComes => "never comes",
            Self::Beneath => "beneath",
            Self::LateFence => "late fence",
            Self::AtTheEdge => "at the edge",
        }
    }

    pub(super) const fn steps(self) -> &'static [ScenarioStep] {
        match self {
            Self::OneFileTwice => ONE_FILE_TWICE,
            Self::TwoConsents => TWO_CONSENTS,
            Self::RemovedByHand => REMOVED_BY_HAND,
            Self::Successor => SUCCESSOR,
            Self::AnothersVolume => ANOTHERS_VOLUME,
            Self::Unmarked => UNMARKED,
            Self::Promoted => PROMOTED,
            Self::Unreadable => UNREADABLE,
            Self::DamagedAtCommit => DAMAGED_AT_COMMIT,
            Self::NeverComes => NEVER_COMES,
            Self::Beneath => BENEATH,
            Self::LateFence => LATE_FENCE,
            Self::AtTheEdge => AT_THE_EDGE,
        }
    }
}
