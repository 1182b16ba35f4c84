//! Reads what a rebuild has to know about a snapshot: the keys that it needs, its authority, and the taints of its nodes.

use super::{
    encryption::key_name,
    names::Path,
    object::{config_map_data, taints},
    storage::Storage,
};
use crate::{
    commands::{catalog::SnapshotCatalog, keys::past::problem, stores::failed},
    exit::Problem,
    report::keys::escaped,
};
use protocol::manifest::Manifest;
use std::collections::BTreeMap;

/// The ConfigMaps in which a cluster publishes its certificate authority, each with that entry.
const PUBLISHED: [(&str, &str); 2] = [
    ("configmaps/kube-public/cluster-info", "kubeconfig"),
    ("configmaps/kube-system/kube-root-ca.crt", "ca.crt"),
];

/// Some objects of a snapshot.
pub struct Samples {
    /// The key and value of one object for each resource and key of encryption.
    kinds: Vec<(Vec<u8>, Vec<u8>)>,
    /// The values of [`PUBLISHED`].
    published: [Vec<u8>; 2],
    taints: BTreeMap<String, Vec<[String; 3]>>,
}

impl Samples {
    /// Downloads and reads a snapshot.
    pub async fn of(
        catalog: &SnapshotCatalog,
        manifest: &Manifest,
        storage: &Storage,
    ) -> Result<Self, Problem> {
        let file = catalog.download(manifest).await?;
        let history = catalog.executor.ports.snapshots.keys(&file.verified).await;
        let history = history.map_err(|why| failed(why.into(), "reading the snapshot"))?;
        let (mut found, mut nodes) = (BTreeMap::new(), BTreeMap::new());
        let mut published = [Vec::new(), Vec::new()];
        for it in history.list(&storage.keys(), manifest.revision).await.map_err(problem)? {
            let value = history.value(&it, manifest.revision).await.map_err(problem)?;
            let key = storage.relative(&it.key);
            if let Some(at) = PUBLISHED.iter().position(|it| it.0 == key) {
                published[at].clone_from(&value);
            } else if let Some(node) = key.strip_prefix("minions/") {
                nodes.extend(taints(&storage.plain(&it.key, &value)).map(|it| (node.into(), it)));
            }
            found.insert((Path::of(key).folder.to_owned(), key_name(&value)), (it.key, value));
        }
        Ok(Self { kinds: found.into_values().collect(), published, taints: nodes })
    }

    /// The kubeconfig in `cluster-info` and the certificates that pods trust, as far as they can be read.
    pub fn authorities(&self, storage: &Storage) -> [Option<String>; 2] {
        [0, 1].map(|at| {
            let key = [&storage.prefix, PUBLISHED[at].0].concat();
            config_map_data(&storage.plain(key.as_bytes(), &self.published[at]))?
                .remove(PUBLISHED[at].1)
        })
    }

    /// The key, value and effect of each taint that an operator or kubeadm gave a node; `None` if it can't be read.
    pub fn taints(&self, node: &str) -> Option<Vec<[String; 3]>> {
        // Controllers set these for a state of the old machine.
        let is_state = |key: &str| {
            ["node.kubernetes.io/", "node.cloudprovider.kubernetes.io/"]
                .iter()
                .any(|it| key.starts_with(it))
        };
        Some(self.taints.get(node)?.iter().filter(|[key, ..]| !is_state(key)).cloned().collect())
    }

    /// Why an API server with this storage could not serve the snapshot.
    pub fn why_unreadable(&self, storage: &Storage) -> Option<String> {
        if !self.kinds.first().is_some_and(|(key, _)| key.starts_with(storage.prefix.as_bytes())) {
            return Some(format!("the snapshot has no objects under {}", storage.prefix));
        }
        let (key, value) = self.kinds.iter().find(|(key, value)| !storage.can_read(key, value))?;
        Some(format!(
            "{} needs the key {}",
            escaped(key),
            key_name(value).as_deref().unwrap_or("identity")
        ))
    }
}
