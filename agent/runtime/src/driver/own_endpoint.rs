//! Finds the address of this node's member.

use agent_ports::{etcd::MemberEndpoint, service::Service};
use protocol::observation::Process;
use std::{path::PathBuf, sync::Arc};

/// The member listens on its socket in quarantine, and on its client URL otherwise.
#[derive(Clone)]
pub(super) struct OwnEndpoint {
    pub(super) service: Arc<dyn Service>,
    pub(super) socket: PathBuf,
    pub(super) client_url: String,
}

impl OwnEndpoint {
    pub(super) async fn current(&self) -> MemberEndpoint {
        match self.service.state().await {
            Process::Running { quarantined: true } => MemberEndpoint::Socket(self.socket.clone()),
            Process::Running { quarantined: false }
            | Process::Stopped
            | Process::StoppedByOperator
            | Process::Unknown => MemberEndpoint::Client(self.client_url.clone()),
        }
    }
}
