//! Exchanges two facts between the agent and etcd's unit that systemd can't carry: how to start etcd, and who stopped
//! it.
//!
//! The agent can't give arguments to a unit. It writes a permit and asks systemd to start the unit. The unit's gate, a
//! process of its own, takes the permit and prepares etcd's arguments. When the unit has stopped, another of its
//! processes records whether an operator stopped it. A permit is valid for one start in this boot and is removed when
//! it is taken, whatever happens then. The record of an operator's stop also expires at reboot.

use super::service::ServiceError;
use async_trait::async_trait;
use protocol::turn::StartEtcd;

/// Access to permits and stop records, for the processes of etcd's unit.
#[async_trait]
pub trait StartPermits: Send + Sync {
    /// Consumes the agent's permit for this start; `None` if the agent did not request the start.
    ///
    /// # Errors
    /// There is a permit, and it can't be read or removed.
    fn take(&self) -> Result<Option<StartEtcd>, ServiceError>;
    /// Removes the record of an operator's stop, because somebody else than the agent starts the unit. From
    /// then on the agent starts etcd by itself again, so everything that this start records must be written
    /// first.
    ///
    /// # Errors
    /// The record could not be removed.
    fn clear_operator_stop(&self) -> Result<(), ServiceError>;
    /// Writes etcd's arguments for this start. Without `start` it removes those of an earlier start.
    ///
    /// # Errors
    /// The arguments can't be written, and etcd must not start with those of an earlier start. Or etcd would not find
    /// its log with the unit's settings.
    async fn prepare(&self, start: Option<&StartEtcd>) -> Result<(), ServiceError>;
    /// Called when the unit has stopped. Returns whether an operator stopped it, and records that, so that no
    /// agent starts etcd by itself.
    ///
    /// # Errors
    /// The cause of the stop could not be determined or recorded.
    async fn record_unit_stop(&self) -> Result<bool, ServiceError>;
}
