//! Describes snapshots for `snapshot ls` and `snapshot inspect`.

use super::{catalog::SnapshotCatalog, names, stores::store_problem};
use crate::{
    exit::Problem,
    report::snapshots::{
        AdoptionDocument, ListedSnapshot, ObjectDocument, SnapshotListDocument,
        SnapshotPartsDocument,
    },
};
use protocol::{manifest::Manifest, registry::adoption, snapshot_checks, source};
use std::num::NonZeroUsize;

impl SnapshotCatalog {
    /// The newest `limit` snapshots. `all`: also those from before the last restore.
    pub async fn list(
        &self,
        all: bool,
        limit: Option<NonZeroUsize>,
    ) -> Result<SnapshotListDocument, Problem> {
        let oldest = if all { 0 } else { source::lineage(&self.ctrl) };
        let mut listing = SnapshotListDocument::new(&self.uid, self.ctrl.inc);
        let mut left = limit.map_or(usize::MAX, NonZeroUsize::get);
        for inc in (oldest..=self.ctrl.inc).rev() {
            let (manifests, unreadable) = self.manifests(inc, left).await?;
            left -= manifests.len() + unreadable.len();
            let newest = if left == 0 {
                self.chosen().await? // the choice may depend on snapshots beyond the limit
            } else {
                source::newest(&self.ctrl, &manifests).cloned()
            };
            let listed = manifests.iter().map(|manifest| self.listed(manifest, newest.as_ref()));
            listing.snapshots.extend(listed);
            listing.unreadable.extend(unreadable);
            if left == 0 {
                break;
            }
        }
        // `--limit` lists only the newest names, so its ids keep all their digits
        if limit.is_none() {
            let keys = self.keys(1..=self.ctrl.inc).await?;
            let mut ids: Vec<&str> = keys.iter().map(|(key, _)| names::id_in(key)).collect();
            ids.sort_unstable();
            for listed in &mut listing.snapshots {
                listed.id = names::short_id(&listed.key, &ids).into();
            }
        }
        Ok(listing)
    }

    /// One snapshot, and the objects that it consists of.
    pub async fn parts(&self, manifest: &Manifest) -> Result<SnapshotPartsDocument, Problem> {
        let mut parts = SnapshotPartsDocument::new(self.listed(manifest, None), manifest);
        for key in manifest.needs.iter().chain([&manifest.data]) {
            let full = self.executor.keys(&self.uid).under(key);
            let tail = self.executor.ports.store.tail(&full, 1).await;
            let tail = tail.map_err(|error| store_problem("the bucket", &error))?;
            parts
                .objects
                .push(ObjectDocument { key: key.clone(), size: tail.map(|tail| tail.size) });
        }
        Ok(parts)
    }

    fn listed(&self, manifest: &Manifest, newest: Option<&Manifest>) -> ListedSnapshot {
        let by = self.ctrl.seat(manifest.taken_by).map(|seat| seat.name.clone());
        let newest = newest == Some(manifest);
        let trusted = newest || snapshot_checks::is_trusted(manifest, &self.ctrl.adopted);
        let adopted = adoption::find(&self.ctrl.adopted, &manifest.sha256);
        ListedSnapshot {
            adopted: adopted.map(AdoptionDocument::from),
            ..ListedSnapshot::new(manifest, by, trusted, newest)
        }
    }
}
