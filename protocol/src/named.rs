//! Gives each state a fixed name, such as `fencing`, which is stored in records, compared in conditions and
//! shown to operators. Both directions use one table, and the compiler demands a name for each new variant. A
//! released name never changes its meaning.

use crate::{
    coordinator::{ClusterState, MemberState},
    lock::LockKind,
    manifest::{Doubt, SnapshotTrigger},
    observation::AlarmKind,
    pack::BlockEncoding,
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
