//! The implementations of the [`ports`](crate::ports), from the crates `agent-aws` and `agent-host`.

pub use agent_aws::{aws, clock, dynamodb, kubernetes, s3, webhook};
pub use agent_host::{disk, etcd, pod, process, service_kind, wal};

/// Controls etcd's unit.
pub mod systemd {
    pub use agent_host::systemd::{etcd_settings, notify, permit, unit};

    /// Writes the drop-ins of etcd's unit.
    pub mod installer {
        use crate::{config::Settings, ports::installer::Installer};
        use agent_host::{
            process::exec_config::ExecConfig,
            systemd::{
                installer::{self, AddedLines, UnitPlan},
                unit::EtcdUnit,
            },
        };
        use agent_ports::service::{NotOwned, ServiceError};

        /// Installs the gate under systemd.
        pub struct SystemdInstaller {
            /// How an agent with these settings runs etcd.
            pub config_of: fn(&Settings) -> ExecConfig,
        }

        #[async_trait::async_trait]
        impl Installer for SystemdInstaller {
            async fn etcd_units(&self) -> Result<Vec<String>, ServiceError> {
                installer::etcd_units().await
            }

            async fn plan(&self, unit: &EtcdUnit) -> Result<UnitPlan, NotOwned> {
                installer::plan(unit).await
            }

            async fn check(&self, unit: &EtcdUnit, settings: &Settings) -> Result<(), NotOwned> {
                installer::check(unit, &(self.config_of)(settings)).await
            }

            async fn write(
                &self,
                unit: &EtcdUnit,
                files: &[AddedLines],
            ) -> Result<(), ServiceError> {
                installer::write(unit, files).await
            }
        }
    }
}
