//! Gives each state a fixed name, such as `fencing`, which is stored in records, compared in conditions and
//! shown to operators. Both directions use one table, and the compiler demands a name for each new variant. A
//! released name never changes its meaning.

use crate::{
    checks::Fault,
    coordinator::{ClusterState, MemberState, PreconditionKind},
    lock::LockKind,
    manifest::{Doubt, SnapshotTrigger},
    observation::AlarmKind,
    pack::BlockEncoding,
    reason::ReasonCode,
    registry::{ApprovalReason, Evidence, Phase, Stage, WaitingFor},
    vote::Health,
};

/// Defines `name` and `parse` from one table.
macro_rules! names {
    ($type:ident { $($variant:ident $(($inner:path))? = $name:literal,)+ }) => {
        impl $type {
            /// All values, in the order of the table.
            pub const ALL: &'static [Self] = &[$(Self::$variant $(($inner))?),+];

            /// Its fixed name.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant $(($inner))? => $name,)+
                }
            }

            /// The value with this name; `None` if this version knows no such value.
            pub fn parse(name: &str) -> Option<Self> {
                match name {
                    $($name => Some(Self::$variant $(($inner))?),)+
                    _ => None,
                }
            }
        }
    };
}

names!(Fault {
    Damaged = "damaged",
    Unreadable = "unreadable",
    Unable = "unable",
    Tools = "tools",
    Unconfirmed = "unconfirmed",
    Unready = "unready",
});

names!(Phase {
    Genesis = "genesis",
    Idle = "idle",
    Fencing = "fencing",
    Aborted = "aborted",
    Committed = "committed",
    Restoring = "restoring",
    Starting = "starting",
    Verifying = "verifying",
    Open = "open",
    Healing = "healing",
});

names!(ReasonCode {
    AboveThreshold = "ABOVE_THRESHOLD",
    AddressChanged = "ADDRESS_CHANGED",
    AgentTooOld = "AGENT_TOO_OLD",
    AllWell = "ALL_WELL",
    ApprovalNeeded = "APPROVAL_NEEDED",
    Blind = "BLIND",
    BucketLost = "BUCKET_LOST",
    CertificateExpired = "CERTIFICATE_EXPIRED",
    ClockWrong = "CLOCK_WRONG",
    CoolingDown = "COOLING_DOWN",
    DataLost = "DATA_LOST",
    Degraded = "DEGRADED",
    DoubtfulSnapshot = "DOUBTFUL_SNAPSHOT",
    EtcdAlarm = "ETCD_ALARM",
    EtcdFailed = "ETCD_FAILED",
    EtcdRefuses = "ETCD_REFUSES",
    EtcdTooOld = "ETCD_TOO_OLD",
    EvidenceMissing = "EVIDENCE_MISSING",
    Fenced = "FENCED",
    Fencing = "FENCING",
    Foreign = "FOREIGN",
    GateMissing = "GATE_MISSING",
    Gathering = "GATHERING",
    Healing = "HEALING",
    Leading = "LEADING",
    LeaseHeld = "LEASE_HELD",
    MachineChanged = "MACHINE_CHANGED",
    MembershipDrift = "MEMBERSHIP_DRIFT",
    MinMembers = "MIN_MEMBERS",
    NoSeat = "NO_SEAT",
    NoSnapshot = "NO_SNAPSHOT",
    NoSpace = "NO_SPACE",
    NotFounded = "NOT_FOUNDED",
    Observing = "OBSERVING",
    Opening = "OPENING",
    Pace = "PACE",
    Paused = "PAUSED",
    Preparing = "PREPARING",
    QuorumAlive = "QUORUM_ALIVE",
    QuorumLost = "QUORUM_LOST",
    RecordUnreadable = "RECORD_UNREADABLE",
    Recoverable = "RECOVERABLE",
    RegistryLost = "REGISTRY_LOST",
    RegistryOutdated = "REGISTRY_OUTDATED",
    RehearsalFailed = "REHEARSAL_FAILED",
    ReplaceNeeded = "REPLACE_NEEDED",
    ReplaceWaits = "REPLACE_WAITS",
    Replacing = "REPLACING",
    Requested = "REQUESTED",
    Restarting = "RESTARTING",
    Restoring = "RESTORING",
    Retrying = "RETRYING",
    Salvaging = "SALVAGING",
    SaveFailed = "SAVE_FAILED",
    Saving = "SAVING",
    SeatTaken = "SEAT_TAKEN",
    SeatsDiffer = "SEATS_DIFFER",
    SettingsConflict = "SETTINGS_CONFLICT",
    Starting = "STARTING",
    StoppedByOperator = "STOPPED_BY_OPERATOR",
    StoreUnreachable = "STORE_UNREACHABLE",
    StoresUnproven = "STORES_UNPROVEN",
    Unable = "UNABLE",
    UnattendedMember = "UNATTENDED_MEMBER",
    Verifying = "VERIFYING",
    WaitingForMachine = "WAITING_FOR_MACHINE",
    WithoutStores = "WITHOUT_STORES",
});

names!(PreconditionKind {
    MachineGone = "machine-gone",
    MachineReplaced = "machine-replaced",
    VolumeGone = "volume-gone",
    MemberBroken = "member-broken",
    MemberUnwanted = "member-unwanted",
    AcceptsLoss = "accepts-loss",
    DataCorrect = "data-correct",
    MaintenanceOver = "maintenance-over",
    CauseFixed = "cause-fixed",
    TableRestored = "table-restored",
    NewCluster = "new-cluster",
});

names!(ClusterState {
    Founding = "founding",
    Healthy = "healthy",
    Degraded = "degraded",
    Stopped = "stopped",
    QuorumLost = "quorum-lost",
    Restoring = "restoring",
    Unknown = "unknown",
});

names!(MemberState {
    Healthy = "healthy",
    NoQuorum = "no-quorum",
    Dead = "dead",
    Unreachable = "unreachable",
    Stopped = "stopped",
    Fenced = "fenced",
    Learning = "learning",
    Restoring = "restoring",
    Unknown = "unknown",
});

names!(LockKind {
    DynamoDb = "dynamodb",
    S3 = "s3",
});

names!(Stage {
    Intent = "intent",
    Removed = "removed",
    Added = "added",
    Promoting = "promoting",
    CalledOff = "called-off",
    Leaving = "leaving",
});

names!(WaitingFor {
    Approval(ApprovalReason::NoSource) = "approval-no-source",
    Approval(ApprovalReason::Loss) = "approval-loss",
    Approval(ApprovalReason::Salvage) = "approval-salvage",
    Approval(ApprovalReason::Ask) = "approval-ask",
    Approval(ApprovalReason::Doubt) = "approval-doubt",
    MinMembers = "min-members",
});

names!(Evidence {
    Consent = "consent",
    DataLost = "data-lost",
    NeverRan = "never-ran",
    Attested = "attested",
});

names!(Health {
    Healthy = "healthy",
    NoQuorum = "no-quorum",
    Stopped = "stopped",
    StoppedByOperator = "stopped-by-operator",
    DataLost = "data-lost",
    NeverRan = "never-ran",
    Unmounted = "unmounted",
    Unknown = "unknown",
});

names!(SnapshotTrigger {
    Timer = "timer",
    Hand = "hand",
    Suspicion = "suspicion",
    Salvage = "salvage",
    Opened = "opened",
    BeforeRollback = "before-rollback",
    Adopted = "adopted",
});

names!(Doubt {
    Empty = "empty",
    Shrunk = "shrunk",
    Rewound = "rewound",
    Differs = "differs",
    Corrupt = "corrupt",
    Uncommitted = "uncommitted",
});

names!(AlarmKind {
    NoSpace = "no-space",
    Corrupt = "corrupt",
});

names!(BlockEncoding {
    Plain = "plain",
    Zstd = "zstd",
    SealedZstd = "sealed-zstd",
});

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::collections::BTreeSet;

    macro_rules! is_parsed_from_its_name {
        ($($type:ident),+) => {$(
            let names: BTreeSet<&str> = $type::ALL.iter().map(|value| value.name()).collect();
            assert_eq!(names.len(), $type::ALL.len(), "two values share a name");
            for value in $type::ALL {
                assert_eq!($type::parse(value.name()), Some(*value));
                assert_eq!($type::parse(&value.name().to_uppercase()), None, "names are exact");
            }
        )+};
    }

    #[test]
    fn every_value_is_parsed_from_its_name() {
        is_parsed_from_its_name!(
            Phase,
            Stage,
            WaitingFor,
            Evidence,
            Health,
            SnapshotTrigger,
            Doubt,
            BlockEncoding
        );
    }
}
