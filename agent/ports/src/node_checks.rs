//! The checks of `doctor` that an agent repeats, because a restore depends on them.

use async_trait::async_trait;
use protocol::checks::{PeerPort, PeerTrust};

/// Tries what a restore and etcd's next start need on this node.
#[async_trait]
pub trait NodeChecks: Send + Sync {
    /// Makes all checks without blocking the caller's thread. The error describes those that did not pass.
    async fn run(&self) -> Result<PeerTrust, String>;
    /// Connects to the port of this peer URL. It may never return.
    async fn connect(&self, peer_url: &str) -> PeerPort;
}
