//! Tests a snapshot outside the agent's process, which keeps its memory and its priority.

use async_trait::async_trait;
use std::path::Path;

/// One run of `requorum snapshot rehearse` for the agent.
#[async_trait]
pub trait Rehearser: Send + Sync {
    /// Tests the snapshot with this manifest at the lowest priority, and returns the command's output. If the future is
    /// dropped, the test ends at once and removes its files. `scratch`: where it writes them.
    async fn test(&self, key: &str, only_verifies: bool, scratch: &Path)
    -> Result<Vec<u8>, String>;
}
