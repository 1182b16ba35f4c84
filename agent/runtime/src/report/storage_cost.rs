//! Measures what a cluster stores in the bucket, and prices it for `status --cost`.
//!
//! Agents may not list old versions, so their size is calculated from what is written and from the lifecycle rules.

use super::{storage::OldVersions, units::in_cents};
use agent_ports::object_store::{ListedObject, ObjectStore, StoreError};
use protocol::wire::Keys;
use serde::Serialize;

/// USD for a GiB in a month: the list price of us-east-1, for S3 Standard.
pub(crate) const USD_PER_GIB_MONTH: f64 = 0.023;
const DAY: u64 = 86_400;
const DAYS_A_MONTH: f64 = 730.0 / 24.0;
/// Objects in one answer of S3.
const PAGE: usize = 1000;

/// The price of storing so many bytes for a month.
pub fn storage_usd(bytes: f64) -> f64 {
    bytes / f64::from(1 << 30) * USD_PER_GIB_MONTH
}

/// For how many days a rule keeps a version on average, because S3 rounds up to midnight.
pub fn mean_days(rule: u32) -> f64 {
    f64::from(rule) + 0.5
}

/// The current objects of a cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoredObjects {
    /// The bytes of all.
    pub bytes: u64,
    /// The size of `snapshot.db`.
    pub export_bytes: u64,
    /// The age of the oldest object of a snapshot, up to a day. Pruning deletes no younger data.
    pub seconds: u64,
    /// The bytes of the snapshots that were saved in that time, and their number.
    pub added: (u64, u64),
}

impl StoredObjects {
    /// Lists all objects of the cluster below `prefix`, a page at a time.
    ///
    /// # Errors
    /// The store failed.
    pub async fn list(store: &dyn ObjectStore, prefix: &str) -> Result<Self, StoreError> {
        let (export, file) = (Keys::exported_snapshot(prefix), Keys::cluster_json(prefix));
        let (mut found, mut recent) = (Self::default(), Vec::new());
        for folder in [export.trim_end_matches(".db"), file.trim_end_matches("cluster.json")] {
            let mut after = Some(String::new());
            while let Some(key) = after {
                let part = store.list_after(folder, &key, PAGE).await?;
                after = part.objects.last().filter(|_| !part.is_last).map(|it| it.key.clone());
                for object in part.objects {
                    found.bytes += object.size;
                    if object.key == export {
                        found.export_bytes = object.size;
                    }
                    let is_snapshot =
                        object.key.strip_prefix(folder).is_some_and(|it| it.contains("/inc/"));
                    let Some(age) = object.age.filter(|_| is_snapshot) else { continue };
                    found.seconds = found.seconds.max(age.min(DAY));
                    recent.extend((age < DAY).then_some(object));
                }
            }
        }
        recent.retain(|object| object.age < Some(found.seconds));
        let is_manifest = |object: &&ListedObject| object.key.contains("/snap/");
        let saves = recent.iter().filter(is_manifest).count() as u64;
        Ok(Self { added: (recent.iter().map(|object| object.size).sum(), saves), ..found })
    }
}

/// What the bucket costs, in `requorum.cost/1`.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct StorageCost {
    /// The size of the cluster's current objects.
    pub bytes: u64,
    /// What new snapshots add in a day.
    pub added_bytes_per_day: u64,
    /// Over how many seconds that was measured.
    pub seconds: u64,
    /// The size of old versions at that rate; null if the bucket's rules can't be read or set no limit.
    pub old_version_bytes: Option<u64>,
    /// The price of both sizes.
    pub usd_per_month: f64,
    /// By how much that rises each month, because nothing prunes or old versions never expire.
    pub usd_rise_per_month: f64,
    /// The price that was used.
    pub usd_per_gib_month: f64,
}

impl StorageCost {
    /// `export_every`: seconds between two updates of `snapshot.db`, if it is updated.
    pub fn new(
        stored: StoredObjects,
        versions: OldVersions,
        is_pruned: bool,
        export_every: Option<u64>,
    ) -> Self {
        let per_day = |count: u64| count as f64 * DAY as f64 / stored.seconds.max(1) as f64;
        let (added, saves) = (per_day(stored.added.0), per_day(stored.added.1));
        let exports = export_every.map_or(0.0, |every| saves.min(DAY as f64 / every.max(1) as f64));
        let replaced = exports * stored.export_bytes as f64;
        let (deleted, kept) = if is_pruned { (added, 0.0) } else { (0.0, added) };
        let (old, rise) = match versions {
            OldVersions::NotKept => (Some(0.0), kept),
            OldVersions::Days { export, others } => {
                (Some(replaced * mean_days(export) + deleted * mean_days(others)), kept)
            }
            OldVersions::Forever => (None, added + replaced),
            OldVersions::Unknown => (None, kept),
        };
        Self {
            bytes: stored.bytes,
            added_bytes_per_day: added as u64,
            seconds: stored.seconds,
            old_version_bytes: old.map(|old| old as u64),
            usd_per_month: in_cents(storage_usd(stored.bytes as f64 + old.unwrap_or(0.0))),
            usd_rise_per_month: in_cents(storage_usd(rise * DAYS_A_MONTH)),
            usd_per_gib_month: USD_PER_GIB_MONTH,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::driver::fakes::FakePorts;

    #[tokio::test]
    async fn only_this_cluster_counts_and_only_its_snapshots_grow() {
        let fakes = FakePorts::new(1); // each write makes the others a second older
        for number in 0..=PAGE {
            fakes.put(format!("p/requorum/u/inc/1/data/{number}.pack"), vec![0; 100]);
            fakes.put(format!("p/requorum/u/inc/1/snap/{number}.json"), vec![0; 1]);
        }
        for key in
            ["p/snapshot.db", "p/snapshot-1.db", "p/requorum/u/history.json", "q/snapshot.db"]
        {
            fakes.put(key.into(), vec![0; 7]);
        }
        let found = StoredObjects::list(&**fakes, "p").await.expect("the bucket answers");
        let (bytes, added) = (1001 * 101 + 21, (1000 * 101 + 1, 1001));
        assert_eq!(found, StoredObjects { bytes, export_bytes: 7, seconds: 2005, added });
    }

    #[test]
    fn the_price_depends_on_pruning_and_on_the_lifecycle_rules() {
        const GIB: u64 = 1 << 30;
        let added = (5 * GIB, 720);
        let stored = StoredObjects { bytes: 100 * GIB, export_bytes: GIB, seconds: DAY / 2, added };
        let days = OldVersions::Days { export: 1, others: 7 };
        for (versions, is_pruned, export_every, old, usd) in [
            (days, true, Some(900), Some(144 + 75), (7.34, 0.0)),
            (days, true, None, Some(75), (4.03, 0.0)),
            (days, false, Some(900), Some(144), (5.61, 7.0)),
            (OldVersions::NotKept, true, Some(900), Some(0), (2.3, 0.0)),
            (OldVersions::Forever, true, Some(900), None, (2.3, 74.16)),
        ] {
            let cost = StorageCost::new(stored, versions, is_pruned, export_every);
            assert_eq!(cost.old_version_bytes, old.map(|old| old * GIB), "{versions:?}");
            assert_eq!((cost.usd_per_month, cost.usd_rise_per_month), usd, "{versions:?}");
        }
    }
}
