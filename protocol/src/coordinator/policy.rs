//! The settings of an agent that decisions depend on.

use crate::{cluster::Seat, limits::Timers, restart::RestartMeans};
use alloc::vec::Vec;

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
}

impl Policy {
    /// Default values for tests and simulations: fully automatic, without a cloud, and with stores that were tested.
    pub const fn new(timers: Timers, seats: Vec<Seat>, bootstrap: bool) -> Self {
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
