//! Checks `retention.rs` with thousands of random buckets, policies and references: nothing is deleted that
//! must be kept, a second run deletes nothing more, and no data is deleted that a manifest needs. The rules
//! for what must be kept are written here a second time, independently.

use fastrand::Rng;
use protocol::retention::{
    DataObject, GARBAGE_AFTER, ManifestDecision, ManifestEntry, Protected, RetentionDecision,
    RetentionPolicy, garbage, judge,
};
use std::collections::BTreeMap;

const HOUR: u64 = 3_600;
const DAY: u64 = 24 * HOUR;
/// A time in 2033.
const NOW: u64 = 2_000_073_600;
const INC: u64 = 7;

fn verdict(judged: &[ManifestDecision], entry: &ManifestEntry) -> RetentionDecision {
    let found = judged.iter().find(|judged| judged.key == entry.key);
    found.expect("there is a decision about each").verdict
}

struct Random(Rng);

impl Random {
    fn below(&mut self, end: u64) -> u64 {
        self.0.u64(..end)
    }

    fn one_in(&mut self, count: u64) -> bool {
        self.below(count) == 0
    }

    fn taken(&mut self) -> Option<u64> {
        match self.below(20) {
            0 => None,
            1 => Some(NOW + self.below(DAY)),
            2 => Some(self.below(DAY)),
            3..=8 => Some(NOW - self.below(3 * HOUR)),
            9..=13 => Some(NOW - self.below(2 * DAY)),
            _ => Some(NOW - self.below(60 * DAY)),
        }
    }

    /// Snapshots of up to five incarnations, some of them in chains. Revisions repeat.
    fn entries(&mut self) -> Vec<ManifestEntry> {
        let mut tips: BTreeMap<u64, Vec<String>> = BTreeMap::new();
        let suspects = 1 + self.below(6);
        let count = self.below(50);
        let one = |number: u64| {
            let (inc, revision) = (INC - 3 + self.below(5), self.below(40));
            let key = format!("inc/{inc}/snap/{revision:020}-{number}.json");
            let tip = tips.entry(inc).or_default();
            if self.one_in(3) {
                tip.clear();
            }
            tip.push(format!("inc/{inc}/data/{number}.db"));
            let (taken, suspect) = (self.taken(), self.one_in(suspects));
            ManifestEntry { key, inc, revision, taken, suspect, needs: tip.clone() }
        };
        (0..count).map(one).collect()
    }

    fn policy(&mut self) -> RetentionPolicy {
        let all = self.below(2 * HOUR);
        let hourly_for = all + self.below(2 * DAY);
        let daily_for = hourly_for + self.below(40 * DAY);
        let most = self.one_in(2).then(|| self.below(20) as usize);
        RetentionPolicy { all, hourly_for, daily_for, least: self.below(6) as usize, most }
    }

    /// References to some of them, by manifest or by data, and sometimes to one that does not exist.
    fn protected(&mut self, entries: &[ManifestEntry]) -> Protected {
        let name = |random: &mut Self| {
            let index = random.below(entries.len() as u64 + 1) as usize;
            entries.get(index).map_or("inc/5/snap/gone.json", |entry| {
                if random.one_in(2) { &entry.key } else { &entry.needs[0] }
            })
        };
        let count = self.below(4);
        let keys = (0..count).map(|_| name(self).to_owned()).collect();
        let chain = self.one_in(2).then(|| name(self).to_owned());
        Protected { inc: INC, keys, chain }
    }
}

fn must_stay(
    entries: &[ManifestEntry],
    policy: &RetentionPolicy,
    protected: &Protected,
    entry: &ManifestEntry,
) -> bool {
    let named =
        |key: &String| protected.keys.contains(key) || protected.chain.as_ref() == Some(key);
    let rank = |entry: &ManifestEntry| (entry.revision, entry.taken, entry.key.clone());
    let newer = |other: &&ManifestEntry| {
        !other.suspect && other.inc == entry.inc && rank(other) > rank(entry)
    };
    let is_recent = entry.inc == INC || entry.inc == INC - 1;
    let least = policy.least.max(1);
    let is_among_the_newest = !entry.suspect && entries.iter().filter(newer).count() < least;
    let has_sound = entries.iter().any(|entry| entry.inc == INC && !entry.suspect);
    let is_unknown = entry.taken.is_none_or(|taken| taken > NOW);
    let is_young = entry.taken.is_some_and(|taken| NOW < taken + policy.all);
    let is_referred = named(&entry.key) || entry.needs.iter().any(named);
    let is_later = entry.inc > INC;
    (is_recent && is_among_the_newest)
        || !has_sound
        || is_unknown
        || is_young
        || is_referred
        || is_later
}

fn is_needed(entries: &[ManifestEntry], key: &String) -> bool {
    entries.iter().any(|entry| entry.needs.contains(key))
}

#[test]
fn nothing_is_deleted_that_must_be_kept() {
    let mut random = Random(Rng::with_seed(1));
    let (mut dropped, mut deleted) = (0, 0);
    for round in 0..6_000 {
        let mut entries = random.entries();
        let policy = random.policy();
        let protected = random.protected(&entries);
        let judged = judge(&entries, &Default::default(), NOW, &policy, &protected);
        assert!(judged.is_sorted_by(|one, other| one.key < other.key), "{round}");
        assert_eq!(judged.len(), entries.len());
        entries.reverse();
        assert_eq!(
            judged,
            judge(&entries, &Default::default(), NOW, &policy, &protected),
            "{round}: order matters"
        );
        let (kept, gone): (Vec<ManifestEntry>, Vec<ManifestEntry>) = entries
            .iter()
            .cloned()
            .partition(|entry| verdict(&judged, entry) != RetentionDecision::Drop);
        for entry in &gone {
            assert!(!must_stay(&entries, &policy, &protected, entry), "{round}: {entry:?}");
        }
        let again = judge(&kept, &Default::default(), NOW, &policy, &protected);
        let stays = again.iter().all(|judged| judged.verdict != RetentionDecision::Drop);
        assert!(stays, "{round}: what was kept is kept again");
        dropped += gone.len();
        deleted += collect(&kept, &gone, &judged, &protected);
    }
    assert!(dropped > 10_000 && deleted > 1_000, "it does prune: {dropped}, {deleted}");
}

/// Looks for unneeded data before, during and after the deletion of the manifests in `gone`. Returns how much
/// there is at the end.
fn collect(
    kept: &[ManifestEntry],
    gone: &[ManifestEntry],
    judged: &[ManifestDecision],
    protected: &Protected,
) -> usize {
    let all = [kept, gone].concat();
    let object = |key: &String| DataObject { key: key.clone(), age: Some(GARBAGE_AFTER + 1) };
    let data: Vec<DataObject> = all.iter().flat_map(|entry| &entry.needs).map(object).collect();
    let found_with = |entries: &[ManifestEntry]| garbage(&data, entries, &[], judged, protected);
    assert!(found_with(&all).is_empty(), "all of it is needed");
    let during: Vec<ManifestEntry> = kept.iter().chain(gone.iter().step_by(2)).cloned().collect();
    assert!(!found_with(&during).iter().any(|key| is_needed(&during, key)));
    let found = found_with(kept);
    assert!(!found.iter().any(|key| is_needed(kept, key) || protected.keys.contains(key)));
    // the list lacks a manifest that was kept
    if let Some((lost, rest)) = kept.split_first() {
        assert!(!found_with(rest).iter().any(|key| lost.needs.contains(key)));
    }
    found.len()
}
