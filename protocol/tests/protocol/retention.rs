//! Checks each rule of `retention.rs`: snapshots that a restore may need are never deleted.
//! `retention_random.rs` checks the same with random buckets.

use protocol::{
    registry::{ClusterRecord, Phase, RestoreRequest},
    retention::{
        DataObject, GARBAGE_AFTER, KeepReason, ManifestDecision, ManifestEntry, Protected,
        RetentionDecision, RetentionPolicy, garbage, judge, may_begin,
    },
};
use std::collections::BTreeSet;

const HOUR: u64 = 3_600;
const DAY: u64 = 24 * HOUR;
/// Midnight of a day in 2033.
const NOW: u64 = 2_000_073_600;
const INC: u64 = 7;
/// Keeps at least one snapshot, and decides about the others by age alone.
const ONE: RetentionPolicy = RetentionPolicy { least: 1, ..RetentionPolicy::DEFAULT };

fn entry(inc: u64, revision: u64, age: u64) -> ManifestEntry {
    let key = format!("inc/{inc}/snap/{revision:020}-a.json");
    let needs = vec![format!("inc/{inc}/data/{revision}.db")];
    ManifestEntry { key, inc, revision, taken: Some(NOW - age), suspect: false, needs }
}

fn suspect(entry: ManifestEntry) -> ManifestEntry {
    ManifestEntry { suspect: true, ..entry }
}

/// A good snapshot that was taken now. Ages are counted back from it.
fn latest() -> ManifestEntry {
    entry(INC, 1_000_000, 0)
}

fn protected(keys: &[&str]) -> Protected {
    let keys = keys.iter().map(|key| (*key).to_owned()).collect();
    Protected { inc: INC, keys, chain: None }
}

fn verdict(judged: &[ManifestDecision], entry: &ManifestEntry) -> RetentionDecision {
    let found = judged.iter().find(|judged| judged.key == entry.key);
    found.expect("there is a decision about each").verdict
}

/// The decisions about `entries` if the newest snapshot was taken now.
fn verdicts(
    entries: &[ManifestEntry],
    policy: &RetentionPolicy,
    protected: &Protected,
) -> Vec<RetentionDecision> {
    let mut all = entries.to_vec();
    all.push(latest());
    let judged = judge(&all, &Default::default(), NOW, policy, protected);
    entries.iter().map(|entry| verdict(&judged, entry)).collect()
}

fn alone(entry: ManifestEntry, policy: &RetentionPolicy) -> RetentionDecision {
    verdicts(&[entry], policy, &protected(&[]))[0]
}

fn object(key: &str) -> DataObject {
    DataObject { key: key.to_owned(), age: Some(GARBAGE_AFTER + 1) }
}

fn base() -> ManifestEntry {
    entry(INC, 10, 90 * DAY)
}

/// An incremental snapshot that extends [`base`].
fn link(revision: u64) -> ManifestEntry {
    let mut link = entry(INC, revision, 90 * DAY);
    link.needs.extend(base().needs);
    link
}

#[test]
fn only_a_policy_with_matching_parts_is_consistent() {
    assert!(RetentionPolicy::DEFAULT.is_consistent());
    assert!(RetentionPolicy { most: Some(10), ..RetentionPolicy::DEFAULT }.is_consistent());
    assert!(!RetentionPolicy { most: Some(9), ..RetentionPolicy::DEFAULT }.is_consistent());
    assert!(!RetentionPolicy { least: 0, ..RetentionPolicy::DEFAULT }.is_consistent());
    assert!(!RetentionPolicy { all: 2 * DAY, ..RetentionPolicy::DEFAULT }.is_consistent());
    assert!(!RetentionPolicy { daily_for: HOUR, ..RetentionPolicy::DEFAULT }.is_consistent());
}

#[test]
fn young_snapshots_are_kept() {
    assert_eq!(alone(entry(INC, 1, HOUR - 1), &ONE), RetentionDecision::Keep(KeepReason::Young));
    let entries = [entry(INC - 1, 1, 9 * DAY), entry(INC - 2, 1, HOUR - 1)];
    assert_eq!(
        verdicts(&entries, &ONE, &protected(&[]))[1],
        RetentionDecision::Keep(KeepReason::Young)
    );
}

#[test]
fn the_newest_of_each_hour_is_kept_for_a_day_and_of_each_day_for_a_month() {
    let of_the_hour = [entry(INC, 1, 5 * HOUR - 10), entry(INC, 2, 5 * HOUR - 20)];
    let kept = [RetentionDecision::Drop, RetentionDecision::Keep(KeepReason::Hourly)];
    assert_eq!(verdicts(&of_the_hour, &ONE, &protected(&[])), kept);
    let of_the_day = [entry(INC, 1, 5 * DAY - 10), entry(INC, 2, 4 * DAY + 3 * HOUR)];
    let kept = [RetentionDecision::Drop, RetentionDecision::Keep(KeepReason::Daily)];
    assert_eq!(verdicts(&of_the_day, &ONE, &protected(&[])), kept);
    assert_eq!(
        alone(entry(INC, 1, 30 * DAY - 1), &ONE),
        RetentionDecision::Keep(KeepReason::Daily)
    );
    assert_eq!(alone(entry(INC, 1, 30 * DAY), &ONE), RetentionDecision::Drop);
}

#[test]
fn each_incarnation_has_hours_and_days_of_its_own() {
    let entries = [
        entry(INC, 1, 5 * HOUR - 10),
        entry(INC - 1, 9, 5 * HOUR - 10),
        entry(INC - 2, 5, 5 * HOUR - 10),
    ];
    let hourly = RetentionDecision::Keep(KeepReason::Hourly);
    let kept = [hourly, RetentionDecision::Keep(KeepReason::Incarnation), hourly];
    assert_eq!(verdicts(&entries, &ONE, &protected(&[])), kept);
}

#[test]
fn repeated_runs_keep_one_snapshot_of_each_day() {
    // a snapshot every ten minutes for forty days, and a deletion run every hour
    let mut kept: Vec<ManifestEntry> = Vec::new();
    let begin = NOW - 40 * DAY;
    for step in 0..40 * 24 * 6 {
        let taken = begin + step * 600;
        kept.push(ManifestEntry { taken: Some(taken), ..entry(INC, step, 0) });
        if step % 6 == 0 {
            let judged = judge(
                &kept,
                &Default::default(),
                taken,
                &RetentionPolicy::DEFAULT,
                &protected(&[]),
            );
            kept.retain(|entry| verdict(&judged, entry) != RetentionDecision::Drop);
        }
    }
    let days: BTreeSet<u64> =
        kept.iter().filter_map(|entry| entry.taken).map(|t| t / DAY).collect();
    assert!(days.len() >= 30, "a snapshot of each of thirty days: {}", days.len());
    assert!(kept.len() < 75, "not many more: {}", kept.len());
}

#[test]
fn the_newest_are_kept_whatever_their_age() {
    let entries: Vec<ManifestEntry> =
        (1..=12).map(|revision| entry(INC, revision, 90 * DAY)).collect();
    let kept = verdicts(&entries, &RetentionPolicy::DEFAULT, &protected(&[]));
    let old = [RetentionDecision::Drop; 3];
    assert_eq!(kept[..3], old);
    assert_eq!(
        kept[3..],
        [RetentionDecision::Keep(KeepReason::Least); 9],
        "and the latest is the tenth"
    );
    let nothing = RetentionPolicy { all: 0, hourly_for: 0, daily_for: 0, least: 0, most: Some(0) };
    let judged = judge(&[latest()], &Default::default(), NOW, &nothing, &protected(&[]));
    assert_eq!(verdict(&judged, &latest()), RetentionDecision::Keep(KeepReason::Least));
}

#[test]
fn the_newest_is_the_one_with_the_highest_revision() {
    let entries = [entry(INC, 1, 0), entry(INC, 2, 90 * DAY)];
    let judged = judge(&entries, &Default::default(), NOW, &ONE, &protected(&[]));
    assert_eq!(verdict(&judged, &entries[1]), RetentionDecision::Keep(KeepReason::Least));
}

#[test]
fn a_manifest_that_is_listed_twice_counts_once() {
    let two = RetentionPolicy { least: 2, ..RetentionPolicy::DEFAULT };
    let second = entry(INC, 1, 90 * DAY);
    let judged = judge(
        &[latest(), latest(), second.clone(), latest()],
        &Default::default(),
        NOW,
        &two,
        &protected(&[]),
    );
    assert_eq!(judged.len(), 2);
    assert_eq!(verdict(&judged, &second), RetentionDecision::Keep(KeepReason::Least));
}

#[test]
fn the_newest_of_the_incarnation_before_are_kept() {
    let entries = [
        entry(INC - 1, 1, 90 * DAY),
        entry(INC - 1, 2, 90 * DAY),
        suspect(entry(INC - 1, 3, 90 * DAY)),
        entry(INC - 2, 9, 90 * DAY),
    ];
    let kept = [
        RetentionDecision::Drop,
        RetentionDecision::Keep(KeepReason::Incarnation),
        RetentionDecision::Drop,
        RetentionDecision::Drop,
    ];
    assert_eq!(verdicts(&entries, &ONE, &protected(&[])), kept);
}

#[test]
fn an_incarnation_without_snapshots_does_not_count_as_the_one_before() {
    let entries = [suspect(entry(INC - 1, 2, 90 * DAY)), entry(INC - 3, 1, 90 * DAY)];
    let kept = verdicts(&entries, &ONE, &protected(&[]));
    assert_eq!(kept, [RetentionDecision::Drop, RetentionDecision::Keep(KeepReason::Incarnation)]);
}

#[test]
fn suspect_snapshots_are_kept_for_a_month_beside_the_others() {
    let entries = [entry(INC, 1, 2 * DAY - 10), suspect(entry(INC, 2, 2 * DAY - 20))];
    let kept =
        [RetentionDecision::Keep(KeepReason::Daily), RetentionDecision::Keep(KeepReason::Suspect)];
    assert_eq!(verdicts(&entries, &ONE, &protected(&[])), kept);
    let later = suspect(entry(INC, 2_000_000, 30 * DAY));
    assert_eq!(
        alone(later, &ONE),
        RetentionDecision::Drop,
        "it is the newest by revision, and is suspect"
    );
}

#[test]
fn nothing_is_deleted_until_the_present_incarnation_has_a_good_snapshot() {
    let old =
        [entry(INC - 1, 1, 90 * DAY), entry(INC - 1, 2, 90 * DAY), entry(INC - 4, 1, 90 * DAY)];
    let mut entries = old.to_vec();
    entries.push(suspect(latest()));
    let judged = judge(&entries, &Default::default(), NOW, &ONE, &protected(&[]));
    assert!(judged.iter().all(|judged| judged.verdict != RetentionDecision::Drop));
    assert_eq!(verdict(&judged, &old[0]), RetentionDecision::Keep(KeepReason::NothingBetter));
    assert!(judge(&[], &Default::default(), NOW, &ONE, &protected(&[])).is_empty());
}

#[test]
fn a_snapshot_that_the_records_name_is_kept() {
    let old = entry(INC - 3, 1, 90 * DAY);
    for name in [&old.key, &old.needs[0]] {
        let kept = verdicts(std::slice::from_ref(&old), &ONE, &protected(&[name]));
        assert_eq!(kept, [RetentionDecision::Keep(KeepReason::Referred)]);
    }
}

#[test]
fn the_chain_that_is_being_extended_is_kept() {
    let (base, link, other) = (base(), link(11), entry(INC, 12, 90 * DAY));
    for name in [&base.key, &base.needs[0]] {
        let protected = Protected { chain: Some(name.clone()), ..protected(&[]) };
        let kept = verdicts(&[base.clone(), link.clone(), other.clone()], &ONE, &protected);
        let chain = RetentionDecision::Keep(KeepReason::Chain);
        assert_eq!(kept, [chain, chain, RetentionDecision::Drop]);
    }
    let bare = ManifestEntry { needs: Vec::new(), ..base };
    let protected = Protected { chain: Some(bare.key.clone()), ..protected(&[]) };
    assert_eq!(verdicts(&[bare], &ONE, &protected), [RetentionDecision::Keep(KeepReason::Chain)]);
}

#[test]
fn a_snapshot_of_unknown_age_is_kept() {
    let before = entry(INC - 1, 1, 0); // the newest of the incarnation before
    for taken in [None, Some(NOW + 1), Some(0), Some(90 * DAY)] {
        for entry in [entry(INC, 1, 0), entry(INC - 5, 1, 0), suspect(entry(INC, 1, 0))] {
            let entries = [before.clone(), ManifestEntry { taken, ..entry }];
            let kept = verdicts(&entries, &ONE, &protected(&[]))[1];
            assert_eq!(kept, RetentionDecision::Keep(KeepReason::Unknown), "{taken:?}");
        }
    }
}

#[test]
fn ages_stop_growing_if_nothing_is_saved() {
    let entries = [entry(INC, 1, 20 * DAY), entry(INC, 2, DAY), entry(INC - 1, 1, 10 * DAY)];
    let at_once = judge(&entries, &Default::default(), NOW, &ONE, &protected(&[]));
    let in_ten_years =
        judge(&entries, &Default::default(), NOW + 3650 * DAY, &ONE, &protected(&[]));
    assert_eq!(at_once, in_ten_years, "a jump of the clock looks the same");
}

#[test]
fn snapshots_of_a_later_incarnation_are_kept() {
    let later = ManifestEntry { taken: Some(NOW - 90 * DAY), ..entry(INC + 1, 1, 0) };
    assert_eq!(alone(later, &ONE), RetentionDecision::Keep(KeepReason::NotOurs));
}

#[test]
fn the_limit_deletes_only_hourly_and_daily_snapshots_the_oldest_first() {
    let daily: Vec<ManifestEntry> = (2..20).map(|age| entry(INC, 100 - age, age * DAY)).collect();
    let mut entries = daily.clone();
    entries.extend((0..4).map(|age| entry(INC, 200 - age, 60 + age)));
    entries.push(suspect(entry(INC, 1, 29 * DAY)));
    let policy = RetentionPolicy { most: Some(10), ..ONE };
    let kept = verdicts(&entries, &policy, &protected(&[]));
    assert_eq!(
        kept[..5],
        [RetentionDecision::Keep(KeepReason::Daily); 5],
        "with four young ones and the latest: ten"
    );
    assert_eq!(kept[5..18], [RetentionDecision::Drop; 13]);
    assert_eq!(kept[18..22], [RetentionDecision::Keep(KeepReason::Young); 4]);
    assert_eq!(
        kept[22],
        RetentionDecision::Keep(KeepReason::Suspect),
        "suspect snapshots neither count nor are deleted by the limit"
    );
    let tight = verdicts(&entries, &RetentionPolicy { most: Some(1), ..ONE }, &protected(&[]));
    assert_eq!(
        tight[18..22],
        [RetentionDecision::Keep(KeepReason::Young); 4],
        "more than the limit may remain"
    );
    let least =
        verdicts(&entries, &RetentionPolicy { most: Some(1), least: 8, ..ONE }, &protected(&[]));
    let kept = least.iter().filter(|verdict| **verdict != RetentionDecision::Drop).count();
    assert_eq!(kept, 8, "the suspect, and with the latest the eight that must be left");
    let before: Vec<ManifestEntry> = (2..20)
        .map(|age| ManifestEntry { inc: INC - 2, ..entry(INC, 100 - age, age * DAY) })
        .collect();
    let policy = RetentionPolicy { most: Some(1), least: 8, ..ONE };
    let mut all = before;
    all.push(entry(INC - 1, 1, 40 * DAY));
    let kept = verdicts(&all, &policy, &protected(&[]));
    let kept = kept.iter().filter(|verdict| **verdict != RetentionDecision::Drop).count();
    assert_eq!(kept, 7, "with the latest eight, though the last two incarnations have but two");
}

#[test]
fn each_reason_has_its_own_text() {
    let all = [
        KeepReason::NotOurs,
        KeepReason::Referred,
        KeepReason::Chain,
        KeepReason::Least,
        KeepReason::Incarnation,
        KeepReason::NothingBetter,
        KeepReason::Unknown,
        KeepReason::Young,
        KeepReason::Suspect,
        KeepReason::Hourly,
        KeepReason::Daily,
    ];
    let sentences: BTreeSet<&str> = all.iter().map(|why| why.reason()).collect();
    assert_eq!(sentences.len(), all.len());
}

#[test]
fn data_is_deleted_a_day_after_no_manifest_needs_it() {
    let entries = [latest(), entry(INC + 1, 1, 0)];
    let data = [
        object("inc/7/data/z.db"),
        object("inc/5/data/a.db"),
        object("inc/7/data/1000000.db"), // needed
        object("inc/7/data/named.db"),
        object("inc/7/data/base.db"),
        object("inc/8/data/later.db"),
        object("inc/7/plan/x.json"),
        object("elsewhere/data/x"),
        DataObject { key: "inc/7/data/new.db".into(), age: Some(GARBAGE_AFTER) },
        DataObject { key: "inc/7/data/unknown.db".into(), age: None },
        object("inc/7/data/z.db"),
    ];
    let ours = |keys: &[&str]| garbage(&data, &entries, &[], &[], &protected(keys));
    let all = ["inc/5/data/a.db", "inc/7/data/base.db", "inc/7/data/named.db", "inc/7/data/z.db"];
    assert_eq!(ours(&[]), all, "in the order of the keys, each once");
    assert_eq!(ours(&["inc/7/plan/x.json"]), all, "a plan needs no data beside what it names");
    assert_eq!(
        ours(&["inc/7/data/named.db"]),
        ["inc/5/data/a.db"],
        "it is named, and the data before it in its chain is unknown"
    );
    let chain = Protected { chain: Some("inc/7/data/base.db".into()), ..protected(&[]) };
    assert_eq!(garbage(&data, &entries, &[], &[], &chain), ["inc/5/data/a.db"]);
}

#[test]
fn a_pack_is_kept_as_long_as_a_later_one_needs_it() {
    let (mut last, middle) = (link(12), link(11));
    last.needs.extend(middle.needs.clone());
    let data: Vec<DataObject> = last.needs.iter().map(|key| object(key)).collect();
    let none: [String; 0] = [];
    assert_eq!(garbage(&data, &[last.clone()], &[], &[], &protected(&[])), none);
    assert_eq!(garbage(&data, &[latest(), base()], &[], &[], &protected(&[])).len(), 2);
}

#[test]
fn data_is_kept_if_a_manifest_could_not_be_read() {
    let data = [object("inc/5/data/a.db"), object("inc/7/data/a.db")];
    let unread = |key: &str| garbage(&data, &[latest()], &[key.into()], &[], &protected(&[]));
    assert_eq!(unread("inc/7/snap/1-a.json"), ["inc/5/data/a.db"]);
    assert_eq!(unread("inc/5/snap/1-a.json"), ["inc/7/data/a.db"]);
    assert!(unread("who/knows").is_empty(), "it may be of any incarnation");
}

#[test]
fn data_is_kept_if_the_list_of_manifests_may_be_incomplete() {
    let data = [object("inc/5/data/a.db"), object("inc/6/data/a.db"), object("inc/7/data/a.db")];
    let none: [String; 0] = [];
    assert_eq!(garbage(&data, &[], &[], &[], &protected(&[])), none, "no manifest is listed");
    assert_eq!(garbage(&data, &[suspect(latest())], &[], &[], &protected(&[])), none);
    let seen = garbage(&data, &[latest()], &[], &[], &protected(&[]));
    assert_eq!(seen, ["inc/5/data/a.db", "inc/7/data/a.db"], "no manifest of the one before");
    let judged = |verdict| ManifestDecision { key: entry(5, 1, 0).key, verdict };
    let kept = [judged(RetentionDecision::Keep(KeepReason::Daily))];
    let seen = garbage(&data, &[latest()], &[], &kept, &protected(&[]));
    assert_eq!(seen, ["inc/7/data/a.db"], "one that was kept is gone");
    let dropped = [judged(RetentionDecision::Drop)];
    let seen = garbage(&data, &[latest()], &[], &dropped, &protected(&[]));
    assert_eq!(seen, ["inc/5/data/a.db", "inc/7/data/a.db"]);
    let seen = garbage(&data, &[latest()], &[], &[], &protected(&[&entry(5, 1, 0).key]));
    assert_eq!(seen, ["inc/7/data/a.db"], "one that the records name is not listed");
}

#[test]
fn nothing_is_deleted_during_a_restore_or_before_a_requested_one() {
    let seated = ClusterRecord::new("u".to_owned(), Vec::new());
    let idle = ClusterRecord { phase: Phase::Idle, ..seated };
    assert!(may_begin(&idle));
    for phase in Phase::ALL.iter().filter(|phase| **phase != Phase::Idle) {
        assert!(!may_begin(&ClusterRecord { phase: *phase, ..idle.clone() }), "{}", phase.name());
    }
    let text = String::new;
    let request = RestoreRequest {
        rollback: true,
        source: None,
        scope: Vec::new(),
        by: text(),
        because: text(),
        attempt: None,
    };
    assert!(!may_begin(&ClusterRecord { request: Some(request), ..idle }));
}

/// The revisions that are kept of 40 daily snapshots. Both functions turn the true time into the one that is seen.
fn kept_by(stored: fn(u64) -> u64, stated: fn(u64) -> u64, policy: &RetentionPolicy) -> Vec<u64> {
    let time = |revision: u64| NOW - (40 - revision) * DAY;
    let entries = Vec::from_iter((1..=40).map(|it| entry(INC, it, NOW - stored(time(it)))));
    let stated = entries.iter().map(|it| (it.key.clone(), stated(time(it.revision)))).collect();
    let judged = judge(&entries, &stated, NOW, policy, &protected(&[]));
    let kept = entries.iter().filter(|it| verdict(&judged, it) != RetentionDecision::Drop);
    kept.map(|it| it.revision).collect()
}

#[test]
fn a_copied_bucket_keeps_what_the_original_would() {
    let copied = |time: u64| time.max(NOW - 2 * DAY);
    assert_eq!(kept_by(copied, |time| time, &ONE), Vec::from_iter(11..=40));
    let limited = RetentionPolicy { most: Some(5), ..ONE };
    assert_eq!(kept_by(copied, |time| time, &limited), Vec::from_iter(36..=40));
}

#[test]
fn a_wrong_clock_of_the_saver_neither_deletes_snapshots_nor_keeps_all() {
    let clocks: [fn(u64) -> u64; 4] = [
        |_| 0,
        |time| time + 400 * DAY,
        |time| time - 400 * DAY,
        |time| if time == NOW { time } else { time - 400 * DAY },
    ];
    for clock in clocks {
        assert_eq!(kept_by(|time| time, clock, &ONE), Vec::from_iter(11..=40));
    }
}
