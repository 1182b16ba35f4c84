//! The reasons that the coordinator gives for each decision, and for each decision that it can't make. They
//! appear in the log, in `requorum status` and in `requorum explain`. `docs/reference/reason-codes.md` has a section
//! for each code.

use crate::detail::Detail;
use EndedBy::Operator;
use Remedy::{FixThenRun, FromRecords, Run};
use alloc::{borrow::Cow, format};

/// Why something is done or not done.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Reason {
    /// The code, for programs and runbooks.
    pub code: ReasonCode,
    /// A sentence for operators.
    pub text: Cow<'static, str>,
}

impl Reason {
    /// A reason with its sentence.
    pub fn new(code: ReasonCode, text: impl Into<Cow<'static, str>>) -> Self {
        Self { code, text: text.into() }
    }

    /// That a node can't save its bundle.
    pub fn unsaved_bundle(why: &str) -> Self {
        Detail::UnsavedBundle.reason(why)
    }

    /// That the manifest of a static pod is not at this path.
    pub fn removed_manifest(path: &str) -> Self {
        Detail::ManifestRemoved.reason(path)
    }

    pub(crate) fn is_unsaved_snapshot(&self) -> bool {
        self.code == ReasonCode::SaveFailed && self.detail() != Some(Detail::UnsavedBundle)
    }

    /// The refusal of a command that names an unknown seat. Older commands recognize it by its text.
    pub(crate) fn unknown_seat(name: &str) -> Self {
        let text =
            format!("this cluster has no seat named {name}; `requorum status` lists the names");
        Self::new(ReasonCode::NoSeat, text)
    }
}

/// The reason codes. [`Self::name`] gives the text that users see, such as `QUORUM_LOST`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ReasonCode {
    /// The cluster works, and there is nothing to do.
    AllWell,
    /// Members failed, but the others are still a quorum.
    Degraded,
    /// This machine's member has no usable data.
    DataLost,
    /// The agent's view is incomplete or stale.
    Blind,
    /// etcd runs, but refuses the agent's requests.
    EtcdRefuses,
    /// A certificate of etcd or of its agent has expired.
    CertificateExpired,
    /// etcd accepts no writes because of an alarm.
    EtcdAlarm,
    /// A node's etcd is too old for the snapshot.
    EtcdTooOld,
    /// A node's etcd ended with an error.
    EtcdFailed,
    /// The records or the data belong to another cluster.
    Foreign,
    /// The lock table has no entry for this cluster, but the bucket has its data.
    RegistryLost,
    /// The lock table was restored from an older copy.
    RegistryOutdated,
    /// An agent votes that is too old to run beside this one.
    AgentTooOld,
    /// The lock table or the bucket does not answer, or refuses the agent.
    StoreUnreachable,
    /// A record can't be read by this version, or is damaged.
    RecordUnreadable,
    /// The lock table has an entry for this cluster, but the bucket does not know it.
    BucketLost,
    /// More members failed than `REQUORUM_THRESHOLD` tolerates.
    AboveThreshold,
    /// It is not proven that the stores honour conditional writes.
    StoresUnproven,
    /// This is a command that only reads, and not an agent.
    Observing,
    /// The lock table and the bucket do not answer. The machine follows its own record.
    WithoutStores,
    /// etcd's members are not the recorded ones.
    MembershipDrift,
    /// etcd has a member without an agent.
    UnattendedMember,
    /// This node has another peer URL than its seat, whose machine is not proven gone.
    SeatsDiffer,
    /// A member has another peer URL than before.
    AddressChanged,
    /// A node's settings override how its agent would start etcd.
    SettingsConflict,
    /// The manifest of etcd's static pod has no gate.
    GateMissing,
    /// There is no record of a cluster yet.
    NotFounded,
    /// The cluster has no seat with this agent's name.
    NoSeat,
    /// A node's disk is too small for its part of a restore.
    NoSpace,
    /// The machine that ran a seat's member was replaced by another one.
    MachineChanged,
    /// The seat belongs to another machine, whose agent still votes.
    SeatTaken,
    /// An operator paused the agents.
    Paused,
    /// There is a quorum.
    QuorumAlive,
    /// The quorum is lost.
    QuorumLost,
    /// Another agent leads.
    LeaseHeld,
    /// This agent leads.
    Leading,
    /// This machine is fenced: it must not start its data.
    Fenced,
    /// This machine is being fenced for an attempt.
    Fencing,
    /// The attempt lacks evidence that somebody has to provide.
    EvidenceMissing,
    /// The attempt waits for more evidence.
    Gathering,
    /// The attempt waits for a machine that may have intact data.
    WaitingForMachine,
    /// Enough members have intact data: they are restarted, and nothing is restored.
    Recoverable,
    /// The last attempts were aborted, so the next one waits.
    CoolingDown,
    /// An operator has to approve the restore.
    ApprovalNeeded,
    /// There are too few working agents for a restore.
    MinMembers,
    /// There is no snapshot to restore.
    NoSnapshot,
    /// A newer snapshot is complete but doubtful. An operator has to adopt it, or approve a restore without
    /// it.
    DoubtfulSnapshot,
    /// The data of a stopped member is being saved first.
    Salvaging,
    /// A snapshot is being taken.
    Saving,
    /// A restore is prepared while the loss of the quorum is confirmed.
    Preparing,
    /// The agents change how often they ask the stores.
    Pace,
    /// A plan is being restored.
    Restoring,
    /// Restored members are starting.
    Starting,
    /// The contents of restored members are being compared.
    Verifying,
    /// The new incarnation is being opened to clients.
    Opening,
    /// A member is being replaced.
    Replacing,
    /// A member can't be replaced yet.
    ReplaceWaits,
    /// Seats without a working member are getting a new one.
    Healing,
    /// etcd is started with its data.
    Restarting,
    /// An operator stopped this machine's etcd.
    StoppedByOperator,
    /// A step failed and will be tried again.
    Retrying,
    /// This machine can't do its part.
    Unable,
    /// This machine's clock is wrong.
    ClockWrong,
    /// An operator's command was recorded.
    Requested,
    /// Snapshots fail or are overdue.
    SaveFailed,
    /// A member must be replaced, and the agents do not do that by themselves.
    ReplaceNeeded,
    /// The latest rehearsal of a snapshot failed.
    RehearsalFailed,
}

/// Who resolves the condition that a reason describes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EndedBy {
    /// It is information; nothing waits for it.
    Nobody,
    /// The agents.
    Agents,
    /// The agents, unless the records and votes show that they cannot. Then `coordinator/advice` derives an action.
    AgentsOrOperator,
    /// An operator.
    Operator(Remedy),
}

/// The command that `status` suggests for a reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Remedy {
    /// `coordinator/advice` derives it from the records and votes.
    FromRecords,
    /// Run this command on the node that reports the reason.
    Run(&'static [&'static str]),
    /// Like `Run`, after the operator has removed the cause that the reason names.
    FixThenRun(&'static [&'static str]),
}

impl ReasonCode {
    /// Who resolves the condition. There is no default, so a new code does not compile until it is listed here.
    pub(crate) const fn ended_by(self) -> EndedBy {
        match self {
            Self::ApprovalNeeded
            | Self::DoubtfulSnapshot
            | Self::MachineChanged
            | Self::MembershipDrift
            | Self::MinMembers
            | Self::NoSpace
            | Self::Paused
            | Self::RecordUnreadable
            | Self::RegistryLost
            | Self::RehearsalFailed
            | Self::ReplaceNeeded
            | Self::SettingsConflict
            | Self::StoppedByOperator
            | Self::UnattendedMember => Operator(FromRecords),
            Self::BucketLost
            | Self::CertificateExpired
            | Self::EtcdRefuses
            | Self::EtcdTooOld
            | Self::StoreUnreachable
            | Self::StoresUnproven => Operator(Run(&["requorum", "doctor"])),
            Self::GateMissing => Operator(Run(&["requorum", "setup"])),
            Self::NoSeat => Operator(Run(&["requorum", "join", "--dry-run"])),
            Self::Foreign | Self::SeatTaken | Self::SeatsDiffer => {
                Operator(FixThenRun(&["systemctl", "restart", "requorum"]))
            }
            Self::AgentTooOld => Operator(FixThenRun(&["requorum", "status"])),
            Self::SaveFailed => Operator(FixThenRun(&["requorum", "save"])),
            Self::EtcdAlarm => Operator(Run(&["requorum", "check"])),
            Self::NoSnapshot => Operator(Run(&["requorum", "snapshot", "ls", "--all"])),
            Self::RegistryOutdated => Operator(Run(&["requorum", "repair-table"])),
            Self::AboveThreshold
            | Self::CoolingDown
            | Self::DataLost
            | Self::Degraded
            | Self::EtcdFailed
            | Self::EvidenceMissing
            | Self::Fenced
            | Self::Gathering
            | Self::Healing
            | Self::NotFounded
            | Self::QuorumLost
            | Self::ReplaceWaits
            | Self::Restoring
            | Self::Retrying
            | Self::Starting
            | Self::Unable
            | Self::Verifying
            | Self::WaitingForMachine => EndedBy::AgentsOrOperator,
            Self::AddressChanged
            | Self::AllWell
            | Self::ClockWrong
            | Self::Observing
            | Self::QuorumAlive => EndedBy::Nobody,
            Self::Blind
            | Self::Fencing
            | Self::Leading
            | Self::LeaseHeld
            | Self::Opening
            | Self::Pace
            | Self::Preparing
            | Self::Recoverable
            | Self::Replacing
            | Self::Requested
            | Self::Restarting
            | Self::Salvaging
            | Self::Saving
            | Self::WithoutStores => EndedBy::Agents,
        }
    }

    /// Whether only an operator can resolve the condition. Such reasons are shown first.
    pub const fn needs_operator(self) -> bool {
        matches!(self.ended_by(), Operator(_))
    }
}
