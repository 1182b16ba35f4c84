//! The settings of an agent that decisions depend on.

use crate::{
    checks::NodeKeys, cluster::Seat, limits::Timers, restart::RestartMeans, time::Span,
    vote::StoreAccess,
};
use alloc::{string::String, vec::Vec};

/// The settings of the agent that decisions depend on.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Policy {
    /// All timers.
    pub timers: Timers,
    /// What the agent may do without an operator.
    pub mode: Mode,
    /// How many failed members make an agent take the lease.
    pub threshold: Threshold,
    /// What `systemctl start` does after operators have stopped etcd on every node.
    pub restart_means: RestartMeans,
    /// The fewest nodes that must take part in a restore; `None`: a quorum of the seats.
    pub min_members: Option<usize>,
    /// The most revisions that a restore may lose without an operator's approval; `None`: any number.
    pub max_loss: Option<u64>,
    /// Saves may also write a plain copy of the snapshot to the old URI (`REQUORUM_SNAPSHOT_EXPORT`).
    pub exports: bool,
    /// A restore is prepared while the loss of the quorum is confirmed (`REQUORUM_PREPARE`).
    pub prepares: bool,
    /// An attempt may begin before `timers.confirm` has elapsed. Off if an operator has configured that timer.
    pub confirms_early: bool,
    /// The agents may go to the slow pace (`REQUORUM_PACE`).
    pub slows: bool,
    /// Which of the cloud's answers prove that a silent machine is gone.
    pub cloud: CloudTrust,
    /// A node without a seat takes that of a machine that is proven gone (`REQUORUM_JOIN`).
    pub joins: bool,
    /// The seats of a cluster that does not exist yet.
    pub seats: Vec<Seat>,
    /// Create an empty cluster if none exists.
    pub bootstrap: bool,
    /// The agent checked before its start that both stores honour conditional writes.
    pub proven: bool,
    /// The agent may have its lost member replaced before `timers.replace` has elapsed. Off if an operator has
    /// configured that timer.
    pub replaces_early: bool,
    /// The agent agrees to `docs/protocol/survivor-first.md` (`REQUORUM_RESTORE`).
    pub survivor_first: bool,
    /// How the agent reaches the stores.
    pub stores: StoreAccess,
    /// What the agent checks. Only simulations check nothing.
    pub checks: Option<CheckPolicy>,
    /// Set if the agent runs in the pod of a StatefulSet.
    pub pod: Option<PodSettings>,
    /// This is a command on a machine without an agent. It has no member, and only reports and records operators'
    /// commands.
    pub observes: bool,
}

/// The settings of the checks (`docs/protocol/checks.md`).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct CheckPolicy {
    /// How often a restore is tested; zero: never.
    pub interval: Span,
    /// The keys with which this node encrypts and decrypts snapshots.
    pub keys: NodeKeys,
    /// The agent checks its node too, and calls the cluster protected only if all nodes are ready.
    pub of_node: bool,
}

/// The settings of an agent whose machine is the volume of its pod.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct PodSettings {
    /// An id of the Kubernetes cluster.
    pub cluster: String,
    /// The pod's namespace, for the commands that `status` suggests.
    pub namespace: String,
    /// Whether the agent signs off when its pod ends.
    pub signs_off: bool,
}

impl Policy {
    /// Default values for tests and simulations: fully automatic, without a cloud, and with stores that were tested.
    pub fn new(timers: Timers, seats: Vec<Seat>, bootstrap: bool) -> Self {
        Self {
            timers,
            mode: Mode::Automatic,
            threshold: Threshold::Quorum,
            restart_means: RestartMeans::Resume,
            min_members: None,
            max_loss: None,
            exports: true,
            prepares: true,
            confirms_early: true,
            slows: true,
            cloud: CloudTrust::Off,
            joins: false,
            seats,
            bootstrap,
            proven: true,
            replaces_early: true,
            survivor_first: false,
            stores: StoreAccess::default(),
            checks: None,
            pod: None,
            observes: false,
        }
    }
}

/// What an agent may do without an operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Mode {
    /// Everything.
    Automatic,
    /// Ask an operator before a restore is committed.
    Ask,
    /// Begin no restore and no replacement unless an operator asks for it.
    Off,
}

/// How many failed members make an agent take the lease. A restore needs a lost quorum either way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Threshold {
    /// More members than etcd can lose without losing its quorum.
    Quorum,
    /// More than 1/N of the members, so at least two.
    OneNth,
}

/// Which of the cloud's answers prove that a machine is gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum CloudTrust {
    /// None: there is no cloud, or it must not be asked.
    Off,
    /// Only the answer that the machine is terminated.
    Terminated,
    /// Also that the cloud has not listed the machine for [`UNLISTED_FOR`](crate::limits::UNLISTED_FOR), if it has been
    /// on record for [`UNLISTED_AFTER`](crate::limits::UNLISTED_AFTER), and was listed in this machine's account and region.
    Unlisted,
}
