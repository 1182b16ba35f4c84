//! What each background task works with.

use crate::{
    driver::{
        executor::Executor,
        messages::{AgentMessage, AgentView, ask_loop},
    },
    report::webhook_body::BodyTemplate,
};
use agent_ports::{
    certificates::CertificateFiles, old_members::OldMembers, preflight::BucketChecks,
    pruner::Pruner, webhook::Webhook,
};
use protocol::{coordinator::ClusterStatus, limits::Timers, old_members::may_remove, time::Span};
use std::{io, sync::Arc, time::Duration};
use tokio::sync::{Notify, mpsc};

/// The ports and settings that only background tasks use.
#[derive(Clone)]
pub struct BackgroundSettings {
    /// The agent's timers.
    pub timers: Timers,
    /// This node's old members.
    pub old_members: Arc<dyn OldMembers>,
    /// For how many seconds they are kept; `None`: for ever.
    pub keep_old: Option<u64>,
    /// This node's certificates.
    pub certificates: Arc<dyn CertificateFiles>,
    /// The webhook, if there is one.
    pub webhook: Option<WebhookTarget>,
    /// The bucket's rules.
    pub bucket: Arc<dyn BucketChecks>,
    /// What prunes the snapshots, if this agent does that.
    pub pruner: Option<Arc<dyn Pruner>>,
}

/// Where the webhook goes, and what it says.
#[derive(Clone)]
pub struct WebhookTarget {
    /// The receiver.
    pub receiver: Arc<dyn Webhook>,
    /// The body.
    pub template: BodyTemplate,
    /// The name of the cluster in it.
    pub cluster: String,
}

#[derive(Clone)]
pub(super) struct BackgroundTask {
    pub(super) executor: Executor,
    pub(super) messages: mpsc::Sender<AgentMessage>,
    pub(super) settings: BackgroundSettings,
    /// Notified if the history has an event whose webhook was not answered.
    pub(super) call_due: Arc<Notify>,
}

impl BackgroundTask {
    pub(super) fn new(
        executor: Executor,
        messages: mpsc::Sender<AgentMessage>,
        settings: BackgroundSettings,
    ) -> Self {
        Self { executor, messages, settings, call_due: Arc::default() }
    }

    /// Waits for `pause`, then asks the loop; `None` if the agent is ending.
    pub(super) async fn view_after(&self, pause: Span) -> Option<AgentView> {
        tokio::time::sleep(lasting(pause)).await;
        ask_loop(&self.messages, AgentMessage::Status).await
    }

    /// Seconds since 1970.
    pub(super) fn unix(&self) -> u64 {
        self.executor.ports.clock.unix()
    }

    /// Runs `work` on a thread that may wait for the disk.
    pub(super) async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let task = self.clone();
        tokio::task::spawn_blocking(move || work(&task)).await.map_err(io::Error::other)?
    }
}

pub(super) const fn lasting(span: Span) -> Duration {
    Duration::from_millis(span.0)
}

/// The cluster's status, if it is so healthy that old data may be deleted.
pub(super) fn at_rest(view: &AgentView) -> Option<&ClusterStatus> {
    let state = view.outlook.as_ref()?.state;
    view.status.as_ref().ok().filter(|status| may_remove(status, state))
}
