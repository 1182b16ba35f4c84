//! Finds the data that no manifest needs: data of unfinished saves, and of deleted manifests.
//!
//! What a manifest needs is known only if it could be read. If a manifest of an incarnation is missing or
//! unreadable, no data of that incarnation is deleted. Chains of incremental snapshots never cross
//! incarnations.

use super::{ManifestDecision, ManifestEntry, Protected, RetentionDecision};
use alloc::{collections::BTreeSet, string::String, vec::Vec};

/// After how many seconds data that no manifest needs may be deleted: a day. A snapshot that is being
/// uploaded has no manifest yet, and no upload takes that long.
pub const GARBAGE_AFTER: u64 = 86_400;

/// An object with snapshot data in the bucket.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DataObject {
    /// Its key, below the cluster's prefix.
    pub key: String,
    /// Its age in seconds by the clock of the bucket; `None` if unknown.
    pub age: Option<u64>,
}

/// The keys of the data that may be deleted, in order.
///
/// - `data` must have been listed before the manifests. Then a save that was finished in between is among the
///   entries.
/// - `entries` are all existing manifests, also those that are about to be deleted: their data is deleted
///   only after they are gone.
/// - `unreadable` are the keys of manifests that could not be read.
/// - `judged` is the last result of [`judge`](super::judge). If a manifest that it kept is not listed any
///   more, the list can't be trusted.
pub fn garbage(
    data: &[DataObject],
    entries: &[ManifestEntry],
    unreadable: &[String],
    judged: &[ManifestDecision],
    protected: &Protected,
) -> Vec<String> {
    let listed: BTreeSet<&str> = entries.iter().map(|entry| entry.key.as_str()).collect();
    let needs = entries.iter().flat_map(|entry| &entry.needs);
    let needed: BTreeSet<&str> = needs.map(String::as_str).collect();
    let missing = missing(&listed, &needed, judged, protected);
    let mut doubtful = BTreeSet::new();
    for key in unreadable.iter().map(String::as_str).chain(missing) {
        // the incarnation of this manifest is unknown, so any data may belong to it
        let Some((inc, _)) = parse_key(key) else { return Vec::new() };
        doubtful.insert(inc);
    }
    let has_sound = entries.iter().any(|entry| entry.inc == protected.inc && !entry.suspect);
    if !has_sound {
        return Vec::new(); // the list may be incomplete
    }
    let is_garbage = |object: &&DataObject| {
        let Some((inc, folder)) = parse_key(&object.key) else { return false };
        // if a recent incarnation has no manifests, the list may be incomplete
        let is_recent = inc.saturating_add(1) >= protected.inc;
        let is_known = !is_recent || entries.iter().any(|entry| entry.inc == inc);
        folder == "data"
            && inc <= protected.inc
            && is_known
            && !doubtful.contains(&inc)
            && object.age.is_some_and(|age| age > GARBAGE_AFTER)
            && !needed.contains(object.key.as_str())
    };
    let found: BTreeSet<&String> =
        data.iter().filter(is_garbage).map(|object| &object.key).collect();
    found.into_iter().cloned().collect()
}

/// The manifests that should be listed and are not: those that were kept last time, and those that the
/// records name. Data counts too if the records name it and no manifest needs it: it may belong to a chain
/// whose other parts are unknown. Plans need no data.
fn missing<'a>(
    listed: &BTreeSet<&str>,
    needed: &BTreeSet<&str>,
    judged: &'a [ManifestDecision],
    protected: &'a Protected,
) -> Vec<&'a str> {
    let is_kept = |judged: &&ManifestDecision| match judged.verdict {
        RetentionDecision::Keep(_) => true,
        RetentionDecision::Drop => false,
    };
    let kept = judged.iter().filter(is_kept).map(|judged| judged.key.as_str());
    let gone = kept.filter(|key| !listed.contains(key));
    let named = protected.keys.iter().chain(&protected.chain).map(String::as_str);
    let unknown = named.filter(|key| {
        let is_plan = parse_key(key).is_some_and(|(_, folder)| folder == "plan");
        !is_plan && !listed.contains(key) && !needed.contains(key)
    });
    gone.chain(unknown).collect()
}

/// The incarnation and the folder in a key `inc/<incarnation>/<folder>/...`.
fn parse_key(key: &str) -> Option<(u64, &str)> {
    let (inc, rest) = key.strip_prefix("inc/")?.split_once('/')?;
    let (folder, name) = rest.split_once('/')?;
    let is_plain = inc.bytes().all(|byte| byte.is_ascii_digit()) && !inc.starts_with('0');
    let inc = inc.parse().ok().filter(|_| is_plain && !name.is_empty())?;
    Some((inc, folder))
}

#[cfg(test)]
mod tests {
    use super::parse_key;

    #[test]
    fn only_a_plain_key_has_an_incarnation() {
        assert_eq!(parse_key("inc/3/data/s.db"), Some((3, "data")));
        assert_eq!(parse_key("inc/3/plan/7-9-e3b0.json"), Some((3, "plan")));
        for other in ["", "inc/3/data", "inc/3/data/", "inc/x/data/s", "inc/+3/data/s"] {
            assert_eq!(parse_key(other), None, "{other}");
        }
        for other in ["inc/03/data/s", "x/inc/3/data/s", "inc/99999999999999999999/data/s"] {
            assert_eq!(parse_key(other), None, "{other}");
        }
    }
}
