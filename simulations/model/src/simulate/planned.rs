//! The faults that a run may have.

/// A fault. All keep to the assumptions A1 to A7 (`docs/protocol.md#assumptions`): the lock table is
/// linearizable, what was fsynced stays, a terminated machine never runs again, attestations are true.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Fault {
    /// The agent is killed and started again.
    AgentKilled,
    /// The agent is paused.
    AgentPaused,
    /// etcd is killed, or stopped by an operator.
    EtcdKilled,
    /// A service manager starts etcd while the agent acts: its gate ran a moment earlier.
    GateRaces,
    /// The machine loses power and comes back.
    PowerCut,
    /// Every machine loses power at once.
    Blackout,
    /// The machine is frozen. Messages wait in its buffers.
    Frozen,
    /// The machine is destroyed with its disks, and replaced later.
    Destroyed,
    /// The machine is destroyed, and its replacement gets its volume.
    VolumeMoved,
    /// The data directory is emptied, or only etcd's log is deleted.
    Wiped,
    /// The root disk is lost, and the volume stays.
    RootLost,
    /// The volume is not mounted for a while.
    Unmounted,
    /// Two machines come back with each other's volumes.
    VolumesSwapped,
    /// A copy of the machine, with both disks, starts beside it.
    Cloned,
    /// The machine can't reach the other members.
    CutFromPeers,
    /// The machine can't reach the lock table.
    CutFromTable,
    /// The machine can't reach the bucket.
    CutFromBucket,
    /// The machine can reach neither.
    CutFromStores,
    /// The lock table does not answer.
    TableDown,
    /// The bucket does not answer.
    BucketDown,
    /// The machine has no room for a snapshot.
    DiskFull,
    /// The newest snapshot can't be read for a while.
    SnapshotSpoilt,
    /// etcd does not come up with the member's data, nor with a copy of it.
    MemberSpoilt,
    /// The machine's clock jumps ahead.
    ClockJumps,
    /// The machine's clock runs too fast or too slowly.
    ClockDrifts,
    /// An operator pauses the agents, and resumes them later.
    Pause,
    /// An operator asks for a restore.
    Restore,
    /// An operator asks for a rollback, even if a quorum lives.
    Rollback,
    /// An operator asks for the replacement of a member.
    Replace,
    /// An operator saves a snapshot.
    Save,
    /// An operator attests a machine that the cloud's API reports as gone.
    Attest,
    /// An operator answers an attempt that waits for approval.
    Answer,
    /// An operator aborts an attempt or a replacement.
    Abort,
    /// The volume is lost, or another one was mounted by mistake: an empty volume is in its place.
    VolumeReplaced,
    /// The machine's disks are put back to an older copy.
    PutBack,
    /// The lock table is put back to a backup, and repaired.
    TablePutBack,
    /// The machine comes back with another instance id, until an operator corrects that.
    Renamed,
    /// etcd refuses the agent's login.
    LoginRefused,
    /// Settings of the machine override how the agent starts etcd.
    Overridden,
    /// The member's database reaches its quota, or etcd reports it as corrupt.
    AlarmRaised,
    /// An operator adds a member that never runs, and removes it later.
    MemberAdded,
    /// An operator removes a member from etcd.
    MemberRemoved,
    /// On the same machine runs the agent of another cluster, configured with this cluster's prefix by
    /// mistake.
    SecondCluster,
    /// An operator runs `requorum remove`.
    Remove,
    /// An operator runs `requorum join` on a machine without a seat.
    Join,
    /// A majority of the machines is destroyed, and an operator runs `requorum restore --without`.
    RestoreWithout,
}

impl Fault {
    /// Whether it passes, and leaves all data as it is.
    pub(super) const fn is_outage(self) -> bool {
        matches!(
            self,
            Self::AgentKilled
                | Self::AgentPaused
                | Self::EtcdKilled
                | Self::PowerCut
                | Self::Blackout
                | Self::Frozen
                | Self::ClockJumps
                | Self::CutFromPeers
                | Self::CutFromStores
                | Self::TableDown
                | Self::BucketDown
        )
    }

    /// Whether the fault may destroy a member's data.
    pub(super) const fn loses_data(self) -> bool {
        matches!(
            self,
            Self::Destroyed
                | Self::Wiped
                | Self::RootLost
                | Self::MemberSpoilt
                | Self::VolumeReplaced
                | Self::PutBack
                | Self::RestoreWithout
        )
    }

    /// Half of the seeds have one to three of these kinds.
    pub(crate) const RARER: [Self; 9] = [
        Self::VolumeReplaced,
        Self::PutBack,
        Self::TablePutBack,
        Self::Renamed,
        Self::LoginRefused,
        Self::Overridden,
        Self::AlarmRaised,
        Self::MemberAdded,
        Self::MemberRemoved,
    ];

    /// The faults of seeds in which machines come and go.
    pub(crate) const TURNOVER: [Self; 5] =
        [Self::Remove, Self::Join, Self::RestoreWithout, Self::Destroyed, Self::Attest];

    /// All others but [`SecondCluster`](Self::SecondCluster), which one seed in sixteen has.
    pub const ALL: [Self; 33] = [
        Self::AgentKilled,
        Self::AgentPaused,
        Self::EtcdKilled,
        Self::GateRaces,
        Self::PowerCut,
        Self::Blackout,
        Self::Frozen,
        Self::Destroyed,
        Self::VolumeMoved,
        Self::Wiped,
        Self::RootLost,
        Self::Unmounted,
        Self::VolumesSwapped,
        Self::Cloned,
        Self::CutFromPeers,
        Self::CutFromTable,
        Self::CutFromBucket,
        Self::CutFromStores,
        Self::TableDown,
        Self::BucketDown,
        Self::DiskFull,
        Self::SnapshotSpoilt,
        Self::MemberSpoilt,
        Self::ClockJumps,
        Self::ClockDrifts,
        Self::Pause,
        Self::Restore,
        Self::Rollback,
        Self::Replace,
        Self::Save,
        Self::Attest,
        Self::Answer,
        Self::Abort,
    ];
}

/// A fault that will happen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Planned {
    /// When it starts, in milliseconds.
    pub at: u64,
    /// Its kind.
    pub fault: Fault,
    /// A random number that chooses the machine, and variants of the fault.
    pub pick: u64,
    /// How long it lasts, in milliseconds. Some faults multiply it.
    pub duration: u64,
}

/// What an operator does by hand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ManualWork {
    /// `--force-new-cluster` on one member.
    Force,
    /// The same, after all other members have lost their data.
    ForceLastSurvivor,
    /// `etcdutl snapshot restore` on some or all members.
    Restore,
    /// Some or all members begin again with empty directories.
    Rebuild,
    /// An unrelated etcd takes a member's address and directory.
    ReuseAddress,
    /// Runs a command that `status` offers.
    Choose,
    /// Runs `restore --keep` for any node, whatever `status` says.
    KeepAny,
}

/// Whether a seed with manual work may have this fault. Those that move or copy disks and records are left out, because
/// the checks follow diverged data by its machine.
pub(super) const fn goes_with_manual_work(fault: Fault) -> bool {
    !matches!(
        fault,
        Fault::VolumeMoved
            | Fault::VolumesSwapped
            | Fault::VolumeReplaced
            | Fault::Unmounted
            | Fault::Cloned
            | Fault::SecondCluster
            | Fault::PutBack
            | Fault::TablePutBack
            | Fault::Renamed
    )
}
