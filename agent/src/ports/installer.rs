//! Finds etcd's unit and adds the gate to it, for `requorum setup`.
//!
//! Only [`Installer::write`] changes anything. It removes no line, and starts or stops no unit.

use crate::config::{EtcdUnit, Settings};
pub use agent_host::{
    pod::installer::PodInstaller,
    systemd::{
        installer::{AddedLines, UnitPlan},
        sandbox::Sandbox,
    },
};
use agent_ports::service::{NotOwned, ServiceError};
use async_trait::async_trait;

/// Prepares this host's service manager for an agent.
#[async_trait]
pub trait Installer: Send + Sync {
    /// The names of all units that run a member of etcd.
    async fn etcd_units(&self) -> Result<Vec<String>, ServiceError>;
    /// Plans the drop-ins. Fails if the gate would not work in this unit.
    async fn plan(&self, unit: &EtcdUnit) -> Result<UnitPlan, NotOwned>;
    /// Fails if no restore could use the unit, even with the planned drop-ins.
    async fn check(&self, unit: &EtcdUnit, settings: &Settings) -> Result<(), NotOwned>;
    /// Writes the files in their order, and lets the service manager read them.
    async fn write(&self, unit: &EtcdUnit, files: &[AddedLines]) -> Result<(), ServiceError>;
}
