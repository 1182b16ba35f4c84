//! The JSON document of `restore --dry-run`, and the agent's part of it.

use super::ReplyDocument;
use agent_runtime::report::node::ReasonDocument;
use protocol::coordinator::RestorePreview;
use serde::{Deserialize, Serialize};

/// What the agent answers to [`AgentRequest::Preview`](super::AgentRequest::Preview).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PreviewAnswer {
    pub(crate) obstacles: Vec<ReasonDocument>,
    /// Each member's name, and why its node would be left out.
    pub(crate) nodes: Vec<(String, Option<String>)>,
    pub(crate) highest_revision: u64,
    /// Why the request would not be recorded. Other obstacles only make it wait.
    pub(crate) refusal: Option<ReplyDocument>,
}

impl From<RestorePreview> for PreviewAnswer {
    fn from(RestorePreview { obstacles, nodes, highest_revision }: RestorePreview) -> Self {
        Self {
            obstacles: obstacles.iter().map(ReasonDocument::from).collect(),
            nodes,
            highest_revision,
            refusal: None,
        }
    }
}

/// `requorum.dry-run/1`: what a restore would do now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct DryRunDocument {
    /// Always `requorum.dry-run/1`.
    pub(crate) schema: &'static str,
    /// The key of the snapshot's manifest, or the directory of an old member.
    pub(crate) source: String,
    /// Its revision.
    pub(crate) revision: u64,
    /// Its size in bytes.
    pub(crate) size: u64,
    /// Its age in seconds, or null.
    pub(crate) age: Option<u64>,
    /// The minimum number of revisions lost; null if it is unknown.
    pub(crate) revisions_lost: Option<u64>,
    /// What would be lost, in one sentence.
    pub(crate) loses: String,
    /// What each node would do.
    pub(crate) nodes: Vec<NodeSteps>,
    /// Milliseconds that this node took to download and check the snapshot; null if it could not.
    pub(crate) measured_ms: Option<u64>,
    /// About how many seconds clients could not connect; null if nothing was measured.
    pub(crate) estimate: Option<u64>,
    /// What would prevent the restore; empty: nothing.
    pub(crate) obstacles: Vec<ReasonDocument>,
    /// What speaks against the restore without preventing it.
    pub(crate) warnings: Vec<String>,
}

/// What one node would do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct NodeSteps {
    /// The name of its member.
    pub(crate) name: String,
    /// Its steps in order; empty if it is left out.
    pub(crate) steps: Vec<&'static str>,
    /// Why it is left out, or null.
    pub(crate) left_out: Option<String>,
}
