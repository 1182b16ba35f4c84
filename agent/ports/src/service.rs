//! Starts and stops the etcd process of this machine, and finds out whether it runs.
//!
//! etcd keeps running when the agent ends, and the next agent takes over the running process. `Stopped` is
//! only returned if it is proven (docs/protocol/fences.md#evidence): no process uses this data directory or peer
//! address, the lock on `member/snap/db` is free and the peer port is closed. Otherwise the state is
//! `Unknown`.

use async_trait::async_trait;
use protocol::{
    divergence::OtherDataDir, observation::Process, turn::StartEtcd, version::InstalledVersions,
};

/// The service manager, such as systemd, failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ServiceError(pub String);

/// Why an agent can't manage etcd's unit.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotOwned {
    /// The unit's configuration could not be determined.
    #[error(transparent)]
    Unknown(#[from] ServiceError),
    /// The unit does not exist or is not configured as it must be.
    #[error("{0}")]
    Unfit(String),
}

/// Manages the etcd process.
#[async_trait]
pub trait Service: Send + Sync {
    /// Whether etcd runs.
    async fn state(&self) -> Process;
    /// Why [`Self::state`] is unknown, if it still is.
    async fn doubt(&self) -> Option<String>;
    /// The storage quota in bytes of the running etcd, as its arguments set it. [`u64::MAX`] means none,
    /// `None` unknown.
    async fn quota(&self) -> Option<u64>;
    /// The storage quota in bytes that this node's settings give the next etcd. [`u64::MAX`] means none, `None` that no
    /// such setting was found.
    async fn configured_quota(&self) -> Option<u64>;
    /// A setting of this node with which no restored or new member could start, and how to change it.
    async fn conflict(&self) -> Option<String>;
    /// Why etcd could start without passing the gate; for setups in which the agent keeps running despite that.
    fn missing_gate(&self) -> Option<String>;
    /// A warning if something on this node, such as its certificate authority, may not match an older backup.
    fn rollback_warning(&self) -> Option<String>;
    /// Another data directory in which [`Self::state`] has found an etcd with this member's peer address, for as long as
    /// that directory holds a member.
    fn other_data_dir(&self) -> Option<OtherDataDir>;
    /// The host names and addresses in etcd's peer certificate, if it has one that can be read.
    fn peer_names(&self) -> Option<Vec<String>>;
    /// The versions of the etcd that the next start runs, and of etcdutl.
    async fn versions(&self) -> InstalledVersions;
    /// The error with which etcd's last run ended, according to its log.
    async fn last_error(&self) -> Option<String>;
    /// How etcd's last run ended, such as `signal: 9 (SIGKILL)`, if its supervisor knows.
    async fn last_exit(&self) -> Option<String>;
    /// Whether the container of etcd's gate has ended. The kubelet then stops the agent because their pod ends.
    fn has_container_ended(&self) -> bool;
    /// Starts etcd, and returns once the process exists. In quarantine it also waits until etcd's sockets
    /// show that clients can't reach it. Fails if etcd already runs.
    async fn start(&self, start: &StartEtcd) -> Result<(), ServiceError>;
    /// Kills etcd with SIGKILL, which its log is made to survive, and waits until it is proven stopped.
    async fn stop(&self) -> Result<(), ServiceError>;
}
