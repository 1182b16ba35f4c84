//! Extrapolates the sizes of a run to the steady state, with the agents' rules for chains and for retention.

use protocol::{
    pack::{Chain, needs_full_snapshot},
    retention::{self, DataObject, ManifestEntry, Protected, RetentionDecision, RetentionPolicy},
};
use std::collections::BTreeMap;

const DAY: u64 = 86_400;
/// The days that are simulated. The last `STEADY` of them count; daily snapshots are kept for 30.
const DAYS: u64 = 40;
const STEADY: u64 = 7;
const START: u64 = 20_000 * DAY;
/// Seconds between two runs of automatic pruning.
const PRUNE_EVERY: u64 = 6 * 3600;
/// The size of a manifest without its chain, and what each object of the chain adds.
const MANIFEST: (u64, u64) = (700, 60);

/// The bytes that a run measured.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sizes {
    pub(super) database: u64,
    pub(super) base: u64,
    /// The mean of the incremental snapshots.
    pub(super) pack: u64,
}

/// Means of the steady state.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Steady {
    /// Bytes of the snapshots that retention keeps.
    pub(super) kept: f64,
    /// For each day: the bytes that are saved, the chains that begin, and the manifests that pruning reads.
    pub(super) added: f64,
    pub(super) chains: f64,
    pub(super) reads: f64,
}

/// Saves a snapshot each minute, and prunes as the agents do.
pub(super) fn steady(sizes: Sizes) -> Steady {
    let (mut entries, mut needs) = (Vec::<ManifestEntry>::new(), Vec::new());
    let (mut objects, mut sum) = (BTreeMap::new(), Steady::default());
    let mut chain: Option<Chain> = None;
    for now in (START..START + DAYS * DAY).step_by(60) {
        let open = chain.filter(|chain| !needs_full_snapshot(chain, 0, 0));
        let grown =
            open.map(|it| Chain { packs: it.packs + 1, bytes: it.bytes + sizes.pack, ..it });
        chain = grown.or(Some(Chain { base: sizes.database, packs: 1, bytes: 0 }));
        if open.is_none() {
            needs.clear();
        }
        let (key, data) = (format!("inc/1/snap/{now}.json"), format!("inc/1/data/{now}.pack"));
        let bytes =
            [open.map_or(sizes.base, |_| sizes.pack), MANIFEST.0 + MANIFEST.1 * needs.len() as u64];
        objects.extend([(data.clone(), (now, bytes[0])), (key.clone(), (now, bytes[1]))]);
        needs.push(data);
        let (taken, needs) = (Some(now), needs.clone());
        entries.push(ManifestEntry { key, inc: 1, revision: now, taken, suspect: false, needs });
        let weight = if now >= START + (DAYS - STEADY) * DAY { 1.0 / STEADY as f64 } else { 0.0 };
        sum.added += weight * (bytes[0] + bytes[1]) as f64;
        sum.chains += weight * f64::from(u8::from(open.is_none()));
        if now.is_multiple_of(PRUNE_EVERY) {
            sum.reads += weight * entries.len() as f64;
            prune(&mut entries, &mut objects, now);
        }
        if now.is_multiple_of(3600) {
            sum.kept +=
                weight / 24.0 * objects.values().map(|(_, bytes)| *bytes).sum::<u64>() as f64;
        }
    }
    sum
}

/// `objects`: when each was written, and its size.
fn prune(entries: &mut Vec<ManifestEntry>, objects: &mut BTreeMap<String, (u64, u64)>, now: u64) {
    let chain = entries.last().map(|newest| newest.needs[0].clone());
    let protected = Protected { inc: 1, chain, ..Protected::default() };
    let policy = RetentionPolicy { all: DAY, ..RetentionPolicy::DEFAULT };
    let decided = retention::judge(entries, &Default::default(), now, &policy, &protected);
    for dropped in decided.iter().filter(|it| it.verdict == RetentionDecision::Drop) {
        objects.remove(&dropped.key);
    }
    entries.retain(|entry| objects.contains_key(&entry.key));
    let data =
        objects.iter().map(|(key, (at, _))| DataObject { key: key.clone(), age: Some(now - at) });
    for key in retention::garbage(&data.collect::<Vec<_>>(), entries, &[], &decided, &protected) {
        objects.remove(&key);
    }
}
