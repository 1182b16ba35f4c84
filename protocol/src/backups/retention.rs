//! Decides which snapshots may be deleted, by their age and number ([`judge`]), and which data no snapshot
//! needs any more ([`garbage`]).
//!
//! Manifests are deleted first and their data later. If the agent stops in between, data without a manifest
//! is left, but never a manifest without data.
//!
//! A snapshot is deleted only if it is known to be old and other good ones are left. Any uncertainty keeps the
//! snapshot. So nothing is deleted because a list came back empty, a clock jumped, a manifest can't be read, an
//! incarnation has no good snapshot yet, or nothing was saved for a long time.

mod unneeded;
pub mod pruning;

use crate::registry::{ClusterRecord, Phase};
use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::String,
    vec::Vec,
};
pub use unneeded::{DataObject, GARBAGE_AFTER, garbage};

/// Seconds of an hour. Hours and days begin at fixed times. If they were counted back from the present, each
/// run would keep other snapshots, and in the end none would be left.
const HOUR: u64 = 3_600;
/// Seconds of a day.
const DAY: u64 = 24 * HOUR;
/// 2020-01-01 in seconds since 1970. A snapshot that claims to be older was taken by a machine whose clock
/// was not set. It may be the newest of all.
const CLOCK_SET: u64 = 1_577_836_800;

/// What is known about one manifest in the bucket. Entries are ordered by key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ManifestEntry {
    /// The key of the manifest, below the cluster's prefix.
    pub key: String,
    /// The incarnation of its data.
    pub inc: u64,
    /// The revision of its data. It decides which of two snapshots of an incarnation is newer, because clocks
    /// may be wrong.
    pub revision: u64,
    /// When it was taken, in seconds since 1970; `None` if unknown.
    pub taken: Option<u64>,
    /// No restore chooses it without an operator, because it is doubtful or can't be read.
    pub suspect: bool,
    /// The keys of all data that is needed to restore it: its own, and for an incremental snapshot the whole
    /// chain before it.
    pub needs: Vec<String>,
}

/// How long and how many snapshots are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct RetentionPolicy {
    /// Younger snapshots than this are all kept (seconds).
    pub all: u64,
    /// Of snapshots younger than this, the newest of each hour is kept (seconds).
    pub hourly_for: u64,
    /// Of snapshots younger than this, the newest of each day (UTC) is kept, and all suspect ones (seconds).
    pub daily_for: u64,
    /// How many of the newest are kept whatever their age, of each of the last two incarnations. At least one
    /// is. Suspect ones don't count.
    pub least: usize,
    /// The maximum number of snapshots, not counting suspect ones. Above it, hourly and daily snapshots are deleted,
    /// oldest first. Nothing else is deleted because of this limit, so more may remain.
    pub most: Option<usize>,
}

impl RetentionPolicy {
    /// The defaults.
    pub const DEFAULT: Self =
        Self { all: HOUR, hourly_for: DAY, daily_for: 30 * DAY, least: 10, most: None };

    /// Whether the parts fit together: each period is longer than the one before, at least one snapshot is
    /// kept, and `most` is not below `least`. [`judge`] is safe with any policy, but one that fails this
    /// check is a mistake.
    pub const fn is_consistent(&self) -> bool {
        let room = match self.most {
            Some(most) => most >= self.least,
            None => true,
        };
        self.all <= self.hourly_for && self.hourly_for <= self.daily_for && self.least >= 1 && room
    }
}

const _: () = assert!(RetentionPolicy::DEFAULT.is_consistent());

/// Whether anything may be deleted now. Not during an attempt or a restore, or if one was requested, because
/// it may need any snapshot. The record must have been read after everything was listed.
pub fn may_begin(ctrl: &ClusterRecord) -> bool {
    ctrl.phase == Phase::Idle && ctrl.request.is_none()
}

/// What the records refer to. It must be read after the manifests were listed, so that it includes what a
/// restore chose in the meantime.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Protected {
    /// The present incarnation.
    pub inc: u64,
    /// The keys of manifests and data that the cluster record, its plan, votes or salvages name.
    pub keys: BTreeSet<String>,
    /// The key of the full snapshot (manifest or data) of the chain that is being extended. The next snapshot
    /// will need the whole chain and has no manifest yet.
    pub chain: Option<String>,
}

/// The decision about one manifest.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ManifestDecision {
    /// The key of the manifest.
    pub key: String,
    /// The decision.
    pub verdict: RetentionDecision,
}

/// Whether a manifest is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RetentionDecision {
    /// It is kept, for this reason. If there are several, this is the strongest.
    Keep(KeepReason),
    /// It may be deleted.
    Drop,
}

/// Why a manifest is kept, the strongest reason first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum KeepReason {
    /// It belongs to a later incarnation than the recorded one.
    NotOurs,
    /// The records refer to it or to data that it needs.
    Referred,
    /// It belongs to the chain that is being extended.
    Chain,
    /// It is among the newest of the present incarnation.
    Least,
    /// It is among the newest of the incarnation before.
    Incarnation,
    /// The present incarnation has no good snapshot yet.
    NothingBetter,
    /// Its age is unknown.
    Unknown,
    /// It is young.
    Young,
    /// It is suspect and not old yet.
    Suspect,
    /// It is the newest of its hour.
    Hourly,
    /// It is the newest of its day.
    Daily,
}

impl KeepReason {
    /// The reason in a clause, for operators.
    pub const fn reason(self) -> &'static str {
        match self {
            Self::NotOurs => "it belongs to a later incarnation than the recorded one",
            Self::Referred => "the records refer to it or to data that it needs",
            Self::Chain => "it belongs to the chain that is being extended",
            Self::Least => "it is among the newest of the current incarnation",
            Self::Incarnation => "it is among the newest of the previous incarnation",
            Self::NothingBetter => "the current incarnation has no sound snapshot yet",
            Self::Unknown => "its age is unknown: its timestamp is missing or implausible",
            Self::Young => "it is recent",
            Self::Suspect => "it is suspect, and an operator may still want it",
            Self::Hourly => "it is the newest of its hour",
            Self::Daily => "it is the newest of its day",
        }
    }

    /// Whether `RetentionPolicy::most` may delete a snapshot kept for this reason. Young snapshots are safe, because a
    /// restore or an operator may be about to choose them.
    const fn yields_to_the_count(self) -> bool {
        match self {
            Self::Hourly | Self::Daily => true,
            Self::NotOurs | Self::Referred | Self::Chain | Self::Least | Self::Incarnation => false,
            Self::NothingBetter | Self::Unknown | Self::Young | Self::Suspect => false,
        }
    }
}

/// Decides about each manifest, in the order of the keys. `now`: seconds since 1970.
///
/// A second run over the kept manifests deletes nothing more.
///
/// A snapshot is kept if either of its two timestamps says so. `entries` have the times at which the
/// store received the manifests, and `stated` has the times in the manifests, by key.
///
/// Neither is enough alone: an agent's clock may be wrong, and a copy of a bucket gives all objects the same time.
pub fn judge(
    entries: &[ManifestEntry],
    stated: &BTreeMap<String, u64>,
    now: u64,
    policy: &RetentionPolicy,
    protected: &Protected,
) -> Vec<ManifestDecision> {
    let mut entries: Vec<&ManifestEntry> = entries.iter().collect();
    entries.sort();
    // a manifest that is listed twice must count once
    entries.dedup_by(|one, other| one.key == other.key);
    let restated = Vec::from_iter(entries.iter().map(|entry| with_stated_time(entry, stated)));
    let restated = Vec::from_iter(&restated);
    let by_store = RetentionContext::of(&entries, now, policy, protected);
    let by_manifest = RetentionContext::of(&restated, now, policy, protected);
    // decisions are ordered from the strongest reason to `Drop`
    let stronger = |at: usize| by_store.verdict(entries[at]).min(by_manifest.verdict(restated[at]));
    let mut verdicts = Vec::from_iter((0..entries.len()).map(stronger));
    if let Some(most) = policy.most {
        apply_limit(&restated, &mut verdicts, most.max(policy.least));
    }
    let judged = |(entry, verdict): (&&ManifestEntry, RetentionDecision)| ManifestDecision {
        key: entry.key.clone(),
        verdict,
    };
    entries.iter().zip(verdicts).map(judged).collect()
}

/// The entry with the time in its manifest, unless that clock was evidently wrong: it was not set, or the snapshot
/// claims to have been taken after it was stored. Such snapshots would otherwise be kept for ever.
fn with_stated_time(entry: &ManifestEntry, stated: &BTreeMap<String, u64>) -> ManifestEntry {
    let is_plausible = |time: &u64| *time >= CLOCK_SET && Some(*time) <= entry.taken;
    let stated = stated.get(&entry.key).copied().filter(is_plausible);
    ManifestEntry { taken: stated.or(entry.taken), ..entry.clone() }
}

/// Deletes snapshots that are kept only as the newest of an hour or a day until at most `most` are left, the
/// oldest first. Incarnation and revision decide what is old, so a wrong clock can't delete the newest.
fn apply_limit(entries: &[&ManifestEntry], verdicts: &mut [RetentionDecision], most: usize) {
    let counts = |index: &usize| match verdicts[*index] {
        RetentionDecision::Keep(KeepReason::NotOurs) | RetentionDecision::Drop => false,
        RetentionDecision::Keep(_) => !entries[*index].suspect,
    };
    let mut kept: Vec<usize> = (0..entries.len()).filter(counts).collect();
    let excess = kept.len().saturating_sub(most);
    kept.retain(|index| match verdicts[*index] {
        RetentionDecision::Keep(why) => why.yields_to_the_count(),
        RetentionDecision::Drop => false,
    });
    kept.sort_by_key(|index| (entries[*index].inc, rank(entries[*index])));
    for index in kept.into_iter().take(excess) {
        verdicts[index] = RetentionDecision::Drop;
    }
}

/// Orders the snapshots of one incarnation by age. An idle cluster has many with the same revision. Then the
/// time decides, and after it the key, so that no two are equal.
fn rank(entry: &ManifestEntry) -> (u64, Option<u64>, &str) {
    (entry.revision, entry.taken, &entry.key)
}

/// What the decisions depend on besides the entry itself.
struct RetentionContext<'a> {
    policy: &'a RetentionPolicy,
    protected: &'a Protected,
    now: u64,
    /// When the newest good snapshot of the present incarnation was taken. Ages are counted back from here. So
    /// snapshots do not age while nothing is saved, or when the clock jumps.
    latest: u64,
    /// The present incarnation has a snapshot that is not suspect.
    has_sound: bool,
    /// The full snapshot of the chain that is being extended: its keys.
    chain: BTreeSet<&'a str>,
    least: BTreeSet<&'a str>,
    hourly: BTreeSet<&'a str>,
    daily: BTreeSet<&'a str>,
}

impl<'a> RetentionContext<'a> {
    fn of(
        entries: &[&'a ManifestEntry],
        now: u64,
        policy: &'a RetentionPolicy,
        protected: &'a Protected,
    ) -> Self {
        let inc = protected.inc;
        let is_sound = |entry: &&&ManifestEntry| !entry.suspect && entry.inc <= inc;
        let sound: Vec<&ManifestEntry> = entries.iter().filter(is_sound).copied().collect();
        let present: Vec<&ManifestEntry> =
            sound.iter().filter(|entry| entry.inc == inc).copied().collect();
        let latest = present.iter().filter_map(|entry| known(entry, now)).max();
        // An incarnation that was never opened may have no snapshots. Then the one before it counts.
        let before = sound.iter().map(|entry| entry.inc).filter(|one| *one < inc).max();
        let mut least = newest(&present, policy.least);
        let of_before = |entry: &&&ManifestEntry| Some(entry.inc) == before;
        let earlier: Vec<&ManifestEntry> = sound.iter().filter(of_before).copied().collect();
        least.append(&mut newest(&earlier, policy.least));
        Self {
            policy,
            protected,
            now,
            latest: latest.unwrap_or(0),
            has_sound: !present.is_empty(),
            chain: chain(entries, protected),
            least,
            hourly: newest_of_each(&sound, HOUR, now),
            daily: newest_of_each(&sound, DAY, now),
        }
    }

    fn verdict(&self, entry: &ManifestEntry) -> RetentionDecision {
        let why = self.whatever_its_age(entry).or_else(|| self.by_age(entry));
        why.map_or(RetentionDecision::Drop, RetentionDecision::Keep)
    }

    fn whatever_its_age(&self, entry: &ManifestEntry) -> Option<KeepReason> {
        let keys = &self.protected.keys;
        if entry.inc > self.protected.inc {
            return Some(KeepReason::NotOurs);
        }
        if keys.contains(&entry.key) || entry.needs.iter().any(|need| keys.contains(need)) {
            return Some(KeepReason::Referred);
        }
        let in_chain = |key: &String| self.chain.contains(key.as_str());
        if in_chain(&entry.key) || entry.needs.iter().any(in_chain) {
            return Some(KeepReason::Chain);
        }
        if self.least.contains(entry.key.as_str()) {
            let is_present = entry.inc == self.protected.inc;
            return Some(if is_present { KeepReason::Least } else { KeepReason::Incarnation });
        }
        (!self.has_sound).then_some(KeepReason::NothingBetter)
    }

    fn by_age(&self, entry: &ManifestEntry) -> Option<KeepReason> {
        let Some(taken) = known(entry, self.now) else { return Some(KeepReason::Unknown) };
        let age = self.latest.saturating_sub(taken);
        let key = entry.key.as_str();
        if age < self.policy.all {
            Some(KeepReason::Young)
        } else if entry.suspect {
            (age < self.policy.daily_for).then_some(KeepReason::Suspect)
        } else if age < self.policy.hourly_for && self.hourly.contains(key) {
            Some(KeepReason::Hourly)
        } else if age < self.policy.daily_for && self.daily.contains(key) {
            Some(KeepReason::Daily)
        } else {
            None
        }
    }
}

/// When it was taken, if that is plausible. A time in the future or before 2020 is not.
fn known(entry: &ManifestEntry, now: u64) -> Option<u64> {
    entry.taken.filter(|taken| (CLOCK_SET..=now).contains(taken))
}

/// The keys of the full snapshot of the chain that is being extended. All snapshots that need it are kept:
/// the next one may extend any of them, and their data is needed for the last one anyway.
fn chain<'a>(entries: &[&'a ManifestEntry], protected: &'a Protected) -> BTreeSet<&'a str> {
    let Some(base) = &protected.chain else { return BTreeSet::new() };
    let needs = entries.iter().filter(|entry| entry.key == *base).flat_map(|entry| &entry.needs);
    needs.map(String::as_str).chain([base.as_str()]).collect()
}

/// The newest `count` of these entries of one incarnation, at least one.
fn newest<'a>(sound: &[&'a ManifestEntry], count: usize) -> BTreeSet<&'a str> {
    let mut sound = sound.to_vec();
    sound.sort_by(|one, other| rank(other).cmp(&rank(one)));
    sound.into_iter().take(count.max(1)).map(|entry| entry.key.as_str()).collect()
}

/// The newest entry of each incarnation in each hour or day (`seconds`).
fn newest_of_each<'a>(sound: &[&'a ManifestEntry], seconds: u64, now: u64) -> BTreeSet<&'a str> {
    let mut chosen: BTreeMap<(u64, u64), &ManifestEntry> = BTreeMap::new();
    for entry in sound {
        let Some(taken) = known(entry, now) else { continue };
        let best = chosen.entry((entry.inc, taken / seconds)).or_insert(entry);
        if rank(best) < rank(entry) {
            *best = entry;
        }
    }
    chosen.into_values().map(|entry| entry.key.as_str()).collect()
}
