//! The bundle: what a kubeadm control plane needs besides a snapshot (docs/reference/bundle.md).

pub(crate) mod format;
pub(crate) mod saving;
pub(crate) mod versions;
pub(crate) mod new_node;
pub(crate) mod kubeadm;
