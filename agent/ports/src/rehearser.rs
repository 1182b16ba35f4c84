//! Tests a snapshot outside the agent's process, which keeps its memory and its priority.

use async_trait::async_trait;
use protocol::checks::{Check, CheckKind};
use std::path::Path;

/// How a snapshot is tested. The default is a regular test.
#[derive(Clone, Copy, Debug, Default)]
pub struct TestMode {
    /// It is not restored.
    pub only_verifies: bool,
    /// The test must make progress even on a busy machine.
    pub is_urgent: bool,
}

impl From<&Check> for TestMode {
    fn from(check: &Check) -> Self {
        Self { only_verifies: check.kind() == CheckKind::Verify, is_urgent: check.is_urgent() }
    }
}

/// One run of `requorum snapshot rehearse` for the agent.
#[async_trait]
pub trait Rehearser: Send + Sync {
    /// Tests the snapshot with this manifest at low priority, and returns the command's output. If the future is
    /// dropped, the test ends at once and removes its files. `scratch`: where it writes them.
    async fn test(&self, key: &str, mode: TestMode, scratch: &Path) -> Result<Vec<u8>, String>;
}
