//! The reasons that the coordinator gives for each decision, and for each decision that it can't make. They
//! appear in the log, in `requorum status` and in `requorum explain`. `docs/troubleshooting.md` has a section
//! for each code.

use alloc::borrow::Cow;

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
    /// The agent has not read enough yet, or not recently.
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
    /// This node's settings name other seats than the cluster has.
    SeatsDiffer,
    /// A member has another peer URL than before.
    AddressChanged,
    /// A node's settings override how its agent would start etcd.
    SettingsConflict,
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
}

impl ReasonCode {
    /// Whether it continues only if an operator helps. Such reasons are shown first.
    pub const fn needs_operator(self) -> bool {
        matches!(
            self,
            Self::ApprovalNeeded
                | Self::BucketLost
                | Self::CertificateExpired
                | Self::EtcdAlarm
                | Self::EtcdRefuses
                | Self::EtcdTooOld
                | Self::Foreign
                | Self::DoubtfulSnapshot
                | Self::MembershipDrift
                | Self::MinMembers
                | Self::NoSeat
                | Self::NoSnapshot
                | Self::NoSpace
                | Self::MachineChanged
                | Self::Paused
                | Self::RecordUnreadable
                | Self::RegistryLost
                | Self::RegistryOutdated
                | Self::SeatTaken
                | Self::SeatsDiffer
                | Self::SettingsConflict
                | Self::StoreUnreachable
                | Self::StoppedByOperator
                | Self::StoresUnproven
                | Self::UnattendedMember
        )
    }

    /// Its fixed name, which users see.
    pub const fn name(self) -> &'static str {
        match self {
            Self::AllWell => "ALL_WELL",
            Self::Degraded => "DEGRADED",
            Self::DataLost => "DATA_LOST",
            Self::Blind => "BLIND",
            Self::Foreign => "FOREIGN",
            Self::RegistryLost => "REGISTRY_LOST",
            Self::RegistryOutdated => "REGISTRY_OUTDATED",
            Self::StoreUnreachable => "STORE_UNREACHABLE",
            Self::RecordUnreadable => "RECORD_UNREADABLE",
            Self::BucketLost => "BUCKET_LOST",
            Self::AboveThreshold => "ABOVE_THRESHOLD",
            Self::StoresUnproven => "STORES_UNPROVEN",
            Self::Observing => "OBSERVING",
            Self::WithoutStores => "WITHOUT_STORES",
            Self::MembershipDrift => "MEMBERSHIP_DRIFT",
            Self::UnattendedMember => "UNATTENDED_MEMBER",
            Self::SeatsDiffer => "SEATS_DIFFER",
            Self::AddressChanged => "ADDRESS_CHANGED",
            Self::SettingsConflict => "SETTINGS_CONFLICT",
            Self::NotFounded => "NOT_FOUNDED",
            Self::NoSeat => "NO_SEAT",
            Self::NoSpace => "NO_SPACE",
            Self::MachineChanged => "MACHINE_CHANGED",
            Self::SeatTaken => "SEAT_TAKEN",
            Self::Paused => "PAUSED",
            Self::QuorumAlive => "QUORUM_ALIVE",
            Self::QuorumLost => "QUORUM_LOST",
            Self::LeaseHeld => "LEASE_HELD",
            Self::Leading => "LEADING",
            Self::Fenced => "FENCED",
            Self::Fencing => "FENCING",
            Self::EvidenceMissing => "EVIDENCE_MISSING",
            Self::Gathering => "GATHERING",
            Self::WaitingForMachine => "WAITING_FOR_MACHINE",
            Self::Recoverable => "RECOVERABLE",
            Self::CoolingDown => "COOLING_DOWN",
            Self::ApprovalNeeded => "APPROVAL_NEEDED",
            Self::MinMembers => "MIN_MEMBERS",
            Self::NoSnapshot => "NO_SNAPSHOT",
            Self::DoubtfulSnapshot => "DOUBTFUL_SNAPSHOT",
            Self::CertificateExpired => "CERTIFICATE_EXPIRED",
            Self::EtcdAlarm => "ETCD_ALARM",
            Self::EtcdRefuses => "ETCD_REFUSES",
            Self::EtcdTooOld => "ETCD_TOO_OLD",
            Self::EtcdFailed => "ETCD_FAILED",
            Self::Salvaging => "SALVAGING",
            Self::Saving => "SAVING",
            Self::Preparing => "PREPARING",
            Self::Pace => "PACE",
            Self::Restoring => "RESTORING",
            Self::Starting => "STARTING",
            Self::Verifying => "VERIFYING",
            Self::Opening => "OPENING",
            Self::Replacing => "REPLACING",
            Self::ReplaceWaits => "REPLACE_WAITS",
            Self::Healing => "HEALING",
            Self::Restarting => "RESTARTING",
            Self::StoppedByOperator => "STOPPED_BY_OPERATOR",
            Self::Retrying => "RETRYING",
            Self::Unable => "UNABLE",
            Self::ClockWrong => "CLOCK_WRONG",
            Self::Requested => "REQUESTED",
        }
    }
}
