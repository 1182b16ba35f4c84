//! Tests the reader of etcd's log with logs that real etcd wrote.
//!
//! etcd itself gives the expected values: started on a copy of the same log, it prints the commit index, last
//! index and last term that it read.

use crate::common;
use agent_host::wal::{
    log::{head, last_index, summary},
    rewrite::commit_all,
    thin_copy,
};
use agent_ports::machine::Machine as _;
use common::{
    Cluster, Member,
    dirs::Dirs,
    etcdctl, etcdctl_ok, initial_cluster,
    logs::{self, used, wal_files},
    number, read_by_etcd, retry_etcdctl, wait_for,
};
use fastrand::Rng;
use protocol::{cluster::MemberId, observation::LogSummary};
use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

/// Reads a log and checks that etcd reads the same from it.
fn checked_summary(member_dir: &Path) -> LogSummary {
    let ours = summary(member_dir).expect("a log that etcd reads");
    let read = (ours.commit, ours.last_index, ours.last_term);
    assert_eq!(
        read,
        read_by_etcd(member_dir),
        "(commit, last index, last term), as read here and by etcd"
    );
    // the agent compares the two: a log that ends earlier than its fence says was replaced
    let last = last_index(member_dir).expect("the same log");
    assert!(last.is_none_or(|last| last == ours.last_index), "{last:?}: {ours:?}");
    ours
}

fn ids(cluster: &Cluster, of: &[usize]) -> Vec<MemberId> {
    let mut ids: Vec<MemberId> = of.iter().map(|at| MemberId(cluster.members[*at].id())).collect();
    ids.sort_unstable();
    ids
}

fn only_wal(member_dir: &Path) -> PathBuf {
    let mut found = wal_files(member_dir);
    assert_eq!(found.len(), 1);
    found.remove(0)
}

/// A copy of a member's data, in a temporary directory.
fn copied(member_dir: &Path) -> (tempfile::TempDir, PathBuf) {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let copy = scratch.path().join("member");
    common::copy(member_dir, &copy);
    (scratch, copy)
}

#[test]
fn a_quiet_cluster_of_three() {
    let mut cluster = Cluster::start(3, &[]);
    cluster.members[0].put("a", "b");
    let index = cluster.settle();
    let all = ids(&cluster, &[0, 1, 2]);
    let statuses: Vec<_> =
        cluster.members.iter().map(|member| member.status().expect("a status")).collect();
    cluster.kill_all();
    for (member, status) in cluster.members.iter().zip(statuses) {
        let log = checked_summary(&member.member_dir());
        assert_eq!(log.last_index, index);
        assert_eq!(log.last_term, number(&status, &["raftTerm"]));
        assert_eq!(log.configs, std::slice::from_ref(&all));
        let head = head(&member.member_dir()).expect("a head");
        assert_eq!(head.member_id.0, number(&status, &["header", "member_id"]));
        assert_eq!(head.cluster_id.0, number(&status, &["header", "cluster_id"]));
    }
}

/// Kills all members while four clients write through the member `last`, which is killed last.
fn kill_under_load(cluster: &mut Cluster, last: usize, prefix: &str) {
    let stop = AtomicBool::new(false);
    let endpoint = cluster.members[last].client.clone();
    let begun = cluster.members[last].status().map_or(0, |status| number(&status, &["raftIndex"]));
    std::thread::scope(|scope| {
        for writer in 0..4 {
            let (stop, endpoint) = (&stop, &endpoint);
            scope.spawn(move || {
                let value = "v".repeat(900);
                let mut round = 0;
                while !stop.load(Ordering::Relaxed) {
                    round += 1;
                    etcdctl(endpoint, &["put", &format!("{prefix}/{writer}/{round}"), &value]);
                }
            });
        }
        wait_for("some load", || {
            let status = cluster.members[last].status()?;
            (number(&status, &["raftIndex"]) > begun + 60).then_some(())
        });
        let others = (0..cluster.members.len()).filter(|at| *at != last);
        others.for_each(|at| cluster.members[at].kill());
        cluster.members[last].kill();
        stop.store(true, Ordering::Relaxed);
    });
}

#[test]
fn logs_of_killed_members_truncated_and_damaged() {
    let mut cluster = Cluster::start(3, &[]);
    let all = ids(&cluster, &[0, 1, 2]);
    kill_under_load(&mut cluster, 0, "load");
    for member in &cluster.members {
        assert_eq!(checked_summary(&member.member_dir()).configs, std::slice::from_ref(&all));
    }
    let victim = cluster.members[0].member_dir();
    truncate_anywhere(&victim);
    flip_bits_anywhere(&victim);
}

/// Truncates a log at random places. What is left must be read as etcd reads it, or refused.
fn truncate_anywhere(victim: &Path) {
    let whole = summary(victim).expect("the whole log");
    let (_scratch, copy) = copied(victim);
    let wal = only_wal(&copy);
    let bytes = fs::read(&wal).expect("the log's bytes");
    let used = used(&bytes);
    let mut random = Rng::with_seed(1);
    let mut read = 0;
    for round in 0..300 {
        let cut = 1 + random.usize(..used - 1);
        fs::write(&wal, &bytes[..cut]).expect("a cut log");
        if let Ok(log) = summary(&copy) {
            read += 1;
            assert!(log.last_index <= whole.last_index, "cut at {cut}");
            if round % 60 == 0 {
                checked_summary(&copy);
            }
        }
        // the same cut as a power loss leaves it: the preallocated rest of the file is zero
        let mut zeroed = bytes[..cut].to_vec();
        zeroed.resize(used + 4096, 0);
        fs::write(&wal, &zeroed).expect("a zeroed log");
        if let Ok(log) = summary(&copy) {
            assert!(log.last_index <= whole.last_index, "zeros from {cut}");
        }
    }
    assert!(read > 200, "most truncated logs are read to their end: {read}");
    // every cut through the end of the last frame, including its padding to a multiple of 8 bytes
    let end = used.next_multiple_of(8);
    for cut in end - 12..=end {
        fs::write(&wal, &bytes[..cut]).expect("a cut log");
        checked_summary(&copy);
    }
}

/// Flips single bits of a log. Each must be detected as damage, or change nothing that is read.
fn flip_bits_anywhere(victim: &Path) {
    let whole = summary(victim).expect("the whole log");
    let (_scratch, copy) = copied(victim);
    let wal = only_wal(&copy);
    let mut bytes = fs::read(&wal).expect("the log's bytes");
    let used = used(&bytes);
    bytes.truncate(used + 4096);
    let mut random = Rng::with_seed(2);
    let mut places: Vec<(usize, usize)> =
        (0..800).map(|_| (random.usize(..used), random.usize(..8))).collect();
    // if a frame's length grows, all that follows looks like one torn record. Only the header shows the
    // damage, and it is most easily missed if the header crosses the border of two sectors
    let lengths = frames(&bytes[..used]);
    let across = lengths.iter().filter(|at| (**at + 8) % 512 >= 496);
    for at in across.chain(lengths.iter().rev().take(5)) {
        places.extend((0..24).map(|bit| (at + bit / 8, bit % 8)));
    }
    let mut damaged = 0;
    for (at, bit) in &places {
        bytes[*at] ^= 1 << bit;
        fs::write(&wal, &bytes).expect("a damaged log");
        match summary(&copy) {
            Ok(log) => assert_eq!(log, whole, "bit {bit} of byte {at} changed the result"),
            Err(_) => damaged += 1,
        }
        bytes[*at] ^= 1 << bit;
    }
    assert!(damaged > 600, "most flipped bits are detected: {damaged}");
}

/// Where the frames begin. Each begins with 8 bytes, whose lower 56 bits are its length, and is padded to a
/// multiple of 8.
fn frames(wal: &[u8]) -> Vec<usize> {
    let mut found = Vec::new();
    let mut at = 0;
    while let Some(field) = wal.get(at..at + 8) {
        found.push(at);
        let length =
            field[..7].iter().rev().fold(0, |length, byte| length << 8 | usize::from(*byte));
        at += 8 + length.next_multiple_of(8);
    }
    found
}

#[test]
fn a_learner_is_added_promoted_and_another_removed() {
    let mut cluster = Cluster::start(3, &[]);
    let three = ids(&cluster, &[0, 1, 2]);
    let learner = cluster.add_learner();
    let id = format!("{:x}", cluster.members[learner].id());
    let live = wait_for("the learner in the log", || {
        let log = summary(&cluster.members[1].member_dir()).ok()?;
        (log.commit >= 4).then_some(log)
    });
    assert_eq!(live.configs, std::slice::from_ref(&three), "a learner is no voter");

    let endpoint = cluster.members[1].client.clone();
    retry_etcdctl(&endpoint, &["member", "promote", &id]);
    let four = ids(&cluster, &[0, 1, 2, 3]);
    cluster.settle();
    let log = summary(&cluster.members[1].member_dir()).expect("a quiet log");
    assert_eq!(log.configs, sorted([three, four.clone()]));

    let gone = format!("{:x}", cluster.members[0].id());
    let rest = ids(&cluster, &[1, 2, 3]);
    retry_etcdctl(&endpoint, &["member", "remove", &gone]);
    cluster.members.remove(0);
    cluster.members[0].put("a", "b");
    cluster.settle();
    cluster.kill_all();
    for member in &cluster.members {
        assert_eq!(
            checked_summary(&member.member_dir()).configs,
            sorted([four.clone(), rest.clone()])
        );
    }
}

fn sorted<const N: usize>(mut configs: [Vec<MemberId>; N]) -> Vec<Vec<MemberId>> {
    configs.sort_unstable();
    configs.to_vec()
}

#[test]
fn a_restored_member() {
    let cluster = Cluster::start(1, &[]);
    cluster.members[0].put("a", "b");
    let file = cluster.root.path().join("snapshot.db");
    cluster.members[0].save(&file);
    let mut seats = ["s0", "s1", "s2"].map(|name| Member::new(cluster.root.path(), name));
    let ids = seats.iter().map(|seat| protocol::cluster::member_id(&seat.peer, "fresh"));
    let mut expected: Vec<MemberId> = ids.collect();
    let own = expected[0];
    expected.sort_unstable();
    seats[0].initial_cluster = initial_cluster(&seats);
    let restored = &seats[0];
    let raised = ["--bump-revision", "1000000000", "--mark-compacted"];
    restored.restore(&file, &[&["--initial-cluster-token", "fresh"], &raised[..]].concat());
    let log = checked_summary(&restored.member_dir());
    assert_eq!((log.commit, log.last_index, log.last_term), (3, 3, 1));
    assert_eq!(log.configs, [expected.clone()]);
    let head = head(&restored.member_dir()).expect("a head");
    assert_eq!(head.member_id, own);
    assert_eq!(head.cluster_id, protocol::cluster::cluster_id(expected));
}

#[test]
fn logs_with_snapshots_and_several_files() {
    let flags = ["--snapshot-count", "50", "--experimental-snapshot-catchup-entries", "5"];
    let mut cluster = Cluster::start(3, &flags);
    let all = ids(&cluster, &[0, 1, 2]);
    cluster.members[2].kill();
    let value = "v".repeat(1 << 20);
    for round in 0..140 {
        cluster.members[0].put(&format!("key{}", round % 7), &value);
    }
    cluster.members[2].start();
    cluster.members[2].ready();
    cluster.settle();
    cluster.kill_all();
    for member in &cluster.members {
        assert_eq!(checked_summary(&member.member_dir()).configs, std::slice::from_ref(&all));
    }
    let old = cluster.members[0].member_dir();
    assert!(wal_files(&old).len() >= 2, "several files");
    let whole = summary(&old).expect("the whole log");
    committed_in_several_files(&old, &whole);
    without_first_file(&old, &whole);
    damaged_in_the_middle(&old);
    cluster.members.iter().for_each(|member| copied_thinly(&member.member_dir()));
    written_to_while_it_is_copied(&old);
}

/// Replaces the log in a copy of a member by a thin copy of it.
fn thinned(member_dir: &Path, applied: u64) -> std::io::Result<(tempfile::TempDir, PathBuf)> {
    let scratch = tempfile::tempdir()?;
    let copy = scratch.path().join("member");
    fs::create_dir_all(copy.join("wal"))?;
    common::copy(&member_dir.join("snap"), &copy.join("snap"));
    thin_copy::copy(&member_dir.join("wal"), &copy.join("wal"), applied).map(|()| (scratch, copy))
}

/// A thin copy is the same log to etcd, and has exactly the writes after the applied entry.
fn copied_thinly(member_dir: &Path) {
    let whole = summary(member_dir).expect("the whole log");
    let applied = whole.last_index.saturating_sub(5);
    let (_scratch, copy) = thinned(member_dir, applied).expect("a copy");
    assert_eq!(checked_summary(&copy), whole);
    assert_eq!(wal_files(&copy).len(), wal_files(member_dir).len());
    assert!(writes_from(0, &copy) == writes_from(applied + 1, member_dir));
}

fn written_to_while_it_is_copied(member_dir: &Path) {
    let last = wal_files(member_dir).pop().expect("a log file");
    let file = fs::File::options().write(true).open(last).expect("the last file");
    let ended = AtomicBool::new(false);
    let refused = std::thread::scope(|scope| {
        scope.spawn(|| {
            while !ended.load(Ordering::Relaxed) {
                file.set_modified(std::time::SystemTime::now()).expect("its time is set");
            }
        });
        let refused = thinned(member_dir, 0);
        ended.store(true, Ordering::Relaxed);
        refused
    });
    assert!(refused.is_err_and(|why| why.to_string().contains("changed")));
}

/// Deletes the oldest log file, as etcd does after a while. The result stays the same, except that it no
/// longer shows what happened before the first configuration.
fn without_first_file(member_dir: &Path, whole: &LogSummary) {
    let (_scratch, copy) = copied(member_dir);
    fs::remove_file(&wal_files(&copy)[0]).expect("the oldest file");
    copied_thinly(&copy);
    let purged = checked_summary(&copy);
    assert!(whole.settled && !purged.settled);
    assert_eq!(purged.term_at(whole.last_index), whole.term_at(whole.last_index));
    let LogSummary { config_indexes, settled, terms, .. } = whole.clone();
    assert_eq!(&LogSummary { config_indexes, settled, terms, ..purged.clone() }, whole);
    for snap in fs::read_dir(copy.join("snap")).expect("snapshots") {
        let path = snap.expect("an entry").path();
        if path.extension().is_some_and(|ext| ext == "snap") {
            fs::write(path, b"damaged").expect("a damaged snapshot");
        }
    }
    assert_eq!(
        summary(&copy),
        Ok(purged),
        "the voters are read from the log and not from a snapshot"
    );
}

/// A torn record is accepted as the end of the log only in the last file.
fn damaged_in_the_middle(member_dir: &Path) {
    let (_scratch, copy) = copied(member_dir);
    let first = wal_files(&copy).remove(0);
    let size = fs::metadata(&first).expect("the first file").len();
    let file = fs::File::options().write(true).open(&first).expect("the first file");
    file.set_len(size / 2).expect("a cut file");
    assert!(summary(&copy).is_err());
    assert!(thinned(&copy, u64::MAX).is_err(), "new checksums must not hide the damage");
    fs::remove_file(&wal_files(&copy)[0]).expect("the first file");
    fs::remove_dir_all(copy.join("snap")).expect("the snapshots");
    let missing = fs::read_dir(copy.join("wal")).expect("the log").count();
    assert!(missing > 0);
    fs::remove_dir_all(copy.join("wal")).expect("the log");
    fs::create_dir(copy.join("wal")).expect("an empty log directory");
    assert!(summary(&copy).is_err());
    assert!(head(&copy).is_err());
}

/// Rewrites a log from its first file on, because an entry there changes.
fn committed_in_several_files(member_dir: &Path, whole: &LogSummary) {
    let (_scratch, copy) = copied(member_dir);
    let me = head(&copy).expect("a head").member_id.0;
    let (term, next) = (whole.last_term, whole.last_index + 1);
    let leaves = logs::change(term, next, 1, me);
    logs::append(wal_files(&copy).last().expect("a log file"), leaves);
    assert!(
        checked_summary(&copy).configs.len() > whole.configs.len(),
        "without the member is one more configuration"
    );
    commit_all(&copy.join("wal")).expect("a log that is read");
    let log = checked_summary(&copy);
    assert_eq!((log.commit, log.last_index, log.last_term), (next, next, term));
    assert_eq!((log.in_force, log.configs), (whole.in_force.clone(), whole.configs.clone()));
}

#[test]
fn rare_logs_are_read_as_etcd_reads_them() {
    use common::logs::{change, founded, snapshot, state, write};
    let received = [write(2, 5), state(2, 5), snapshot(2, 20, &[1, 2, 4])];
    let changed =
        [change(2, 4, 1, 3), change(2, 5, 0, 4), state(2, 5), snapshot(2, 20, &[1, 2, 4])];
    let overwritten =
        [write(2, 4), write(2, 5), state(2, 4), write(3, 5), write(4, 6), write(5, 5)];
    let cases = [[&[write(2, 4)][..], &received].concat(), changed.to_vec(), overwritten.to_vec()];
    for records in cases {
        let member = tempfile::tempdir().expect("a member directory");
        logs::put(member.path(), &[founded(3), records].concat());
        checked_summary(member.path());
    }
}

#[tokio::test]
async fn a_forced_removal_shows_the_entries_that_it_has_overwritten() {
    use common::logs::{change, founded, write};
    for (forced_at, overwritten) in [(5, 6), (6, 6), (7, 0)] {
        let dirs = Dirs::new();
        let later = vec![write(2, 4), write(2, 5), write(2, 6), change(2, forced_at, 1, 3)];
        logs::put(&dirs.data().join("member"), &[founded(3), later].concat());
        let found = dirs.disk().provenance(None).await.expect("the log is read");
        assert_eq!(found.forced_out, [(forced_at, MemberId(3))]);
        assert_eq!(found.overwritten, overwritten);
    }
}

#[tokio::test]
async fn a_volume_shows_whether_an_agent_has_started_its_member() {
    let dirs = Dirs::new();
    logs::put(&dirs.data().join("member"), &logs::founded(3));
    let read = async || dirs.disk().provenance(None).await.expect("the log is read");
    let own = read().await.member_id;
    assert!(!read().await.was_started);
    for id in [own, MemberId(own.0 + 1)] {
        let ran = common::dirs::member_host(2, id, "uuid:x");
        dirs.disk().remember_ran(&ran).await.expect("recorded");
        assert_eq!(read().await.was_started, id == own);
    }
}

/// The writes in a log from `index` on, as keys and values.
fn writes_from(index: u64, member_dir: &Path) -> Vec<(String, String)> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let files = wal_files(member_dir).into_iter().map(|file| fs::read(file).expect("a log file"));
    let records = files.flat_map(|file| logs::records(&file));
    let entries = records.filter(|record| record.0 == logs::ENTRY);
    let mut found = BTreeMap::new();
    for entry in entries {
        let at = logs::number_of(&entry.1, 3).expect("an index");
        let put = logs::field_of(&entry.1, 4).and_then(|data| logs::field_of(data, 4));
        let field = |number| put.and_then(|put| logs::field_of(put, number)).map(text);
        found.split_off(&at); // an entry replaces all later ones
        found.insert(at, field(1).zip(field(2)));
    }
    found.split_off(&index).into_values().flatten().collect()
}

/// Starts etcd on a copy of a member's data, as a cluster of its own.
fn forced(root: &Path, member_dir: &Path) -> Member {
    let mut member = Member::on_copy(root, "forced", member_dir);
    member.flags = vec!["--force-new-cluster".to_owned()];
    member.start();
    member.ready();
    member
}

#[test]
fn a_killed_members_last_entries_can_be_kept() {
    let mut cluster = Cluster::start(3, &["--snapshot-count", "100"]);
    let mut pending = 0;
    for round in 0..4 {
        let last = round % 3;
        kill_under_load(&mut cluster, last, &format!("round{round}"));
        let old = cluster.members[last].member_dir();
        let before = summary(&old).expect("a log");
        let (copies, copy) = copied(&old);
        commit_all(&copy.join("wal")).expect("a log that is read");
        let after = checked_summary(&copy);
        let end = before.last_index;
        assert_eq!((after.commit, after.last_index, after.last_term), (end, end, before.last_term));
        assert_eq!(after.terms, before.terms);

        let etcd = forced(copies.path(), &copy);
        let kept = writes_from(before.commit + 1, &old);
        for (key, value) in &kept {
            assert_eq!(&etcd.get(key), value, "{key} of round {round}");
        }
        pending += kept.len();
        torn_and_committed(&old);
        cluster.members.iter_mut().for_each(Member::start);
        cluster.members.iter().for_each(Member::ready);
    }
    assert!(pending > 0, "no member had a write that it did not know to be committed");
}

/// Tears the last record, which must be cut off as etcd does it.
fn torn_and_committed(member_dir: &Path) {
    let (_scratch, copy) = copied(member_dir);
    let last = wal_files(&copy).pop().expect("a log file");
    let bytes = fs::read(&last).expect("the log's bytes");
    let torn = frames(&bytes[..used(&bytes)]).pop().expect("a record") + 11;
    fs::write(&last, &bytes[..torn]).expect("a cut log");
    let before = summary(&copy).expect("a log with a torn end");
    let (_thin, thin) = thinned(&copy, before.commit).expect("a copy");
    assert_eq!(checked_summary(&thin), before);
    commit_all(&copy.join("wal")).expect("a log that is read");
    let after = checked_summary(&copy);
    assert_eq!((after.commit, after.last_index), (before.last_index, before.last_index));
}

#[test]
fn etcd_starts_on_a_committed_log_that_ends_with_membership_changes() {
    let mut cluster = Cluster::start(3, &["--strict-reconfig-check=false"]);
    cluster.members[0].put("a", "b");
    let gone = format!("{:x}", cluster.members[2].id());
    etcdctl_ok(&cluster.members[0].client, &["member", "remove", &gone]);
    cluster.members.truncate(2);
    cluster.settle();
    cluster.kill_all();
    for member in &cluster.members {
        let me = head(&member.member_dir()).expect("a head").member_id.0;
        let log = summary(&member.member_dir()).expect("a log");
        let next = log.last_index + 1;
        // the member was removed, and does not know whether that was committed
        let leaves = logs::change(log.last_term, next, 1, me);
        for leaves in [None, Some(leaves)] {
            let (copies, copy) = copied(&member.member_dir());
            if let Some(leaves) = leaves {
                logs::append(&only_wal(&copy), leaves);
            }
            commit_all(&copy.join("wal")).expect("a log that is read");
            assert_eq!(forced(copies.path(), &copy).get("a"), "b");
        }
    }
}

/// The agent gives up a read that takes over a minute, and asks again. The log must not be read anew each time.
#[tokio::test]
async fn a_log_that_did_not_change_is_read_once() {
    let dirs = Dirs::new();
    let member = dirs.data().join("member");
    let log = |term| [logs::founded(3), vec![logs::write(term, 4)]].concat();
    logs::put(&member, &log(2));
    let (disk, file) = (dirs.disk(), only_wal(&member));
    let written = fs::metadata(&file).and_then(|file| file.modified()).expect("its time");
    let set_time = |time| {
        let file = fs::File::options().write(true).open(&file).expect("the log");
        file.set_modified(time).expect("set");
    };
    assert_eq!(disk.read_log().await.map(|log| log.last_term), Ok(2));
    logs::put(&member, &log(3));
    set_time(written);
    assert_eq!(disk.read_log().await.map(|log| log.last_term), Ok(2), "it was not read again");
    set_time(written + Duration::from_secs(1));
    assert_eq!(disk.read_log().await.map(|log| log.last_term), Ok(3), "it was written to");
}

#[test]
fn the_helper_computes_member_ids_as_etcd_does() {
    let cluster = Cluster::start(1, &[]);
    let members = &cluster.members;
    let expected = protocol::cluster::member_id(&members[0].peer, &cluster.token);
    assert_eq!(members[0].id(), expected.0);
    assert!(initial_cluster(members).starts_with("m0=http://127.0.0.1:"));
}
