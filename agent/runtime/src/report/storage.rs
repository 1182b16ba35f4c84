//! Tells operators if the bucket grows without limit: nothing prunes, or old versions never expire.

use agent_ports::preflight::BucketChecks;
use protocol::wire::Keys;
use serde::{Deserialize, Serialize};

/// Snapshots count as pruned for so many seconds after a run: a week, as for the alert.
pub const PRUNED_FOR: u64 = 7 * 86_400;
/// What to do if nothing prunes.
pub const HOW_TO_PRUNE: &str =
    "set REQUORUM_PRUNE=automatic: docs/guides/manage-snapshots.md#delete-old-snapshots";
/// What is wrong with [`OldVersions::Forever`].
pub const VERSIONS_FOREVER: &str =
    "the bucket keeps old versions, and no lifecycle rule expires them";
/// What to do about it.
pub const HOW_TO_EXPIRE: &str =
    "add the rules from docs/guides/set-up-aws.md#add-the-lifecycle-rules";

/// What one agent does and knows about the growth of the bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct StorageReport {
    /// It has `REQUORUM_PRUNE=automatic`.
    pub prunes: bool,
    /// Why its last run failed, unless another has succeeded since.
    pub prune_failure: Option<String>,
    /// It found [`OldVersions::Forever`].
    pub keeps_versions_forever: bool,
}

/// The same for the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StorageOverview {
    /// Whether anything prunes the snapshots; null if that is not known yet.
    pub is_pruned: Option<bool>,
    /// Each cause of unlimited growth, with what to do.
    pub notes: Vec<String>,
}

impl StorageOverview {
    /// `pruned`: when snapshots were last pruned, if the history was read.
    pub(crate) fn of<'a>(
        reports: impl Iterator<Item = &'a StorageReport> + Clone,
        pruned: Option<Option<u64>>,
        now: u64,
    ) -> Self {
        let failure = reports.clone().find_map(|report| report.prune_failure.as_ref());
        let is_automatic = reports.clone().any(|report| report.prunes);
        let is_pruned = match pruned {
            _ if is_automatic && failure.is_none() => Some(true),
            pruned => pruned.map(|at| at.is_some_and(|at| now.saturating_sub(at) < PRUNED_FOR)),
        };
        let pruning = match failure {
            Some(why) => Some(format!("automatic pruning failed: {why}")),
            None => (is_pruned == Some(false))
                .then(|| format!("nothing prunes old snapshots; {HOW_TO_PRUNE}")),
        };
        let versions = reports.clone().any(|report| report.keeps_versions_forever);
        let versions = versions.then(|| format!("{VERSIONS_FOREVER}; {HOW_TO_EXPIRE}"));
        Self { is_pruned, notes: pruning.into_iter().chain(versions).collect() }
    }
}

/// What a bucket does with the objects of a cluster that are replaced or deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OldVersions {
    /// It is not versioned.
    NotKept,
    /// It keeps them for so many days.
    Days {
        /// Those of `snapshot.db`.
        export: u32,
        /// All others.
        others: u32,
    },
    /// It keeps some or all of them for ever.
    Forever,
    /// Its rules can't be read.
    Unknown,
}

/// Finds that out for the cluster below `prefix`. `sample` is the key of an object that exists.
pub async fn old_versions(bucket: &dyn BucketChecks, prefix: &str, sample: &str) -> OldVersions {
    match bucket.keeps_versions(sample).await {
        Ok(true) => {}
        Ok(false) => return OldVersions::NotKept,
        Err(_) => return OldVersions::Unknown,
    }
    let (export, file) = (Keys::exported_snapshot(prefix), Keys::cluster_json(prefix));
    let folder = file.trim_end_matches("cluster.json");
    match tokio::try_join!(bucket.version_expiry(&export), bucket.version_expiry(folder)) {
        Ok((Some(export), Some(others))) => OldVersions::Days { export, others },
        Ok(_) => OldVersions::Forever,
        Err(_) => OldVersions::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_is_pruned_by_an_agent_or_by_a_recent_command() {
        let (off, now) = (StorageReport::default(), 2 * PRUNED_FOR);
        let on = StorageReport { prunes: true, ..off.clone() };
        let failed = StorageReport { prune_failure: Some("denied".into()), ..on.clone() };
        for (other, pruned, is_pruned, note) in [
            (&off, None, None, None),
            (&off, Some(None), Some(false), Some("nothing prunes")),
            (&off, Some(Some(PRUNED_FOR)), Some(false), Some("nothing prunes")),
            (&off, Some(Some(now - 86_400)), Some(true), None),
            (&on, Some(None), Some(true), None),
            (&failed, Some(None), Some(false), Some("automatic pruning failed: denied")),
        ] {
            let found = StorageOverview::of([&off, other].into_iter(), pruned, now);
            assert_eq!((found.is_pruned, found.notes.len()), (is_pruned, note.iter().len()));
            assert!(found.notes.iter().zip(note).all(|(text, note)| text.starts_with(note)));
        }
    }
}
