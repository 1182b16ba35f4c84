//! Tests etcd's own tools on real snapshots: inspect, restore, salvage and rehearse, also with encrypted
//! snapshots.

use crate::common;
#[path = "../../../runtime/src/driver/fakes/bucket.rs"]
#[expect(dead_code, reason = "only the runtime's tests inject faults and count calls")]
mod bucket;
mod full_disk;
mod no_tcp_port;
mod prepared;
mod rehearsal;
mod sealed;
mod upgrade;

use agent_host::{
    disk::{Disk, swap},
    etcd::tools::etcdutl::Etcdutl,
    wal::log,
};
use agent_ports::{
    machine::Machine,
    snapshots::{SalvagedData, SnapshotError, Snapshots, VerifiedFile},
};
use common::{
    Cluster, Member,
    dirs::{Dirs, digest_of, member_host, plan, verified_file},
    etcd_dir, etcdctl, etcdctl_ok, number, retry_etcdctl, wait_for, wait_until, write_script,
};
use protocol::{
    cluster::{Digest, MemberId},
    observation::LogState,
};
use std::{
    fs,
    path::{Path, PathBuf},
    sync::atomic::{AtomicU64, Ordering},
};

/// Saves a snapshot of a live member with the key `a` = `b` and a long value.
fn snapshot(cluster: &Cluster) -> PathBuf {
    let member = &cluster.members[0];
    member.put("a", "b");
    member.put("long", &"v".repeat(20_000));
    let file = cluster.root.path().join("snapshot.db");
    member.save(&file);
    file
}

#[tokio::test]
async fn good_and_bad_snapshots_are_told_apart() {
    let cluster = Cluster::start(1, &[]);
    let file = snapshot(&cluster);
    let dirs = Dirs::new();
    let tools = dirs.tools();
    let good = tools.inspect(&file).await.expect("a good snapshot");
    assert_eq!((good.revision, good.trailer_matches), (3, true));
    assert!(good.total_keys >= 2);

    let bytes = fs::read(&file).expect("the snapshot");
    let mut damaged = bytes.clone();
    let inside = bytes.windows(100).position(|window| window == [b'v'; 100]).expect("the value");
    damaged[inside + 50] ^= 1;
    let bad = dirs.root.path().join("bad.db");
    let cut_pages = &bytes[..bytes.len() / 2 / 512 * 512 + 32];
    let garbage = vec![7; 5120 + 32];
    let all: [&[u8]; 5] = [&damaged, &bytes[..bytes.len() - 100], cut_pages, &garbage, b""];
    for (at, content) in all.into_iter().enumerate() {
        fs::write(&bad, content).expect("a bad snapshot");
        let verdict = tools.inspect(&bad).await;
        assert!(matches!(verdict, Err(SnapshotError::Bad(_))), "{at}: {verdict:?}");
    }
    // without the digest at its end, as a copy of `member/snap/db`
    fs::write(&bad, &bytes[..bytes.len() - 32]).expect("a database file");
    assert!(!tools.inspect(&bad).await.expect("readable").trailer_matches);
    fs::write(&bad, &bytes[..bytes.len() / 8192 * 4096]).expect("half a database");
    let verdict = tools.inspect(&bad).await;
    assert!(
        matches!(verdict, Err(SnapshotError::Bad(_))),
        "if a tool panics, the file is bad: {verdict:?}"
    );
    let absent = tools.inspect(&dirs.root.path().join("absent")).await;
    assert!(matches!(absent, Err(SnapshotError::Failed(_))), "{absent:?}");
}

#[tokio::test]
async fn restored_members_have_the_ids_and_the_raised_revision_of_the_plan() {
    let cluster = Cluster::start(1, &[]);
    let file = snapshot(&cluster);
    let plan = plan(3, 1_000_000_000);
    let digest = Digest::of(b"the plan");
    let all_dirs = [Dirs::new(), Dirs::new(), Dirs::new()];
    let mut running = Vec::new();
    for (dirs, (seat, member)) in all_dirs.iter().zip(plan.seats.iter().zip(plan.members())) {
        let half = dirs.data().join(".requorum/new").join(digest.short());
        fs::create_dir_all(half.join("work/member/snap")).expect("the leftover of a crash");
        dirs.tools()
            .restore(&verified_file(&file), &seat.name, &plan, digest)
            .await
            .expect("restored");
        dirs.tools()
            .restore(&verified_file(&file), &seat.name, &plan, digest)
            .await
            .expect("nothing to do");
        let head = log::head(&half.join("member")).expect("a log");
        assert_eq!((head.cluster_id, head.member_id), (plan.cluster_id(), member.id));
        swap::Swap::new(&dirs.data(), &digest.short(), 2, 1).finish().expect("swapped in");
        let mut etcd = Member::of_seat(dirs.data(), seat);
        etcd.start();
        running.push(etcd);
    }
    for member in &running {
        member.ready();
        assert_eq!(member.get("a"), "b");
        let status = member.status().expect("a status");
        let header = &status["header"];
        assert_eq!(number(header, &["revision"]), plan.agreed_revision());
        assert_eq!(number(header, &["cluster_id"]), plan.cluster_id().0);
    }
}

#[tokio::test]
async fn a_damaged_snapshot_is_not_restored() {
    let cluster = Cluster::start(1, &[]);
    let file = snapshot(&cluster);
    let sound = digest_of(&file);
    let mut bytes = fs::read(&file).expect("the snapshot");
    let inside = bytes.windows(100).position(|window| window == [b'v'; 100]).expect("the value");
    bytes[inside] ^= 1;
    fs::write(&file, bytes).expect("a damaged snapshot");
    let (dirs, plan, digest) = (Dirs::new(), plan(1, 0), Digest::of(b"plan"));
    assert_eq!(VerifiedFile::new(&file, &digest_of(&file), &sound), None, "its digest is wrong");
    // if a file with the right digest can't be restored, nothing is left that looks like a restored member
    fs::write(&file, &fs::read(&file).expect("the snapshot")[..5_000]).expect("a truncated file");
    let refused = dirs.tools().restore(&verified_file(&file), "s0", &plan, digest).await;
    assert!(matches!(refused, Err(SnapshotError::Bad(_))), "{refused:?}");
    let dir = dirs.data().join(".requorum/new").join(digest.short());
    assert!(!dir.join("complete").exists());
    let nobody = dirs.tools().restore(&verified_file(&file), "nobody", &plan, digest).await;
    assert!(matches!(nobody, Err(SnapshotError::Failed(_))), "{nobody:?}");
}

#[tokio::test]
async fn an_old_or_missing_tool_is_reported() {
    let cluster = Cluster::start(1, &[]);
    let file = snapshot(&cluster);
    let (dirs, plan, digest) = (Dirs::new(), plan(1, 0), Digest::of(b"plan"));
    let tools = Etcdutl::new(dirs.root.path(), dirs.data());
    let absent = tools.restore(&verified_file(&file), "s0", &plan, digest).await;
    assert!(matches!(&absent, Err(SnapshotError::Failed(why)) if why.contains("can't be run")));
    write_script(&dirs.root.path().join("etcdutl"), "echo 'etcdutl version: 3.5.9'");
    let old = tools.restore(&verified_file(&file), "s0", &plan, digest).await;
    assert!(matches!(&old, Err(SnapshotError::Failed(why)) if why.contains("3.5.13")), "{old:?}");
}

#[tokio::test]
async fn a_salvage_has_every_acknowledged_key() {
    let mut cluster = Cluster::start(1, &[]);
    cluster.members[0].put("first", "1");
    let acknowledged = AtomicU64::new(0);
    let endpoint = cluster.members[0].client.clone();
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for round in 1.. {
                let key = format!("k{round}");
                if !etcdctl(&endpoint, &["put", &key, "v"]).status.success() {
                    return;
                }
                acknowledged.store(round, Ordering::Relaxed);
            }
        });
        wait_for("some writes", || (acknowledged.load(Ordering::Relaxed) > 20).then_some(()));
        cluster.kill_all();
        writer.join().expect("the writer");
    });
    let member = &cluster.members[0];
    let before = contents(&member.member_dir());
    let tools = Etcdutl::new(etcd_dir(), &member.dir);
    let _left = unfinished_salvage(&tools, &member.member_dir());
    let file = tools.scratch().join("salvaged.db");
    tools.salvage(&file).await.expect("salvaged");
    assert_eq!(contents(&member.member_dir()), before, "S16: the member itself is not changed");
    let left: Vec<_> = fs::read_dir(tools.scratch()).expect("scratch").flatten().collect();
    assert_eq!(left.len(), 1, "nothing but the snapshot is left: {left:?}");
    let inspected = tools.inspect(&file).await.expect("a good snapshot");
    assert!(inspected.trailer_matches);
    let quickly = tools.inspect_salvaged(&file).await.expect("a good snapshot");
    assert_eq!((quickly.revision, quickly.min_etcd), (inspected.revision, inspected.min_etcd));

    let dirs = Dirs::new();
    let member = restored(&dirs, &file, &[]).await;
    let last = format!("k{}", acknowledged.load(Ordering::Relaxed));
    for key in ["first", "k1", &last] {
        assert!(!member.get(key).is_empty(), "{key}");
    }
}

/// A database above 2 GiB is too slow for a test, so a script lowers etcd's default: a later flag overrides it.
#[tokio::test]
async fn a_salvage_above_the_default_quota_has_the_whole_log_and_no_alarm() {
    let mut cluster = Cluster::start(1, &["--backend-batch-interval=1h"]); // so that the writes are only in the log
    let keys: Vec<String> = (1..=20).map(|n| format!("k{n:02}")).collect();
    keys.iter().for_each(|key| cluster.members[0].put(key, &"v".repeat(10_000)));
    cluster.kill_all();
    let dirs = Dirs::new();
    for (name, flags) in [("etcd", "--quota-backend-bytes=1"), ("etcdctl", ""), ("etcdutl", "")] {
        let script = format!("exec '{}' {flags} \"$@\"", etcd_dir().join(name).display());
        write_script(&dirs.root.path().join(name), &script);
    }
    let tools = Etcdutl::new(dirs.root.path(), &cluster.members[0].dir);
    let file = tools.scratch().join("salvaged.db");
    tools.salvage(&file).await.expect("salvaged");

    let member = restored(&dirs, &file, &[]).await;
    let found = etcdctl_ok(&member.client, &["get", "k", "--prefix", "--keys-only"]);
    assert_eq!(found.split_whitespace().collect::<Vec<_>>(), keys);
    assert_eq!(etcdctl_ok(&member.client, &["alarm", "list"]), "");
    etcdctl_ok(&member.client, &["put", "after", "1"]);
}

/// Restores `file` and starts etcd with it as a cluster of one. `user` is the login for etcd.
async fn restored(dirs: &Dirs, file: &Path, user: &[&str]) -> Member {
    let (plan, digest) = (plan(1, 0), Digest::of(b"plan"));
    dirs.tools().restore(&verified_file(file), "s0", &plan, digest).await.expect("restored");
    swap::Swap::new(&dirs.data(), &digest.short(), 2, 1).finish().expect("swapped in");
    let mut member = Member::of_seat(dirs.data(), &plan.seats[0]);
    member.start();
    retry_etcdctl(&member.client, &[user, &["get", "first"]].concat());
    member
}

#[tokio::test]
async fn a_member_with_authentication_is_salvaged_without_a_login() {
    let mut cluster = Cluster::start(1, &[]);
    let member = &cluster.members[0];
    let asked = |arguments: &[&str]| etcdctl_ok(&member.client, arguments);
    let granted = asked(&["lease", "grant", "600"]);
    let lease = granted.split(' ').nth(1).expect("`lease ID granted with ...`").to_owned();
    member.put("first", "1");
    asked(&["put", &format!("--lease={lease}"), "leased", "2"]);
    member.enable_authentication();
    let root = ["--user=root:secret"];
    asked(&[root[0], "put", "last", "3"]);
    cluster.kill_all();

    let member = &cluster.members[0];
    let tools = Etcdutl::new(etcd_dir(), &member.dir);
    let file = tools.scratch().join("salvaged.db");
    tools.salvage(&file).await.expect("salvaged");
    assert!(tools.inspect(&file).await.expect("a good snapshot").trailer_matches);

    let dirs = Dirs::new();
    let member = restored(&dirs, &file, &root).await;
    let told = |arguments: &[&str]| etcdctl_ok(&member.client, &[&root, arguments].concat());
    assert_eq!(told(&["get", "", "--prefix", "--print-value-only"]).split_whitespace().count(), 3);
    assert_eq!(told(&["get", "last", "--print-value-only"]).trim(), "3");
    assert!(told(&["lease", "timetolive", &lease, "--keys"]).contains("leased"));
    assert!(
        !etcdctl(&member.client, &["get", "first"]).status.success(),
        "a login is needed, as before"
    );
}

#[tokio::test]
async fn a_database_without_a_log_is_saved() {
    let mut cluster = Cluster::start(1, &[]);
    cluster.members[0].put("first", "1");
    cluster.members[0].put("last", "2");
    let applied = cluster.settle();
    let member = &cluster.members[0];
    let (id, disk) = (member.id(), Disk::new("s0", &member.dir, member.dir.join("state")));
    wait_until("etcd has written its database", async || {
        disk.database().await.filter(|database| database.last.index >= applied)
    })
    .await;
    cluster.kill_all();
    let member = &cluster.members[0];
    let fs = disk.data().await.fs.expect("a file system");
    disk.remember_ran(&member_host(1, MemberId(id), &fs)).await.expect("noted");
    fs::remove_dir_all(member.member_dir().join("wal")).expect("its log is deleted");

    assert_eq!(disk.data().await.log, LogState::Missing);
    let left = disk.database().await.expect("the database is left");
    assert_eq!(left.members, [MemberId(id)]);
    let tools = Etcdutl::new(etcd_dir(), &member.dir);
    let file = tools.scratch().join("salvaged.db");
    tools.salvage_database(&file, left.last.index).await.expect("saved");
    let inspected = tools.inspect(&file).await.expect("a good snapshot");
    assert!(inspected.trailer_matches && inspected.revision == 3, "{inspected:?}");
    let dirs = Dirs::new();
    assert_eq!(restored(&dirs, &file, &[]).await.get("last"), "2");
}

/// A leader answers its client before the followers learn that the write is committed. A member records that
/// an entry is committed only together with the next entry.
#[tokio::test]
async fn the_follower_with_the_longer_log_has_every_acknowledged_write() {
    let mut cluster = Cluster::start(3, &["--backend-batch-interval=1h"]); // so that the writes are only in the logs
    let status = cluster.members[0].status().expect("it answers");
    let leader = number(&status, &["leader"]);
    let (leaders, followers): (Vec<usize>, Vec<usize>) =
        (0..3).partition(|at| cluster.members[*at].id() == leader);
    let keys: Vec<String> = (1..=20).map(|n| format!("k{n:02}")).collect();
    cluster.members[leaders[0]].put("first", "1");
    keys.iter().for_each(|key| cluster.members[leaders[0]].put(key, "v"));
    cluster.kill_all();

    let log = |at: &usize| {
        log::summary(&cluster.members[*at].member_dir()).expect("a log that can be read")
    };
    let best = followers.into_iter().max_by_key(|at| log(at).last_entry()).expect("two of them");
    assert!(log(&best).commit < log(&best).last_index, "{:?}", log(&best));
    let tools = Etcdutl::new(etcd_dir(), &cluster.members[best].dir);
    let file = tools.scratch().join("salvaged.db");
    let salvaged = tools.salvage(&file).await.expect("salvaged");
    assert_eq!(salvaged, SalvagedData { last: log(&best).last_entry(), committed: false });

    let dirs = Dirs::new();
    let member = restored(&dirs, &file, &[]).await;
    let found = etcdctl_ok(&member.client, &["get", "k", "--prefix", "--keys-only"]);
    assert_eq!(found.split_whitespace().collect::<Vec<_>>(), keys);
}

/// `replace` removes a member before its agent has saved its diverged data.
#[tokio::test]
async fn members_without_a_vote_are_salvaged() {
    let mut cluster = Cluster::start(4, &["--strict-reconfig-check=false"]);
    cluster.members[0].put("first", "1");
    let learner = cluster.add_learner();
    cluster.settle();
    let ids = [1, 2].map(|at| format!("{:x}", cluster.members[at].id()));
    // The first has its removal in its log. The second hears of it only from its peers.
    retry_etcdctl(&cluster.members[0].client, &["member", "remove", &ids[0]]);
    wait_for("the removed member to exit", || cluster.members[1].status().is_none().then_some(()));
    cluster.members[0].ready();
    cluster.members[2].kill();
    retry_etcdctl(&cluster.members[0].client, &["member", "remove", &ids[1]]);
    cluster.members[1].kill();
    cluster.members[learner].kill();
    for at in [1, 2, learner] {
        let member = &cluster.members[at];
        let last = log::summary(&member.member_dir()).expect("a log").last_entry();
        let tools = Etcdutl::new(etcd_dir(), &member.dir);
        let file = tools.scratch().join("salvaged.db");
        assert_eq!(tools.salvage(&file).await.expect(&member.name).last, last);
        let dirs = Dirs::new();
        assert_eq!(restored(&dirs, &file, &[]).await.get("first"), "1");
    }
}

/// What a killed agent leaves of a salvage: a copy of the member, and an etcd that runs on it.
fn unfinished_salvage(tools: &Etcdutl, member_dir: &Path) -> Member {
    let mut left = Member::on_copy(&tools.scratch(), "salvage-left", member_dir);
    left.flags = vec!["--force-new-cluster".to_owned()];
    left.start();
    left.ready();
    left
}

/// Names, sizes and modification times of all files below a directory.
fn contents(dir: &Path) -> Vec<(PathBuf, u64, std::time::SystemTime)> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).expect("a directory").flatten() {
        let metadata = entry.metadata().expect("an entry");
        if metadata.is_dir() {
            found.extend(contents(&entry.path()));
        } else {
            found.push((entry.path(), metadata.len(), metadata.modified().expect("a time")));
        }
    }
    found.sort();
    found
}

#[tokio::test]
async fn data_that_etcd_refuses_is_reported_as_bad() {
    let mut cluster = Cluster::start(1, &[]);
    cluster.kill_all();
    let member = &cluster.members[0];
    fs::write(member.member_dir().join("snap/db"), vec![9; 65_536]).expect("a damaged database");
    let tools = Etcdutl::new(etcd_dir(), &member.dir);
    let file = tools.scratch().join("salvaged.db");
    let refused = tools.salvage(&file).await;
    assert!(matches!(refused, Err(SnapshotError::Bad(_))), "{refused:?}");
}

/// The agent reads no page above 48 MiB, and leaves such a file to etcdutl.
#[tokio::test]
async fn a_database_with_a_huge_value_is_salvaged() {
    let mut cluster = Cluster::start(1, &["--max-request-bytes=67108864"]);
    let client = etcd_client::Client::connect([&cluster.members[0].client], None).await;
    let written = client.expect("a client").put("huge", vec![b'v'; 49 << 20], None).await;
    let revision = written.expect("it is written").header().expect("a header").revision();
    cluster.kill_all();
    let tools = Etcdutl::new(etcd_dir(), &cluster.members[0].dir);
    let file = tools.scratch().join("salvaged.db");
    tools.salvage(&file).await.expect("salvaged");
    let inspected = tools.inspect_salvaged(&file).await.expect("a good snapshot");
    assert_eq!((inspected.revision, inspected.trailer_matches), (revision.cast_unsigned(), true));
}

/// `inspect_salvaged` relies on etcd for this check.
#[tokio::test]
async fn a_database_whose_pages_form_no_tree_is_not_salvaged() {
    let mut cluster = Cluster::start(1, &["--backend-batch-limit=1"]);
    (0..20).for_each(|n| cluster.members[0].put(&format!("k{n}"), &"v".repeat(3_000)));
    cluster.kill_all();
    let member = &cluster.members[0];
    let database = member.member_dir().join("snap/db");
    let mut bytes = fs::read(&database).expect("the database");
    // In each branch page, the second child becomes the first.
    let branches = bytes.chunks_exact_mut(4096).filter(|page| page[8..10] == [1, 0]);
    assert!(branches.map(|page| page.copy_within(24..32, 40)).count() > 0);
    fs::write(&database, bytes).expect("a damaged database");
    let tools = Etcdutl::new(etcd_dir(), &member.dir);
    let refused = tools.salvage(&tools.scratch().join("salvaged.db")).await;
    assert!(refused.as_ref().is_err_and(|why| why.to_string().contains("pages")), "{refused:?}");
}
