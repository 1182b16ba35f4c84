//! Lists what an agent needs of a folder that grows with each snapshot, without listing all of it.
//!
//! S3 lists only in ascending order, and the newest manifests have the highest names. So a binary search over
//! revisions finds where to begin. The result always comes from one listing from there to the folder's end:
//! a bad guess costs requests, and never hides a newer manifest.

use agent_ports::object_store::{ListedObject, ObjectStore, StoreError};
use protocol::{manifest::Manifest, wire::Keys};
use std::collections::BTreeSet;

/// Digits of the revision in a manifest's name.
const DIGITS: usize = 20;
/// Above the revision in any name. Foreign names may exceed `u64`.
const END: u128 = 10_u128.pow(DIGITS as u32);
/// Each listing asks for this many times the wanted names. A wider range is found in fewer steps.
const SLACK: usize = 8;
/// By this factor the steps grow until one passes the newest manifest.
const STEP_GROWTH: u128 = 16;
/// Keys in each listing of [`subfolders`].
const PAGE: usize = 100;

/// The folder with the manifests of an incarnation.
pub(crate) struct ManifestFolder<'a> {
    pub(crate) store: &'a dyn ObjectStore,
    pub(crate) keys: &'a Keys,
    pub(crate) inc: u64,
    /// Larger objects are left out.
    pub(crate) largest: u64,
}

/// The end of a folder of manifests.
pub(crate) struct NewestNames {
    /// Objects that are named like manifests, the highest name first.
    pub(crate) listed: Vec<ListedObject>,
    /// Whether the listing began at the start of the folder.
    pub(crate) is_all: bool,
}

impl ManifestFolder<'_> {
    /// Lists at least the `wanted` highest names, or all if there are fewer. If the key `guess` is near the
    /// lowest of them, that takes one request.
    pub(crate) async fn newest(
        &self,
        wanted: usize,
        guess: Option<&str>,
    ) -> Result<NewestNames, StoreError> {
        let wanted = wanted.max(1);
        // from `low` on there are enough names, from `high` on too few
        let (mut low, mut high, mut step) = (0, END, 0);
        let mut from = guess.and_then(|key| self.revision(key)).unwrap_or(0);
        while low + 1 < high {
            let (names, is_last) = self.list_from(from, wanted.saturating_mul(SLACK)).await?;
            let revision = |object: &ListedObject| self.revision(&object.key);
            let enough_from = names.listed.get(wanted - 1).and_then(revision);
            if is_last && (enough_from.is_some() || names.is_all) {
                return Ok(names);
            }
            match enough_from.zip(names.listed.last().and_then(revision)) {
                Some((enough_from, lowest)) => {
                    low = enough_from;
                    step = END.min(step.max(low - lowest).max(1) * STEP_GROWTH);
                }
                None => high = from,
            }
            from = (low + step).min(low.midpoint(high));
        }
        // many names have the same revision, or foreign names fill the pages
        Ok(self.list_from(low, usize::MAX).await?.0)
    }

    /// The names among the first `most` objects from a revision on, and whether the folder ends with them.
    async fn list_from(&self, from: u128, most: usize) -> Result<(NewestNames, bool), StoreError> {
        let folder = self.keys.under(&Manifest::folder(self.inc));
        let after = if from == 0 { String::new() } else { format!("{folder}{from:0DIGITS$}") };
        let part = self.store.list_after(&folder, &after, most).await?;
        let fits = |it: &ListedObject| it.size <= self.largest && self.revision(&it.key).is_some();
        let listed = part.objects.into_iter().rev().filter(fits).collect();
        Ok((NewestNames { listed, is_all: from == 0 }, part.is_last))
    }

    /// The revision in a complete key; `None` if no manifest of this folder can have the key.
    fn revision(&self, key: &str) -> Option<u128> {
        let key = self.keys.strip(key).filter(|key| Manifest::is_key(key, self.inc))?;
        key.rsplit('/').next()?.get(..DIGITS)?.parse().ok()
    }
}

/// The names of the folders in `folder`, which ends with a slash. The search ends once it has more than
/// `most`.
pub(crate) async fn subfolders(
    store: &dyn ObjectStore,
    folder: &str,
    most: usize,
) -> Result<BTreeSet<String>, StoreError> {
    let name = |it: &ListedObject| Some(it.key.strip_prefix(folder)?.split_once('/')?.0.to_owned());
    let (mut names, mut after) = (BTreeSet::new(), String::new());
    while names.len() <= most {
        let part = store.list_after(folder, &after, PAGE).await?;
        names.extend(part.objects.iter().filter_map(name));
        let Some(last) = part.objects.last().filter(|_| !part.is_last) else { break };
        // `0` follows `/` in ASCII, so this skips the rest of the subfolder
        after = name(last).map_or_else(|| last.key.clone(), |name| format!("{folder}{name}0"));
    }
    Ok(names)
}
