//! Caches the objects that were read from the manifest folder.

use protocol::{limits::MANIFESTS_READ, manifest::Manifest, turn::SaveRequest};
use std::collections::BTreeMap;

/// Manifests never change, so none is read twice.
#[derive(Debug, Default)]
pub(super) struct ManifestCache {
    pub(super) manifests: BTreeMap<String, Manifest>,
    /// Objects that are not manifests of this cluster, with their sizes. If the size changes, the object is
    /// read again.
    pub(super) others: BTreeMap<String, u64>,
    /// How many names the last search needed, and the lowest of them unless it needed all. The next listing
    /// begins there.
    pub(super) needed: (usize, Option<String>),
    /// The last regular save, and the newest manifests after it.
    last_save: Option<(SaveRequest, Vec<Manifest>)>,
}

impl ManifestCache {
    /// The manifests that a save is compared with, if they need no listing: this agent made the last save, and no
    /// vote names a new one.
    pub(super) fn take_unchanged(&mut self, save: &SaveRequest) -> Option<Vec<Manifest>> {
        let (last, manifests) = self.last_save.take()?;
        let is_same = (last.inc, &last.chain, &last.pointers, &last.adopted)
            == (save.inc, &save.chain, &save.pointers, &save.adopted);
        is_same.then_some(manifests)
    }

    /// After a doubtful snapshot nothing is kept, because the last sound one may be far back.
    pub(super) fn keep_for_next_save(
        &mut self,
        save: &SaveRequest,
        mut before: Vec<Manifest>,
        saved: &Manifest,
    ) {
        if save.chain.is_some() && saved.doubt.is_none() && saved.live_keys.is_some() {
            before.insert(0, saved.clone());
            before.truncate(MANIFESTS_READ);
            self.last_save = Some((save.clone(), before));
        }
    }
}
