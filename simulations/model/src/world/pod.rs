//! The volumes of a StatefulSet. Each is a machine of its own.

use super::machine::Machine;
use protocol::{cluster::Instance, coordinator::PodSettings};

/// The settings of an agent that signs off, in this Kubernetes cluster.
pub fn pod_settings(cluster: &str) -> PodSettings {
    let mut settings = PodSettings::default();
    (settings.cluster, settings.namespace) = (cluster.into(), "db".into());
    settings.signs_off = true;
    settings
}

impl Machine {
    /// The same files under another claim: the volume itself, or a copy of it.
    #[must_use]
    pub fn under_claim(&self, instance: Instance) -> Self {
        let mut other = Self::new(&self.name, &instance.0, self.clock);
        (other.root, other.volume) = (self.root.clone(), self.volume.clone());
        (other.held_for, other.signed_off) = (self.held_for.clone(), self.signed_off.clone());
        other
    }
}
