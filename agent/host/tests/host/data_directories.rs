//! Tests how the data directory of a member is classified in each state in which operators may find it.
//!
//! Each row of the table in `docs/reference/data-directory.md` is tested: real etcd makes the directory, the adapter
//! collects the facts, etcd opens a copy, and `protocol` classifies it.

use crate::common;
use agent_host::{
    disk::{Disk, log_dir::LogDir},
    etcd::tools::etcdutl::Etcdutl,
};
use agent_ports::{
    machine::Machine,
    snapshots::{SnapshotError, Snapshots},
};
use common::{
    Cluster, Member, Mount, copy,
    dirs::member_host,
    etcd_dir, etcdctl_ok, has_own_mounts, http_get,
    logs::{self, field_of, snap_file, wal_files},
    run, wait_for, write_script,
};
use protocol::{
    cluster::MemberId,
    member_data::{DataCondition, EtcdVerdict, ExpectedData, examine},
    observation::{LogState, MemberProgress},
};
use std::{
    fs::{self, File},
    os::unix::fs::{FileExt, symlink},
    path::{Path, PathBuf},
    process::Command,
};

const DOCUMENT: &str = include_str!("../../../../docs/reference/data-directory.md");

/// A cluster of three with some writes, a learner and a removed member. All members are stopped.
struct Origin {
    cluster: Cluster,
    /// The member whose data is tested.
    id: MemberId,
    /// A copy of its data from before the last writes.
    earlier: PathBuf,
    /// An index that it reported some time before it was stopped.
    reached: u64,
    /// The last index of its log.
    last: u64,
    learner: PathBuf,
    removed: PathBuf,
    /// A snapshot of the cluster.
    snapshot: PathBuf,
}

impl Origin {
    fn new() -> Self {
        // etcd makes a snapshot every 20 entries, so it can't start without the database
        let mut cluster = Cluster::start(3, &["--snapshot-count=20"]);
        let write = |cluster: &Cluster, from: u32| {
            for at in from..from + 30 {
                cluster.members[1].put(&format!("k{at}"), "v");
            }
        };
        write(&cluster, 0);
        cluster.settle();
        let earlier = cluster.root.path().join("earlier");
        cluster.members[0].kill();
        copy(&cluster.members[0].dir, &earlier);
        cluster.members[0].start();
        cluster.members[0].ready();
        let learner = cluster.add_learner();
        write(&cluster, 30);
        let snapshot = cluster.root.path().join("snapshot.db");
        cluster.members[0].save(&snapshot);
        let removed = format!("{:x}", cluster.members[2].id());
        etcdctl_ok(&cluster.members[0].client, &["member", "remove", &removed]);
        let status = cluster.members[0].status().expect("a status");
        let reached = common::number(&status, &["raftAppliedIndex"]);
        write(&cluster, 60);
        let id = MemberId(cluster.members[0].id());
        let (learner, removed) =
            (cluster.members[learner].dir.clone(), cluster.members[2].dir.clone());
        cluster.kill_all();
        let last = agent_host::wal::log::last_index(&cluster.members[0].member_dir());
        let last = last.expect("a log").expect("a log with an end");
        Self { cluster, id, earlier, reached, last, learner, removed, snapshot }
    }

    fn data(&self) -> &Path {
        &self.cluster.members[0].dir
    }
}

/// The directory that is tested, and what is known of the member that should be there.
struct TestedDirectory {
    root: tempfile::TempDir,
    /// The recorded member, if it is not the first one of the origin.
    id: Option<MemberId>,
    elsewhere: bool,
    wal_dir: Option<PathBuf>,
}

impl TestedDirectory {
    fn new(root: tempfile::TempDir) -> Self {
        Self { root, id: None, elsewhere: false, wal_dir: None }
    }

    /// Moves the log out of the data directory.
    fn move_log(&self) -> PathBuf {
        let dir = self.root.path().join("wal");
        fs::rename(self.data().join("member/wal"), &dir).expect("moved");
        dir
    }

    fn data(&self) -> PathBuf {
        self.root.path().join("data")
    }

    fn logs(&self) -> Vec<PathBuf> {
        wal_files(&self.data().join("member"))
    }

    fn database(&self) -> PathBuf {
        self.data().join("member/snap/db")
    }

    fn snaps(&self) -> Vec<PathBuf> {
        logs::with_extension(&self.data().join("member/snap"), "snap")
    }

    /// Classifies the directory by what the agent collects and by what etcd does with a copy. Also returns
    /// etcd's error.
    async fn state(&self, id: MemberId, reached: u64) -> (DataCondition, String) {
        let state_dir = self.root.path().join("state");
        let log = LogDir::new(&self.data(), self.wal_dir.as_deref());
        let disk = Disk::new("m0", self.data(), &state_dir).with_log_dir(log.clone());
        let fs = disk.data().await.fs.expect("the file system's id");
        let fs = if self.elsewhere { "uuid:another" } else { &fs };
        let ran = member_host(1, self.id.unwrap_or(id), fs);
        disk.remember_ran(&ran).await.expect("it is recorded");
        let data = disk.stopped_data().await;
        let mut known = ExpectedData {
            ran: Some(&ran),
            member: Some(ran.member_id),
            reached: Some(MemberProgress { member_id: ran.member_id, index: reached }),
            ..ExpectedData::default()
        };
        let before = examine(&data, &known);
        let mut because = String::new();
        if matches!(before, DataCondition::Unproven | DataCondition::Unreadable)
            && data.log != LogState::Missing
        {
            let tools = Etcdutl::new(etcd_dir(), self.data()).with_log_dir(log);
            known.verdict = match tools.open_copy().await {
                Ok(()) => EtcdVerdict::Started,
                Err(SnapshotError::Bad(why)) => {
                    because = why;
                    EtcdVerdict::Refused
                }
                Err(error @ (SnapshotError::NoSpace(_) | SnapshotError::Failed(_))) => {
                    because = error.to_string();
                    EtcdVerdict::NotKnown
                }
            };
        }
        (examine(&data, &known), because)
    }
}

/// Makes the data look as if the cluster had been upgraded to etcd 3.6: `snap/db` and the `.snap` files name the
/// cluster's version, and the latter have a checksum.
fn raise_cluster_version(found: &TestedDirectory) {
    let replace = |bytes: &mut Vec<u8>, old: &[u8], new: &[u8]| {
        let places = 0..=bytes.len() - old.len();
        let places: Vec<_> = places.filter(|at| bytes[*at..].starts_with(old)).collect();
        assert!(!places.is_empty(), "etcd stores its version elsewhere");
        places.iter().for_each(|at| bytes[*at..at + new.len()].copy_from_slice(new));
    };
    let mut database = fs::read(found.database()).expect("a database");
    replace(&mut database, b"clusterVersion3.5.0", b"clusterVersion3.6.0");
    fs::write(found.database(), database).expect("written");
    for snap in found.snaps() {
        let bytes = fs::read(&snap).expect("a snapshot");
        let mut content = field_of(&bytes, 2).expect("its content").to_vec();
        replace(&mut content, br#""3.5.0""#, br#""3.6.0""#);
        fs::write(snap, snap_file(&content)).expect("written");
    }
}

/// A row of the table: its name in the document, how the state is made, and the expected result.
type Row = (&'static str, fn(&Origin, &mut TestedDirectory), DataCondition);

fn cut(path: &Path, length: u64) {
    File::options().write(true).open(path).expect("a file").set_len(length).expect("cut");
}

fn used(path: &Path) -> u64 {
    logs::used(&fs::read(path).expect("a log")) as u64
}

fn overwrite(path: &Path, at: u64, with: &[u8]) {
    File::options()
        .write(true)
        .open(path)
        .expect("a file")
        .write_all_at(with, at)
        .expect("written");
}

const ROWS: &[Row] = &[
    ("stopped or killed", |_, _| {}, DataCondition::Intact),
    (
        "power cut in a write: the last record is torn",
        |_, found| {
            let log = found.logs().pop().expect("a log file");
            // the length of a record of 2 KiB, of which only the first sector reached the disk
            let mut torn = 2048_u64.to_le_bytes().to_vec();
            torn.extend([0x08, 2, 0x10, 1, 0x1a, 0xf9, 0x0f]); // type, checksum, 2041 bytes of data
            torn.resize(100, 0x08);
            overwrite(&log, used(&log).next_multiple_of(8), &torn);
        },
        DataCondition::Intact,
    ),
    (
        "an empty log file, preallocated for the next records",
        |_, found| {
            let log = found.data().join("member/wal/0.tmp");
            File::create(log).expect("a file").set_len(64 << 20).expect("preallocated");
        },
        DataCondition::Intact,
    ),
    (
        "an empty log file behind the others, as a power cut may leave it",
        |origin, found| {
            let next = format!("{:016x}-{:016x}.wal", found.logs().len(), origin.last + 1);
            File::create(found.data().join("member/wal").join(next)).expect("a file");
        },
        DataCondition::Intact,
    ),
    (
        "owned by another user, and etcd runs as root",
        |_, found| {
            if rustix::process::geteuid().is_root() {
                run(Command::new("chown").args(["-R", "65534"]).arg(found.data()));
            }
        },
        DataCondition::Intact,
    ),
    (
        "a damaged block in the middle of the log",
        |_, found| {
            let log = found.logs().pop().expect("a log file");
            overwrite(&log, used(&log) / 2, &[0x5a; 512]);
        },
        DataCondition::Damaged,
    ),
    (
        "a record with a wrong length, at which etcd would cut the log",
        |_, found| {
            let log = found.logs().pop().expect("a log file");
            let mut records = logs::records(&fs::read(&log).expect("a log"));
            records.truncate(records.len() - 3);
            overwrite(&log, logs::file(&records).len() as u64 + 2, &[0x01]);
        },
        DataCondition::Damaged,
    ),
    (
        "a block of zeros in the middle of the log",
        |origin, found| {
            // after the index that the agent has recorded
            let log = found.logs().pop().expect("a log file");
            let bytes = fs::read(&log).expect("a log");
            let last = || agent_host::wal::log::last_index(&found.data().join("member"));
            let mut blocks = (1..used(&log) / 512 - 1).map(|it| it * 512);
            let is_late = blocks.any(|at| {
                overwrite(&log, 0, &bytes[..logs::used(&bytes)]);
                overwrite(&log, at, &[0; 512]);
                last().is_ok_and(|it| it > Some(origin.reached))
            });
            assert!(is_late, "the log is read up to the gap");
        },
        DataCondition::CutLog,
    ),
    (
        "all log files deleted, the database left",
        |_, found| found.logs().iter().for_each(|log| fs::remove_file(log).expect("deleted")),
        DataCondition::NoLog,
    ),
    ("the database truncated", |_, found| cut(&found.database(), 8192), DataCondition::Damaged),
    (
        "the database overwritten in places",
        |_, found| {
            for page in 0..4 {
                overwrite(&found.database(), page * 4096, &[0xa5; 4096]);
            }
        },
        DataCondition::Damaged,
    ),
    (
        "a `.snap` file whose database is missing",
        |_, found| {
            assert!(!found.snaps().is_empty(), "etcd has made a snapshot");
            fs::remove_file(found.database()).expect("deleted");
        },
        DataCondition::Damaged,
    ),
    (
        "a newer minor version of etcd ran with it than the one installed",
        |_, found| raise_cluster_version(found),
        DataCondition::Unproven,
    ),
    (
        "an older copy of the same disk",
        |origin, found| {
            fs::remove_dir_all(found.data()).expect("gone");
            copy(&origin.earlier, &found.data());
        },
        DataCondition::OlderCopy,
    ),
    (
        "the log cut short, so that it ends before the database",
        |origin, found| {
            // as if the agent had recorded no later index
            let log = found.logs().pop().expect("a log file");
            let mut records = logs::records(&fs::read(&log).expect("a log"));
            let last = || agent_host::wal::log::last_index(&found.data().join("member"));
            while last().expect("a log") > Some(origin.reached) {
                records.pop();
                fs::write(&log, logs::file(&records)).expect("written");
            }
        },
        DataCondition::CutLog,
    ),
    (
        "empty, on the member's volume (`lost+found` does not count)",
        |_, found| {
            fs::remove_dir_all(found.data().join("member")).expect("gone");
            fs::create_dir(found.data().join("lost+found"))
                .expect("a directory as mkfs creates it");
        },
        DataCondition::NoLog,
    ),
    (
        "empty, and the member's volume is not mounted",
        |_, found| {
            fs::remove_dir_all(found.data().join("member")).expect("gone");
            found.elsewhere = true;
        },
        DataCondition::VolumeAway,
    ),
    (
        "another member's data",
        |origin, found| {
            fs::remove_dir_all(found.data()).expect("gone");
            copy(&origin.cluster.members[1].dir, &found.data());
        },
        DataCondition::OtherMember,
    ),
    (
        "another cluster's data",
        |_, found| {
            let mut other = Cluster::start(1, &[]);
            other.kill_all();
            fs::remove_dir_all(found.data()).expect("gone");
            copy(&other.members[0].dir, &found.data());
        },
        DataCondition::OtherMember,
    ),
    (
        "restored by `etcdutl` and never started",
        |origin, found| {
            fs::remove_dir_all(found.data()).expect("gone");
            Member::new(found.root.path(), "data").restore(&origin.snapshot, &[]);
            let head = agent_host::wal::log::head(&found.data().join("member"));
            found.id = Some(head.expect("a log").member_id);
        },
        DataCondition::Intact,
    ),
    (
        "its log is where `--wal-dir` says",
        |_, found| found.wal_dir = Some(found.move_log()),
        DataCondition::Intact,
    ),
    (
        "its log is behind a link",
        |_, found| {
            symlink(found.move_log(), found.data().join("member/wal")).expect("linked");
        },
        DataCondition::Intact,
    ),
    ("a learner's", |origin, found| use_data_of(found, &origin.learner), DataCondition::Intact),
    (
        "a removed member's",
        |origin, found| use_data_of(found, &origin.removed),
        DataCondition::Intact,
    ),
];

/// Uses the data of another member of the origin, and takes that member as the recorded one.
fn use_data_of(found: &mut TestedDirectory, dir: &Path) {
    fs::remove_dir_all(found.data()).expect("gone");
    copy(dir, &found.data());
    let head = agent_host::wal::log::head(&found.data().join("member"));
    found.id = Some(head.expect("a log").member_id);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_state_is_classified_as_documented() {
    let origin = Origin::new();
    let mut wrong = Vec::new();
    for (name, make, expected) in ROWS {
        let root = tempfile::tempdir().expect("a scratch directory");
        let mut found = TestedDirectory::new(root);
        copy(origin.data(), &found.data());
        make(&origin, &mut found);
        let (state, because) = found.state(origin.id, origin.reached).await;
        if state != *expected {
            wrong.push(format!("{name}: {state:?} and not {expected:?} {because}"));
        }
        let yes = |is: bool| if is { "yes" } else { "no" };
        let row = format!(
            "| {name} | {expected:?} | {} | {} |",
            yes(expected.may_start()),
            yes(expected.is_lost())
        );
        if !DOCUMENT.contains(&row) {
            wrong.push(format!("docs/reference/data-directory.md lacks: {row}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// etcd deletes log files once all of their entries are in a snapshot. Each has 64 MB, so this test has a
/// cluster of its own.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_without_its_first_files_is_complete() {
    let mut cluster = Cluster::start(1, &["--snapshot-count=20"]);
    let value = "v".repeat(1_000_000);
    (0..70).for_each(|at| cluster.members[0].put(&format!("k{at}"), &value));
    (0..30).for_each(|at| cluster.members[0].put(&format!("small{at}"), "v"));
    let id = MemberId(cluster.members[0].id());
    cluster.kill_all();
    let found = TestedDirectory::new(cluster.root);
    fs::rename(&cluster.members[0].dir, found.data()).expect("moved");
    let logs = found.logs();
    assert!(logs.len() > 1, "{logs:?}");
    fs::remove_file(&logs[0]).expect("deleted");
    assert_eq!(found.state(id, 100).await, (DataCondition::Intact, String::new()));
    let row =
        "| the first log files purged, their entries being in a snapshot | Intact | yes | no |";
    assert!(DOCUMENT.contains(row), "docs/reference/data-directory.md lacks: {row}");
}

/// Makes a directory with etcd's tools, in which `etcd` reports this version and ends with this message if it
/// is started on a copy.
fn etcd_that_refuses(dir: &Path, version: &str, message: &str) {
    let real = etcd_dir();
    symlink(real.join("etcdctl"), dir.join("etcdctl")).expect("linked");
    let script = format!(
        "case \"$*\" in\n--version) echo 'etcd Version: {version}' ;;\n\
         *--force-new-cluster*) echo '{message}' >&2; exit 1 ;;\n*) exec {}/etcd \"$@\" ;;\nesac",
        real.display()
    );
    write_script(&dir.join("etcd"), &script);
}

/// If another version of etcd is installed than the one that wrote the data, it may refuse data that is sound.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refusal_by_another_version_is_no_damage() {
    let mut cluster = Cluster::start(1, &[]);
    let client = cluster.members[0].client.clone();
    // a new cluster finds out its version some seconds after its start
    let is_known = || http_get(&client, "/version").contains(r#""3.5.0""#).then_some(());
    wait_for("the cluster's version", is_known);
    etcdctl_ok(&client, &["defrag"]); // writes it to the database
    cluster.kill_all();
    // from etcd 3.6.14: `embed.StartEtcd` returns these errors to etcdmain/etcd.go
    let fatal = |error: &str| {
        format!(
            r#"{{"level":"fatal","ts":"2026-12-24T07:35:39.586727Z","caller":"etcdmain/etcd.go:183","msg":"discovery failed","error":"{error}"}}"#
        )
    };
    let downgrade = r#"{"level":"panic","ts":"2026-12-24T07:35:39.586727Z","caller":"version/downgrade.go:49","msg":"invalid downgrade; server version is lower than determined cluster version","current-server-version":"3.6.0","determined-cluster-version":"3.7"}"#;
    let v2_content =
        "detected disallowed custom content in v2store for stage --v2-deprecation=write-only";
    let (unknown, damage) = ("a reason of a later version", "walpb: crc mismatch");
    let cases = [
        ("3.6.14", downgrade.to_owned(), false),
        ("3.5.30", fatal(r#"version \"3.8\" is not supported"#), false),
        ("3.6.14", fatal(v2_content), false),
        ("3.6.14", fatal(unknown), false),
        ("3.6.14", fatal(damage), true),
        ("3.5.11", fatal(unknown), true),
        ("3.4.30", fatal(damage), false),
    ];
    for (version, message, is_damage) in cases {
        let tools = tempfile::tempdir().expect("a directory");
        etcd_that_refuses(tools.path(), version, &message);
        let tried = Etcdutl::new(tools.path(), &cluster.members[0].dir).open_copy().await;
        let is_refused = matches!(&tried, Err(SnapshotError::Bad(_)));
        assert_eq!(is_refused, is_damage, "{version}: {message}: {tried:?}");
        let named = tried.expect_err("etcd ended").to_string();
        assert!(is_damage || named.contains(version) && named.contains("install"), "{named}");
    }
}

/// After a disk error Linux may mount a volume read-only.
#[tokio::test]
#[ignore = "needs root"]
async fn a_read_only_volume_proves_nothing() {
    if !has_own_mounts() {
        return;
    }
    let root = tempfile::tempdir().expect("a scratch directory");
    let volume = root.path().join("data");
    fs::create_dir(&volume).expect("a mount point");
    let _mounted = Mount::new(&["-t", "tmpfs", "-o", "ro", "none"], &volume);
    let data = Disk::new("m0", &volume, root.path().join("state")).data().await;
    let ran = member_host(1, MemberId(1), data.fs.as_deref().unwrap_or_default());
    let state = examine(&data, &ExpectedData { ran: Some(&ran), ..ExpectedData::default() });
    assert_eq!(state, DataCondition::ReadOnly, "{data:?}");
    let row = "| empty, and the volume takes no files | ReadOnly | no | no |";
    assert!(DOCUMENT.contains(row), "docs/reference/data-directory.md lacks: {row}");
}

/// If the log files of a member were deleted while it was stopped, etcd would start as a new cluster.
#[test]
fn etcd_would_start_a_new_cluster_from_a_database_without_its_log() {
    let mut cluster = Cluster::start(1, &[]);
    cluster.members[0].put("a", "b");
    let before = cluster.members[0].status().expect("a status");
    cluster.kill_all();
    fs::remove_dir_all(cluster.members[0].dir.join("member/wal")).expect("deleted");
    cluster.members[0].start();
    let after = wait_for("etcd to answer", || cluster.members[0].status());
    let applied = |status: &serde_json::Value| common::number(status, &["raftAppliedIndex"]);
    assert!(
        applied(&after) < applied(&before),
        "its Raft log begins from the start, so the agent must never start it"
    );
}
