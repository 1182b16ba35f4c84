//! Asks the cloud for the state of machines, to find out whether one can ever run again.
//!
//! An answer covers exactly the machines that were asked for. It only counts if the same call also shows the
//! asking machine as running, which proves that account, region and credentials are the right ones
//! (docs/protocol/fences.md#cloud-evidence). Anything else is an error and proves nothing about any machine.

use async_trait::async_trait;
use protocol::{cluster::Instance, observation::InstanceState};

/// The cloud did not answer, refused, or gave an answer that can't be trusted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct CloudError(pub String);

/// The cloud that this machine runs in.
#[async_trait]
pub trait Cloud: Send + Sync {
    /// The states of `machines`, and a name for the account and region of `this_machine`, which is the one that asks.
    /// The cloud lists no machine outside these. Without that name no unlisted machine counts as gone.
    ///
    /// # Errors
    /// Why the states are unknown.
    async fn instance_states(
        &self,
        this_machine: &Instance,
        machines: &[Instance],
    ) -> Result<(Vec<(Instance, InstanceState)>, Option<String>), CloudError>;
}
