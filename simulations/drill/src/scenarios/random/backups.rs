//! Damages snapshots, and remembers which ones can still be restored.

use super::loss::Extent;
use crate::scenarios::damage::{ClusterBucket, Damage};
use protocol::{
    divergence::DIVERGED,
    manifest::{Manifest, SnapshotTrigger},
    plan::Plan,
    wire::parse_plan,
};
use sim_stores::{stores::Stores, trouble::Trouble};
use std::collections::{BTreeMap, BTreeSet};

pub(super) struct Backups {
    pub(super) bucket: ClusterBucket,
    manifests: BTreeMap<String, Manifest>,
    plans: BTreeMap<String, Plan>,
    /// Keys of damaged data.
    damaged: BTreeSet<String>,
    /// Keys of the manifests that this episode's restores must consider.
    counted: BTreeSet<String>,
}

impl Backups {
    pub(super) async fn new(stores: &Stores) -> Result<Self, Trouble> {
        let (manifests, plans, damaged, counted) = Default::default();
        Ok(Self {
            bucket: ClusterBucket::in_stores(stores).await?,
            manifests,
            plans,
            damaged,
            counted,
        })
    }

    /// Reads new manifests and plans. A snapshot counts if no plan has ended its incarnation, or if it is a source.
    pub(super) async fn refresh(&mut self) -> Result<(), Trouble> {
        let listed = self.bucket.store.list(&self.bucket.keys.under("inc/")).await;
        let listed = listed.map_err(|e| Trouble::of("listing the bucket", e))?;
        for key in listed.iter().filter_map(|key| self.bucket.keys.strip(key)) {
            if key.contains("/snap/") && !self.manifests.contains_key(key) {
                self.manifests.insert(key.into(), self.bucket.manifest(key).await?);
            } else if key.contains("/plan/") && !self.plans.contains_key(key) {
                let plan = parse_plan(&self.bucket.read(key).await?.0);
                self.plans.insert(key.into(), plan.map_err(|e| Trouble::of(key, e))?);
            }
        }
        let inc = self.plan().map_or(0, |plan| plan.inc);
        let source = self.source().map(Manifest::key);
        let current = self.manifests.values().filter(|it| it.inc >= inc).map(Manifest::key);
        self.counted.extend(current.chain(source));
        Ok(())
    }

    pub(super) fn plan(&self) -> Option<&Plan> {
        self.plans.values().max_by_key(|plan| (plan.inc, plan.attempt, plan.epoch))
    }

    /// The revision that an undo keeps at least: the one that the last plan restored. If that plan was an undo
    /// itself, the restore before it is in force again.
    pub(super) fn restored_revision(&self) -> u64 {
        let mut plans: Vec<&Plan> = self.plans.values().collect();
        plans.sort_by_key(|plan| (plan.inc, plan.attempt, plan.epoch));
        let is_undo =
            |plan| self.source_of(plan).is_some_and(|it| it.reason == SnapshotTrigger::Adopted);
        let undone = plans.iter().rposition(|plan| !is_undo(plan)).unwrap_or(0);
        plans[undone..].iter().map(|plan| plan.source.revision).min().unwrap_or(0)
    }

    fn source(&self) -> Option<&Manifest> {
        self.source_of(self.plan()?)
    }

    fn source_of(&self, plan: &Plan) -> Option<&Manifest> {
        let object = plan.source.object.as_ref()?;
        self.manifests.values().find(|it| it.data == object.key)
    }

    /// The snapshots that could be restored if these objects were damaged. Agents reject a snapshot by its digest, and
    /// so also its identical copies.
    fn usable(&self, damaged: &BTreeSet<String>) -> Vec<&Manifest> {
        let is_damaged =
            |it: &&Manifest| it.needs.iter().chain([&it.data]).any(|key| damaged.contains(key));
        let bad: Vec<_> = self.manifests.values().filter(is_damaged).map(|it| it.sha256).collect();
        self.manifests
            .values()
            .filter(|it| {
                it.doubt.is_none() && it.etcd_version != DIVERGED && !bad.contains(&it.sha256)
            })
            .collect()
    }

    pub(super) fn newest_usable(&self, inc: u64) -> Option<&Manifest> {
        self.usable(&self.damaged)
            .into_iter()
            .filter(|it| it.inc == inc)
            .max_by_key(|it| it.revision)
    }

    /// What the usable snapshots that count hold.
    pub(super) fn extents(&self) -> Vec<Extent> {
        let counted =
            self.usable(&self.damaged).into_iter().filter(|it| self.counted.contains(&it.key()));
        counted.map(|it| Extent { cluster: it.cluster_id.0, revision: it.revision }).collect()
    }

    /// Damages the source of the plan that ends incarnation `inc`, or else the newest snapshot, and returns its key.
    /// The last usable snapshot of an incarnation is spared, because no advice could replace it.
    pub(super) async fn damage(
        &mut self,
        inc: u64,
        damage: Damage,
    ) -> Result<Option<String>, Trouble> {
        self.refresh().await?;
        let source = self.source().filter(|it| it.inc >= inc);
        let Some(victim) = source.or_else(|| self.newest_usable(inc)) else { return Ok(None) };
        let (key, mut damaged) = (victim.data.clone(), self.damaged.clone());
        let is_left = |it: &&Manifest| {
            it.inc == victim.inc && it.revision <= victim.revision && it.live_keys != Some(0)
        };
        if !damaged.insert(key.clone()) || !self.usable(&damaged).iter().any(is_left) {
            return Ok(None);
        }
        self.bucket.damage(&key, damage).await?;
        self.damaged = damaged;
        Ok(Some(key))
    }
}
