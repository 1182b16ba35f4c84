//! Tests the reader of etcd's log with logs that are very rare, and with damaged ones.
//!
//! `wal.rs` compares the rare ones with what etcd reads. Damaged records have valid checksums, so that they
//! reach the code behind the check. They are made from a fixed seed, so that a failure can be repeated.

use crate::common;
use agent_host::wal::{WalError, log::summary};
use common::logs::{
    ENTRY, Record, SNAPSHOT, STATE, beginning, change, file, founded, number_of, put, put_snap,
    records, snapshot, state, write,
};
use fastrand::Rng;
use protocol::{
    cluster::{Instance, MemberId},
    observation::LogSummary,
    registry::{Evidence, Fence, SeatRecord},
    wire,
};
use std::{
    fs,
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

fn read(records: &[Record]) -> Result<LogSummary, WalError> {
    let member = tempfile::tempdir().expect("a member directory");
    put(member.path(), records);
    summary(member.path())
}

fn ids(ids: &[u64]) -> Vec<MemberId> {
    ids.iter().copied().map(MemberId).collect()
}

fn is_damaged(records: &[Record]) -> bool {
    matches!(read(records), Err(WalError::Damaged(_)))
}

/// A follower that was disconnected and was killed after it got the leader's snapshot, before it wrote the
/// next commit index.
fn killed_after_a_snapshot() -> Vec<Record> {
    let mut log = founded(3);
    log.extend([write(2, 4), write(2, 5), state(2, 5), snapshot(2, 20, &[1, 2, 4])]);
    log
}

#[test]
fn an_uncommitted_snapshot_does_not_replace_the_log() {
    let log = read(&killed_after_a_snapshot()).expect("a log that etcd starts from");
    assert_eq!((log.commit, log.last_index, log.last_term), (5, 5, 2));
    assert_eq!(log.configs, [ids(&[1, 2, 3])]);

    let mut changed = founded(3);
    changed.extend([
        change(2, 4, 1, 3),
        change(2, 5, 0, 4),
        state(2, 5),
        snapshot(2, 20, &[1, 2, 4]),
    ]);
    let log = read(&changed).expect("a log that etcd starts from");
    assert_eq!((log.last_index, log.in_force), (5, ids(&[1, 2, 4])));
    assert_eq!(log.configs, [ids(&[1, 2]), ids(&[1, 2, 4])]);

    // etcd continues from there, and the leader sends its next snapshot
    let mut later = killed_after_a_snapshot();
    later.extend([
        write(2, 6),
        state(2, 6),
        snapshot(3, 30, &[1, 2, 4]),
        state(3, 30),
        write(3, 31),
    ]);
    let log = read(&later).expect("a log that etcd starts from");
    assert_eq!((log.commit, log.last_index, log.last_term), (30, 31, 3));
    assert_eq!((log.in_force, log.settled), (ids(&[1, 2, 4]), false));
    assert_eq!(log.terms.0, [(30, 3)]);
}

#[test]
fn a_real_log_that_ends_with_an_uncommitted_snapshot() {
    let real = include_bytes!("common/killed_after_a_snapshot.wal");
    let log = read(&records(real)).expect("a log that etcd starts from");
    assert_eq!((log.commit, log.last_index, log.last_term), (10, 10, 2));
    assert_eq!(log.in_force.len(), 1);
    assert_eq!(file(&records(real)), real, "the test writes files as etcd does");
}

#[test]
fn the_voters_of_a_snapshot_without_its_file_are_in_its_record() {
    let received = |named: Record| [beginning(1), vec![named, state(2, 5)]].concat();
    let log = read(&received(snapshot(2, 5, &[1, 2, 3]))).expect("the record has the voters");
    assert_eq!((log.commit, log.last_index, log.last_term), (5, 5, 2));
    assert_eq!((log.in_force, log.configs), (ids(&[1, 2, 3]), vec![ids(&[1, 2, 3])]));

    let nameless = received(snapshot(2, 5, &[])); // as etcd 3.4 writes it
    assert!(is_damaged(&nameless));
    let member = tempfile::tempdir().expect("a member directory");
    put(member.path(), &nameless);
    put_snap(member.path(), 2, 5, &[1, 2, 3]);
    let log = summary(member.path()).expect("the file has the voters");
    assert_eq!(log.in_force, ids(&[1, 2, 3]));
}

#[test]
fn a_commit_without_voters_is_damage() {
    assert!(is_damaged(&[beginning(1), vec![write(2, 1), state(2, 1)]].concat()));
    let all_left = [founded(1), vec![change(2, 2, 1, 1), state(2, 2)]].concat();
    assert!(is_damaged(&all_left));
    let new = read(&beginning(1)).expect("a new member without entries");
    assert!(new.configs.is_empty() && new.commit == 0);
}

#[test]
fn numbers_above_the_range_of_records_are_damage() {
    for wrong in [1 << 63, u64::MAX] {
        for record in [write(wrong, 4), state(wrong, 3), state(1, wrong), snapshot(wrong, 3, &[1])]
        {
            assert!(is_damaged(&[founded(3), vec![record.clone()]].concat()), "{record:?}");
        }
    }
}

#[test]
fn more_changes_or_voters_than_a_cluster_has_are_damage() {
    let Some(before) = peak_in_own_process() else { return };
    let begun = Instant::now();
    let changes = |term, count| -> Vec<Record> {
        (1..=count).map(|index| change(term, index, 0, index)).collect()
    };
    for (term, count) in [(2, 3_300), (1, 3_300), (2, 50_000)] {
        assert!(is_damaged(&[beginning(1), changes(term, count)].concat()), "{term} {count}");
    }
    let voters: Vec<u64> = (1..=50_000).collect();
    assert!(is_damaged(&[founded(1), vec![snapshot(1, 1, &voters), state(1, 1)]].concat()));
    assert_bounded(before, begun);
}

/// Reads 60,000 logs, most of them damaged. None may do harm, and each that is read must have voters if it
/// has commits.
#[test]
fn damaged_logs_are_read_or_refused() {
    let Some(before) = peak_in_own_process() else { return };
    let begun = Instant::now();
    let in_memory = Path::new("/dev/shm"); // a disk would take a minute
    let member =
        if in_memory.is_dir() { tempfile::tempdir_in(in_memory) } else { tempfile::tempdir() };
    let member = member.expect("a member directory");
    put_snap(member.path(), 2, 5, &[1, 2, 3]);
    let mut seeds = vec![
        killed_after_a_snapshot(),
        records(include_bytes!("common/killed_after_a_snapshot.wal")),
        [beginning(1), vec![snapshot(2, 5, &[]), state(2, 5), write(2, 6), change(3, 7, 1, 2)]]
            .concat(),
        [founded(3), vec![change(2, 4, 1, 3), state(2, 4), snapshot(2, 4, &[1, 2]), write(2, 5)]]
            .concat(),
    ];
    let mut random = Rng::with_seed(7);
    let (mut read, mut different) = (0, 0);
    for round in 0..60_000 {
        let mut log = seeds[random.usize(..seeds.len())].clone();
        for _ in 0..=random.usize(..4) {
            damage(&mut log, &seeds, &mut random);
        }
        put(member.path(), &log);
        if let Ok(found) = summary(member.path()) {
            assert_valid(&found, &format!("round {round}: {log:?}"));
            different += usize::from(!is_read_by_etcd(&found, &log));
            read += 1;
            if round % 50 == 0 && log.len() < 40 && seeds.len() < 200 {
                seeds.push(log); // variants of a log that is accepted test more than variants of a refused one
            }
        }
    }
    assert!(read > 6_000, "too few are accepted: {read}");
    // the rest has records in an order in which etcd never writes them
    assert!(different * 500 < read, "{different} of {read} are read differently than by etcd");
    assert_bounded(before, begun);
}

/// Checks what must hold of every log that is accepted.
fn assert_valid(log: &LogSummary, which: &str) {
    assert!(!log.is_misread(), "there are commits but no voters: {log:?}, {which}");
    assert!(log.commit <= log.last_index, "{log:?}, {which}");
    assert_eq!(log.config_indexes.len(), log.configs.len(), "{which}");
    if log.term_at(log.last_index).is_some() {
        assert_eq!(log.term_at(log.last_index), Some(log.last_term), "{which}");
    }
    let instance = Instance("i".into());
    let kind = Evidence::Consent;
    let fence = Fence {
        inc: 1,
        attempt: 1,
        kind,
        instance,
        log: Some(log.clone()),
        earlier_log: None,
        database: None,
    };
    let record = SeatRecord { fence: Some(fence), ..SeatRecord::default() };
    let row = wire::encode_slot(&record);
    let size = serde_json::to_vec(&row).expect("a row is JSON").len();
    assert!(size < 200_000, "DynamoDB accepts at most 400 KB: {size}, {which}");
    assert_eq!(wire::parse_slot(&row), Ok(record), "the record can't be read: {which}");
}

/// Where a log ends for an etcd that starts from the snapshot `base`: commit index, last index, last term
/// ([SRC] wal.ReadAll, raft.loadState). `None` if etcd refuses it.
fn end_read_by_etcd(log: &[Record], commit: u64, base: (u64, u64)) -> Option<(u64, u64, u64)> {
    let mut terms = Vec::new();
    for entry in log.iter().filter(|record| record.0 == ENTRY) {
        let number = |field| number_of(&entry.1, field).unwrap_or(0);
        if let Some(after) = number(3).checked_sub(base.0 + 1) {
            let after = usize::try_from(after).ok().filter(|after| *after <= terms.len())?;
            terms.truncate(after);
            terms.push(number(2));
        }
    }
    let last = base.0 + terms.len() as u64;
    let is_whole = (base.0..=last).contains(&commit);
    is_whole.then(|| (commit, last, terms.last().copied().unwrap_or(base.1)))
}

/// Whether some version of etcd reads the log in the same way. etcd 3.7 begins at the newest committed
/// snapshot, older versions at the newest one whose file exists.
fn is_read_by_etcd(found: &LogSummary, log: &[Record]) -> bool {
    let of = |kind| log.iter().filter(move |record| record.0 == kind);
    let number = |record: &Record, field| number_of(&record.1, field).unwrap_or(0);
    let commit = of(STATE).next_back().map_or(0, |state| number(state, 3));
    let named = of(SNAPSHOT).map(|named| (number(named, 1), number(named, 2)));
    let valid: Vec<(u64, u64)> = named.filter(|named| named.0 <= commit).collect();
    let with_file = valid.iter().find(|named| **named == (5, 2)).copied().unwrap_or_default();
    let starts = [valid.last().copied().unwrap_or_default(), with_file];
    let ends = starts.map(|base| end_read_by_etcd(log, commit, base));
    ends.contains(&Some((found.commit, found.last_index, found.last_term)))
}

/// Damages one record, or moves, copies or deletes some.
fn damage(log: &mut Vec<Record>, others: &[Vec<Record>], random: &mut Rng) {
    if log.is_empty() {
        return;
    }
    let (at, to) = (random.usize(..log.len()), random.usize(..log.len()));
    match random.usize(..8) {
        0 => _ = log.remove(at),
        1 => log.swap(at, to),
        2 => log.insert(to, log[at].clone()),
        3 => log.truncate(at + 1),
        4 => {
            let other = &others[random.usize(..others.len())];
            log.insert(to, other[random.usize(..other.len())].clone());
        }
        5 => log[at].0 = [1, ENTRY, 3, 5][random.usize(..4)],
        _ => damage_bytes(&mut log[at].1, random),
    }
}

fn damage_bytes(data: &mut Vec<u8>, random: &mut Rng) {
    if data.is_empty() {
        return data.push(8);
    }
    let at = random.usize(..data.len());
    match random.usize(..5) {
        0 => data[at] ^= 1 << random.usize(..8),
        1 => data[at] = [0, 1, 2, 0x7f, 0x80, 0xff][random.usize(..6)],
        2 => data.truncate(at),
        3 => _ = data.splice(at..at, vec![0xff; random.usize(..10)]),
        _ => data[at] = data[at].wrapping_add(1),
    }
}

/// The most memory that this process has had, in KiB.
fn peak_memory() -> u64 {
    let status = fs::read_to_string(Path::new("/proc/self/status")).expect("the process's status");
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).expect("its peak");
    line.trim().trim_end_matches(" kB").parse().expect("a number")
}

/// The peak so far, if this process runs no other test. Otherwise runs the calling test in such a process.
fn peak_in_own_process() -> Option<u64> {
    const MEASURED: &str = "REQUORUM_TEST_MEASURED";
    if std::env::var_os(MEASURED).is_some() {
        return Some(peak_memory());
    }
    let child = Command::new(std::env::current_exe().expect("this test"))
        .args(["--exact", std::thread::current().name().expect("the test's name")])
        .env(MEASURED, "1")
        .output()
        .expect("a child");
    let said = String::from_utf8_lossy(&child.stdout);
    assert!(child.status.success() && said.contains(" 1 passed"), "{said}");
    None
}

/// The tests themselves need a few MiB. Without limits the reader took 107 MB and several seconds for these
/// inputs.
fn assert_bounded(before: u64, begun: Instant) {
    let grown = peak_memory() - before;
    assert!(grown < 64 << 10, "{grown} KiB more than before");
    assert!(begun.elapsed() < Duration::from_secs(120), "{:?}", begun.elapsed());
}
