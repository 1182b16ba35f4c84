//! What other tasks send to the agent's loop, and what it answers.

use crate::report::overview::OverviewDocument;
use protocol::{
    coordinator::{ClusterStatus, Outlook, RestorePreview},
    reason::Reason,
    registry::RestoreRequest,
    turn::{Command, CommandReply},
    version::EtcdVersion,
};
use tokio::sync::{mpsc, oneshot};

/// What may be sent to the agent's loop from outside.
pub enum AgentMessage {
    /// Asks for the agent's view of the cluster.
    Status(oneshot::Sender<AgentView>),
    /// A command, and the name of the operator who gave it. The reply comes once the command is done or refused.
    Command(Command, String, oneshot::Sender<CommandReply>),
    /// Asks what would become of a request for a restore whose snapshot needs this etcd.
    Preview(RestoreRequest, Option<EtcdVersion>, oneshot::Sender<Result<RestorePreview, Reason>>),
}

/// The agent's view of the cluster, and the reasons for what it does.
#[derive(Clone, Debug)]
pub struct AgentView {
    /// The state of the cluster, or why it is not known.
    pub status: Result<ClusterStatus, Reason>,
    /// The reasons of the last turn that had any, the most important first.
    pub reasons: Vec<Reason>,
    /// The coordinator's outlook, if the state is known.
    pub outlook: Option<Outlook>,
    /// The picture that all reports give.
    pub overview: OverviewDocument,
    /// When snapshots were last pruned, or else when the history was begun.
    pub unpruned_since: Option<u64>,
    /// Since when there are writes that no snapshot holds.
    pub unsaved_since: Option<u64>,
}

/// Sends a message and waits for its answer; `None` if the agent is ending.
pub async fn ask_loop<T>(
    messages: &mpsc::Sender<AgentMessage>,
    message: impl FnOnce(oneshot::Sender<T>) -> AgentMessage,
) -> Option<T> {
    let (reply, answer) = oneshot::channel();
    messages.send(message(reply)).await.ok()?;
    answer.await.ok()
}
