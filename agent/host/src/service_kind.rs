//! Everything that depends on what runs etcd: systemd, the kubelet, or the agent itself.

use crate::process::exec_config::ExecConfig;
use agent_ports::{
    permits::StartPermits,
    service::{NotOwned, Service},
};
use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

/// The result of [`ServiceKind::check`]: the names of other services that interfere with etcd's start.
pub type Checked = Result<Vec<String>, NotOwned>;

/// One way to run etcd. Each adapter of [`Service`] implements it.
#[async_trait::async_trait]
pub trait ServiceKind: Send + Sync {
    /// `REQUORUM_SERVICE` and the other settings of this kind, for `config show`.
    fn settings(&self) -> Vec<(&'static str, String)>;
    /// The unix socket of a member in quarantine. `state_dir` is the agent's.
    fn socket(&self, state_dir: &Path) -> PathBuf;
    /// The adapter that starts and stops etcd.
    fn service(&self, config: ExecConfig) -> Arc<dyn Service>;
    /// What the agent and the gate of etcd's unit pass to each other; `None` if etcd is no unit.
    fn permits(&self, config: ExecConfig) -> Option<Arc<dyn StartPermits>>;
    /// Checks that an agent can control etcd.
    async fn check(&self, config: ExecConfig) -> Checked;
    /// What to tell the operator about a check: the finding, and what to do unless no action is required.
    fn advice(&self, checked: &Checked) -> (String, Option<String>);
    /// The systemd unit to name in suggested commands.
    fn unit(&self) -> Option<String>;
}
