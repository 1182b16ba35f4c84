//! What `status` says about the bundle of a kubeadm control plane. Fields may be added, but never changed or removed.

use serde::{Deserialize, Serialize};

/// This node's bundle.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BundleDocument {
    /// This node saves bundles.
    pub on: bool,
    /// When its present files were saved; null unless the last look found them in the bucket.
    pub saved: Option<u64>,
    /// Where `kube rebuild` has begun to rebuild this cluster, each as `s3://BUCKET/PREFIX`.
    pub rebuilt_in: Vec<String>,
}

impl BundleDocument {
    /// Why no restore may use this node: it would make a second cluster with the same keys.
    pub fn conflict(&self) -> Option<String> {
        let places = Some(self.rebuilt_in.join(" and in ")).filter(|it| !it.is_empty())?;
        Some(format!(
            "a rebuild of this cluster was begun in {places}. Keep clients and workers away from this one, and see \
             docs/guides/rebuild-a-control-plane.md#an-old-machine-comes-back"
        ))
    }
}
