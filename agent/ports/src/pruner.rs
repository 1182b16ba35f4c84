//! Deletes the snapshots that are no longer needed.

use async_trait::async_trait;

/// One run of `requorum snapshot prune`.
#[async_trait]
pub trait Pruner: Send + Sync {
    /// Prunes, and records that in the history. The future may be dropped at any time. The error says what to do.
    async fn prune(&self) -> Result<(), String>;
}
