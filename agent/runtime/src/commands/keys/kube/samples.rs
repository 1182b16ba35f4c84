//! Finds out which keys of encryption a snapshot needs.

use super::{encryption::key_name, names::Path, storage::Storage};
use crate::{
    commands::{catalog::SnapshotCatalog, keys::past::problem, stores::failed},
    exit::Problem,
    report::keys::escaped,
};
use protocol::manifest::Manifest;
use std::collections::BTreeMap;

/// The key and value of one object for each resource and key of encryption.
pub struct Samples(Vec<(Vec<u8>, Vec<u8>)>);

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
        let mut found = BTreeMap::new();
        for it in history.list(&storage.keys(), manifest.revision).await.map_err(problem)? {
            let value = history.value(&it, manifest.revision).await.map_err(problem)?;
            found.insert(
                (Path::of(storage.relative(&it.key)).folder.to_owned(), key_name(&value)),
                (it.key, value),
            );
        }
        Ok(Self(found.into_values().collect()))
    }

    /// Why an API server with this storage could not serve the snapshot.
    pub fn why_unreadable(&self, storage: &Storage) -> Option<String> {
        if !self.0.first().is_some_and(|(key, _)| key.starts_with(storage.prefix.as_bytes())) {
            return Some(format!("the snapshot has no objects under {}", storage.prefix));
        }
        let (key, value) = self.0.iter().find(|(key, value)| !storage.can_read(key, value))?;
        Some(format!(
            "{} needs the key {}",
            escaped(key),
            key_name(value).as_deref().unwrap_or("identity")
        ))
    }
}
