//! Decides one run of pruning from a listing of the bucket and from everything that refers to snapshots.

use super::{
    DataObject, ManifestDecision, ManifestEntry, Protected, RetentionDecision, RetentionPolicy,
    garbage, judge, may_begin,
};
use crate::{
    manifest::{Manifest, SnapshotTrigger},
    plan::Plan,
    reason::{Reason, ReasonCode},
    registry::{ClusterRecord, Records, adoption},
    snapshot_checks,
    vote::Vote,
};
use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::String,
    sync::Arc,
    vec::Vec,
};

/// The objects of all incarnations. Keys are relative to the cluster's prefix.
#[derive(Clone, Debug, Default)]
pub struct BucketListing {
    /// The data. It must be listed first, so that the data of a snapshot that is being saved does not look unused.
    pub data: Vec<DataObject>,
    /// The manifests that can be read.
    pub manifests: Vec<Manifest>,
    /// The keys of the other manifests.
    pub unreadable: Vec<String>,
    /// The age of each manifest in seconds, by the store's clock.
    pub ages: BTreeMap<String, u64>,
}

/// What one run keeps and deletes.
#[derive(Clone, Debug)]
pub struct Pruning {
    decided: Vec<ManifestDecision>,
    entries: Vec<ManifestEntry>,
    data: Vec<DataObject>,
    unreadable: Vec<String>,
    protected: Protected,
}

impl Pruning {
    /// The cluster record, or why nothing may be deleted now.
    pub fn check(records: &Records) -> Result<&ClusterRecord, Reason> {
        let Some(ctrl) = records.ctrl.as_ref().filter(|ctrl| may_begin(ctrl)) else {
            let text = "nothing is deleted while a restore is in progress or requested";
            return Err(Reason::new(ReasonCode::Restoring, text));
        };
        if ctrl.reached().is_behind(records.reached()) {
            let text = "nothing is deleted, because the lock table was restored from an older copy";
            return Err(Reason::new(ReasonCode::RegistryOutdated, text));
        }
        Ok(ctrl)
    }

    /// Decides about each manifest. `records`, their `plan` and `votes` must have been read after `listing`. `now`:
    /// seconds since 1970.
    pub fn decide(
        listing: BucketListing,
        records: &Records,
        plan: Option<&Plan>,
        votes: &[Arc<Vote>],
        now: u64,
        policy: &RetentionPolicy,
    ) -> Result<Self, Reason> {
        let ctrl = Self::check(records)?;
        let BucketListing { data, manifests, unreadable, ages } = listing;
        let mut named = BTreeSet::new();
        named.extend(records.salvages().filter_map(|(_, salvage)| salvage.manifest.clone()));
        named.extend(votes.iter().filter_map(|vote| vote.manifest.clone()));
        if let Some(plan) = plan {
            named.extend(plan.fallbacks.iter().cloned());
            named.extend(plan.source.object.iter().map(|pin| pin.key.clone()));
        }
        let protected = protected(ctrl, &manifests, named);
        let written = |it: &Manifest| Some(now.saturating_sub(*ages.get(&it.key())?));
        let entries = Vec::from_iter(manifests.iter().map(|it| entry(ctrl, it, written(it))));
        let stated = manifests.iter().filter_map(|it| Some((it.key(), it.taken?))).collect();
        let decided = judge(&entries, &stated, now, policy, &protected);
        Ok(Self { decided, entries, data, unreadable, protected })
    }

    /// The decision about each manifest.
    pub fn decisions(&self) -> &[ManifestDecision] {
        &self.decided
    }

    /// The keys of the manifests to delete.
    pub fn obsolete(&self) -> Vec<String> {
        let dropped = self.decided.iter().filter(|it| it.verdict == RetentionDecision::Drop);
        dropped.map(|it| it.key.clone()).collect()
    }

    /// The keys of the data to delete once the manifests `deleted` are gone. A new listing could be out of date.
    pub fn garbage(&self, deleted: &BTreeSet<String>) -> Vec<String> {
        let left = self.entries.iter().filter(|entry| !deleted.contains(&entry.key));
        let left = Vec::from_iter(left.cloned());
        garbage(&self.data, &left, &self.unreadable, &self.decided, &self.protected)
    }
}

/// An adopted file does not count as a snapshot of this cluster. It is kept as long as its adoption is on record.
fn entry(ctrl: &ClusterRecord, manifest: &Manifest, written: Option<u64>) -> ManifestEntry {
    let is_own = manifest.reason != SnapshotTrigger::Adopted;
    ManifestEntry {
        key: manifest.key(),
        inc: manifest.inc,
        revision: manifest.revision,
        taken: written,
        suspect: !is_own || !snapshot_checks::is_trusted(manifest, &ctrl.adopted),
        needs: manifest.needs.iter().chain([&manifest.data]).cloned().collect(),
    }
}

/// The keys in `named`, the source of the incarnation, adopted snapshots, and the chain that is being extended.
fn protected(
    ctrl: &ClusterRecord,
    manifests: &[Manifest],
    mut named: BTreeSet<String>,
) -> Protected {
    // Votes and plans may name snapshots that were deleted since.
    named.retain(|key| {
        manifests.iter().any(|it| it.key() == *key || it.data == *key || it.needs.contains(key))
    });
    let adopted = manifests.iter().filter(|it| adoption::find(&ctrl.adopted, &it.sha256).is_some());
    named.extend(adopted.map(Manifest::key));
    named.extend(ctrl.source.iter().flat_map(|source| &source.object).map(|pin| pin.key.clone()));
    let own =
        manifests.iter().filter(|it| it.inc == ctrl.inc && it.reason != SnapshotTrigger::Adopted);
    let newest = own.max_by_key(|manifest| manifest.revision);
    let chain = newest.map(|newest| newest.needs.first().unwrap_or(&newest.data).clone());
    Protected { inc: ctrl.inc, keys: named, chain }
}
