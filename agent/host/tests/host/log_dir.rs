//! Tests members whose log is on another disk than their data: by `--wal-dir`, by a link or by a mount. The
//! agent must read, stop, salvage, restore and replace them like any other member.

use crate::common;
use agent_host::{
    disk::{
        Disk,
        log_dir::LogDir,
        swap::{Swap, SwapStep},
    },
    etcd::tools::etcdutl::Etcdutl,
    process::{exec::Exec, exec_config::ExecConfig},
};
use agent_ports::{machine::Machine, service::Service, snapshots::Snapshots};
use common::{
    Cluster, Mount,
    dirs::{Dirs, Supervised, founding, member_host, plan, verified_file},
    etcdctl_ok, has_own_mounts, number, retry_etcdctl, run,
};
use protocol::{
    cluster::{ClusterId, Digest, MemberId, Seat, SeatId},
    member_data::{DataCondition, ExpectedData, examine},
    observation::{DataIncarnation, LogState, MemberHost},
    plan::Plan,
    turn::{ExpectedMember, Join, StartEtcd},
};
use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
};

/// How etcd finds its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Form {
    /// `--wal-dir`.
    Flag,
    /// `member/wal` is a link.
    Link,
    /// A file system is mounted at `member/wal`.
    Mount,
}

const FORMS: [Form; 3] = [Form::Flag, Form::Link, Form::Mount];
/// A member with its data on one file system and its log on another.
struct SeparateLog {
    form: Form,
    /// Dropped before the directories.
    _mounted: Option<Mount>,
    etcd: Supervised,
    disk: tempfile::TempDir,
}

impl SeparateLog {
    fn new(form: Form) -> Self {
        let mut etcd = Supervised::new();
        let disk = tempfile::tempdir_in("/dev/shm").expect("another file system");
        let log = disk.path().join("wal");
        fs::create_dir(&log).expect("the log's directory");
        let usual = etcd.dirs.data().join("member/wal");
        let mut mounted = None;
        match form {
            Form::Flag => {
                let log = log.display().to_string();
                etcd.config.environment = vec![("ETCD_WAL_DIR".to_owned(), log)];
            }
            Form::Link => {
                fs::create_dir(etcd.dirs.data().join("member")).expect("a member");
                symlink(&log, &usual).expect("a link");
            }
            Form::Mount => {
                fs::create_dir_all(&usual).expect("a mount point");
                mounted = Some(Mount::new(&["--bind", log.to_str().expect("a path")], &usual));
            }
        }
        Self { form, _mounted: mounted, etcd, disk }
    }

    fn log(&self) -> PathBuf {
        self.disk.path().join("wal")
    }

    fn data(&self) -> PathBuf {
        self.etcd.dirs.data()
    }

    /// The adapter of an agent that has just started.
    fn disk(&self) -> Disk {
        self.etcd.dirs.disk().with_log_dir(self.etcd.config.log_dir())
    }

    fn tools(&self) -> Etcdutl {
        self.etcd.dirs.tools().with_log_dir(self.etcd.config.log_dir())
    }

    fn swap(&self, plan: &str) -> Swap {
        Swap::new(&self.data(), plan, 2, 1).with_log_dir(self.etcd.config.log_dir())
    }

    fn client(&self) -> &str {
        self.etcd.client()
    }

    /// Checks that the log is still where the operator wants it, and nowhere else.
    fn assert_log_in_place(&self) {
        let usual = self.data().join("member/wal");
        match self.form {
            Form::Flag => assert!(!usual.exists(), "the log is where --wal-dir says"),
            Form::Link => assert_eq!(fs::read_link(&usual).ok(), Some(self.log())),
            Form::Mount => assert_eq!(contents(&usual).len(), contents(&self.log()).len()),
        }
        assert!(contents(&self.log()).keys().any(|file| file.ends_with(".wal")));
    }

    async fn starts(&self, start: &StartEtcd) {
        self.etcd.exec().start(start).await.expect("started");
        retry_etcdctl(self.client(), &["get", "a"]);
        self.assert_log_in_place();
    }

    /// Starts a member with its log in the usual place, stops it and moves the log to the other disk.
    async fn with_data(&self) -> ExpectedMember {
        let begun = self.etcd.dirs.root.path().join("begun");
        let config = self.etcd.config.clone();
        let config = ExecConfig { data_dir: begun.clone(), environment: Vec::new(), ..config };
        let (start, exec) = (founding(&config, false), Exec::new(config));
        exec.start(&start).await.expect("begun");
        retry_etcdctl(self.client(), &["put", "a", "b"]);
        exec.stop().await.expect("stopped");
        let moved = self.data().join("member");
        fs::create_dir_all(&moved).expect("a member");
        fs::rename(begun.join("member/snap"), moved.join("snap")).expect("its database");
        for file in fs::read_dir(begun.join("member/wal")).expect("its log").flatten() {
            fs::copy(file.path(), self.log().join(file.file_name())).expect("a log file");
        }
        start.member
    }
}

impl Drop for SeparateLog {
    fn drop(&mut self) {
        self.etcd.stop(); // it uses the mounted file system
    }
}

/// All files below a directory, by relative path, with the digests of their content. Links are followed.
fn contents(dir: &Path) -> BTreeMap<String, Digest> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir).expect("a directory").flatten() {
        let (path, name) = (entry.path(), entry.file_name().to_string_lossy().into_owned());
        if path.is_dir() {
            let below = contents(&path).into_iter();
            found.extend(below.map(|(file, is)| (format!("{name}/{file}"), is)));
        } else {
            found.insert(name, Digest::of(&fs::read(&path).expect("a file")));
        }
    }
    found
}

#[tokio::test]
#[ignore = "needs mount namespaces"]
async fn a_separate_log_is_used_and_no_salvage_changes_it() {
    if !has_own_mounts() {
        return;
    }
    for form in FORMS {
        let member = SeparateLog::new(form);
        let expected = member.with_data().await;
        let found = member.disk().data().await.log;
        let owner = expected.cluster_id.map(|id| (id, expected.member_id));
        assert_eq!(found.owner(), owner, "{form:?}: {found:?}");
        let log = member.disk().read_log().await.expect("a log");
        let all = || (contents(&member.log()), contents(&member.data().join("member")));
        let (before, tools) = (all(), member.tools());
        tools.open_copy().await.expect("etcd starts with a copy");
        tools.salvage(&tools.scratch().join("a.db")).await.expect("salvaged");
        assert!(all() == before, "{form:?}: etcd changed the member itself");

        member.starts(&StartEtcd { quarantined: false, member: expected, join: None }).await;
        assert_eq!(etcdctl_ok(member.client(), &["get", "a"]).trim(), "a\nb");
        etcdctl_ok(member.client(), &["put", "a", "c"]);
        member.etcd.exec().stop().await.expect("stopped");
        let last = member.disk().read_log().await.expect("a log").last_index;
        assert!(last > log.last_index, "{form:?}");
    }
}

#[tokio::test]
async fn an_old_member_is_not_recorded_as_its_successor() {
    let member = SeparateLog::new(Form::Flag);
    let (old, disk) = (member.with_data().await.member_id, member.disk());
    disk.remember_ran(&member_host(1, old, "uuid:x")).await.expect("recorded");
    let successor = member_host(2, MemberId(!old.0), "uuid:another");
    disk.remember_ran(&successor).await.expect_err("the volume was mounted meanwhile");
    assert_eq!(disk.data().await.incarnation.map(|it| it.inc), Some(1));
}

/// etcd would apply the log to an empty database.
#[tokio::test]
async fn a_log_without_its_data_volume_is_not_started() {
    let member = SeparateLog::new(Form::Flag);
    let expected = member.with_data().await;
    fs::rename(member.data().join("member"), member.data().join("away")).expect("moved");
    let found = member.disk().data().await.log;
    let says = |why: &str| why.contains("is the data volume mounted?");
    assert!(matches!(&found, LogState::Unreadable(why) if says(why)), "{found:?}");

    // once it is recorded that this machine ran the member, the file system's id shows whether the data is
    // lost
    let ran = member_host(1, expected.member_id, "uuid:another");
    member.disk().remember_ran(&ran).await.expect("recorded");
    let data = member.disk().data().await;
    let state = |ran: &MemberHost| {
        examine(&data, &ExpectedData { ran: Some(ran), ..ExpectedData::default() })
    };
    assert_eq!(state(&ran), DataCondition::VolumeAway);
    let fs = data.fs.clone().expect("the file system's id");
    assert_eq!(state(&MemberHost { fs, ..ran }), DataCondition::NoLog);
}

/// If the link was deleted with the member, the log's disk does not count as unmounted.
#[tokio::test]
async fn a_deleted_link_does_not_count_as_an_unmounted_disk() {
    let member = two_members(Form::Link, "plan");
    assert!(matches!(member.disk().data().await.log, LogState::Unreadable(_)), "it is no real log");
    fs::remove_dir_all(member.data().join("member")).expect("deleted");
    assert_eq!(member.disk().data().await.log, LogState::Missing);
}

/// systemd lets the agent write to a few directories only. If the log's is not among them, the log can't be
/// replaced.
#[tokio::test]
#[ignore = "needs mount namespaces"]
async fn a_log_that_can_not_be_replaced_is_a_conflict() {
    if !has_own_mounts() {
        return;
    }
    let member = SeparateLog::new(Form::Mount);
    assert_eq!(member.etcd.exec().conflict().await, None);
    let usual = member.data().join("member/wal");
    run(Command::new("mount").args(["-o", "remount,bind,ro"]).arg(usual));
    let conflict = member.etcd.exec().conflict().await;
    assert!(conflict.is_some_and(|text| text.contains("ReadWritePaths")));
}

#[tokio::test]
#[ignore = "needs mount namespaces"]
async fn a_data_directory_that_can_not_be_written_is_a_conflict() {
    if !has_own_mounts() {
        return;
    }
    let member = Supervised::new();
    let data = member.dirs.data();
    fs::create_dir_all(&data).expect("made");
    run(Command::new("mount").args(["-o", "bind,ro"]).args([&data, &data]));
    let conflict = member.exec().conflict().await;
    run(Command::new("umount").arg(&data));
    assert!(conflict.is_some_and(|text| text.contains("requorum setup")));
    assert_eq!(member.exec().conflict().await, None);
}

/// If the member's volume is mounted at `member` instead of the data directory, the place of the log disappears
/// with it.
#[tokio::test]
#[ignore = "needs mount namespaces"]
async fn a_volume_at_member_is_a_conflict_and_not_lost_while_it_is_away() {
    if !has_own_mounts() {
        return;
    }
    let dirs = Dirs::new();
    let member = dirs.data().join("member");
    fs::create_dir(&member).expect("a mount point");
    let volume = Mount::new(&["-t", "tmpfs", "none"], &member);
    write_files(&member.join("wal"), &FILES, "its log");
    let found = dirs.disk().data().await.log;
    assert!(matches!(found, LogState::Unreadable(_)), "it is no real log: {found:?}");
    let conflict = Exec::new(dirs.exec_config()).conflict().await;
    assert!(conflict.is_some_and(|text| text.contains("a volume is mounted at")));

    drop(volume);
    let found = dirs.disk().data().await.log;
    assert!(
        matches!(&found, LogState::Unreadable(why) if why.contains("not mounted")),
        "{found:?}"
    );
    assert_eq!(Exec::new(dirs.exec_config()).conflict().await, None);
}

#[tokio::test]
async fn a_file_or_a_broken_link_in_place_of_a_directory_for_members_is_a_conflict() {
    let dirs = Dirs::new();
    let own = dirs.data().join(".requorum");
    fs::create_dir_all(&own).expect("made");
    for (name, is_link) in [("old", false), ("old", true), ("new", false), ("new", true)] {
        let dir = own.join(name);
        if is_link { symlink("nowhere", &dir) } else { fs::write(&dir, "") }.expect("made");
        let conflict = Exec::new(dirs.exec_config()).conflict().await;
        assert!(conflict.is_some_and(|text| text.contains(&format!(".requorum/{name}"))), "{name}");
        fs::remove_file(dir).expect("removed");
        assert_eq!(Exec::new(dirs.exec_config()).conflict().await, None);
    }
}

#[tokio::test]
async fn a_broken_link_as_the_data_directory_is_a_conflict() {
    let dirs = Dirs::new();
    let mut config = dirs.exec_config();
    config.data_dir = dirs.root.path().join("link");
    symlink("volume", &config.data_dir).expect("a link");
    let conflict = Exec::new(config).conflict().await;
    assert!(conflict.is_some_and(|text| text.contains("links to volume")));
}

/// The old member is renamed into this directory after the restore was committed, which fails between two disks.
#[tokio::test]
#[ignore = "needs mount namespaces"]
async fn old_members_on_another_disk_are_a_conflict() {
    if !has_own_mounts() {
        return;
    }
    let dirs = Dirs::new();
    let (own, other) = (dirs.data().join(".requorum"), dirs.root.path().join("other"));
    fs::create_dir_all(own.join("old")).expect("old members");
    assert_eq!(Exec::new(dirs.exec_config()).conflict().await, None);
    fs::create_dir(&other).expect("a mount point");
    let _mounted = Mount::new(&["-t", "tmpfs", "none"], &other);
    fs::remove_dir(own.join("old")).expect("moved");
    symlink(&other, own.join("old")).expect("a link");
    let conflict = Exec::new(dirs.exec_config()).conflict().await;
    assert!(conflict.is_some_and(|text| text.contains("on different disks")));
}

#[tokio::test]
async fn a_log_whose_disk_is_not_mounted_is_not_lost() {
    let member = SeparateLog::new(Form::Flag);
    member.with_data().await;
    assert!(member.disk().data().await.log.owner().is_some());
    let mounted = member.disk.path().join("mounted");
    fs::rename(member.log(), &mounted).expect("away");
    let beneath = member.etcd.dirs.root.path().join("beneath");
    fs::create_dir(&beneath).expect("an empty mount point");
    symlink(beneath, member.log()).expect("another file system");
    let found = member.disk().data().await.log;
    assert!(
        matches!(&found, LogState::Unreadable(why) if why.contains("not mounted")),
        "{found:?}"
    );
    let tried = member.tools().open_copy().await.expect_err("a copy without its log");
    assert!(tried.to_string().contains("not mounted"), "{tried}");
    fs::remove_file(member.log()).expect("the mount point");
    fs::rename(mounted, member.log()).expect("mounted again");
    assert!(member.disk().data().await.log.owner().is_some());
}

#[tokio::test]
async fn a_log_place_that_only_the_unit_sets_is_read_from_the_running_etcd() {
    let disk = tempfile::tempdir().expect("another disk");
    let log = disk.path().join("wal");
    let mut cluster = Cluster::start(1, &["--wal-dir", log.to_str().expect("a plain path")]);
    let data_dir = cluster.members[0].dir.clone();
    let state_dir = disk.path().join("state");
    let seen = || Disk::new("m0", &data_dir, &state_dir);
    let found = seen().data().await.log;
    assert!(
        matches!(&found, LogState::Unreadable(why) if why.contains("ETCD_WAL_DIR")),
        "{found:?}"
    );

    let mut config = SeparateLog::new(Form::Flag).etcd.config.clone();
    (config.data_dir, config.environment) = (data_dir.clone(), Vec::new());
    Exec::new(config.clone()).state().await;
    let found = seen().data().await.log;
    assert!(found.owner().is_some(), "{found:?}");
    cluster.kill_all();
    assert_eq!(seen().data().await.log, found, "the place was recorded");

    let other = disk.path().join("other");
    let with_other = || seen().with_log_dir(LogDir::new(&data_dir, Some(&other)));
    assert_eq!(with_other().data().await.log, found, "there is no log where the settings say");
    write_files(&other, &FILES, "older");
    let two = with_other().data().await.log;
    assert!(matches!(&two, LogState::Unreadable(why) if why.contains("move the older")), "{two:?}");
}

const FILES: [&str; 2] =
    ["0000000000000000-0000000000000000.wal", "0000000000000001-0000000000000009.wal"];

/// Writes files in place of a member's. For a move their content does not matter.
fn write_files(dir: &Path, files: &[&str], content: &str) {
    fs::create_dir_all(dir).expect("a directory");
    files.iter().for_each(|file| fs::write(dir.join(file), content).expect("a file"));
}

/// A member in its place, and another one that was restored for this plan.
fn two_members(form: Form, plan: &str) -> SeparateLog {
    let member = SeparateLog::new(form);
    write_files(&member.data().join("member/snap"), &["db", "1.snap"], "old");
    write_files(&member.log(), &FILES, "old");
    let new = member.data().join(".requorum/new").join(plan);
    write_files(&new.join("member/snap"), &["db"], "new");
    write_files(&new.join("member/wal"), &FILES[..1], "new");
    fs::write(new.join("complete"), "a\n").expect("its marker");
    member
}

/// Checks that the old member is complete in `.requorum/old`.
fn assert_old_member_kept(member: &SeparateLog) {
    let listed = fs::read_dir(member.data().join(".requorum/old")).expect("old members");
    let kept: Vec<_> = listed.flatten().map(|entry| entry.path().join("member")).collect();
    assert_eq!(kept.len(), 1, "{kept:?}");
    let old = Digest::of(b"old");
    let [first, second] = FILES.map(|file| format!("wal/{file}"));
    let whole = ["snap/1.snap".to_owned(), "snap/db".to_owned(), first, second];
    assert_eq!(contents(&kept[0]), whole.map(|file| (file, old)).into());
}

#[tokio::test]
#[ignore = "needs mount namespaces"]
async fn a_swap_with_a_separate_log_continues_after_any_interruption() {
    if !has_own_mounts() {
        return;
    }
    let plan = Digest::of(b"plan");
    for form in FORMS {
        let mut is_done = false;
        for moves in 0.. {
            if is_done {
                assert!(moves > 8, "{form:?}: each file is moved in a step of its own");
                break;
            }
            let member = two_members(form, &plan.short());
            let swap = member.swap(&plan.short());
            for _ in 0..moves {
                let Some(step) = swap.next_step().expect("the next step") else {
                    is_done = true;
                    break;
                };
                swap.perform(step).expect("a step");
                let is_swapping = member.disk().data().await.swap.is_some();
                assert!(
                    is_swapping || step == SwapStep::Clear,
                    "{form:?}: the gate would let etcd start in the middle of a swap"
                );
            }
            member.disk().swap(plan, 2, 1).await.expect("the rest");
            member.disk().swap(plan, 2, 1).await.expect("once more, as after a lost answer");
            let new = Digest::of(b"new");
            let database = contents(&member.data().join("member/snap"));
            assert_eq!(database, [("db".to_owned(), new)].into(), "{form:?}, {moves}");
            assert_eq!(contents(&member.log()), [(FILES[0].to_owned(), new)].into());
            member.assert_log_in_place();
            assert_old_member_kept(&member);
            let data = member.disk().data().await;
            let belongs = Some(DataIncarnation { inc: 2, plan: Some(plan.short()) });
            assert_eq!((data.swap, data.incarnation), (None, belongs), "{form:?}, {moves}");
        }
    }
}

#[tokio::test]
#[ignore = "needs mount namespaces"]
async fn a_member_that_is_partly_moved_aside_counts_as_missing() {
    if !has_own_mounts() {
        return;
    }
    for form in FORMS {
        for moves in 1..5 {
            let member = two_members(form, "plan");
            let swap = member.swap("plan");
            (0..moves).for_each(|_| swap.perform(SwapStep::MoveOut).expect("a move"));
            assert_eq!(member.disk().data().await.log, LogState::Missing, "{form:?}, {moves}");
            member.disk().move_aside(1).await.expect("the rest");
            assert_eq!(member.disk().data().await.log, LogState::Missing, "{form:?}, {moves}");
            assert_old_member_kept(&member);
        }
    }
}

#[tokio::test]
#[ignore = "needs mount namespaces"]
async fn a_restored_member_has_its_log_where_the_lost_one_had_it() {
    if !has_own_mounts() {
        return;
    }
    for form in FORMS {
        let member = SeparateLog::new(form);
        member.with_data().await;
        let tools = member.tools();
        let file = tools.scratch().join("salvaged.db");
        tools.salvage(&file).await.expect("salvaged");
        let seat = Seat {
            id: SeatId(0),
            name: "a".to_owned(),
            peer_url: member.etcd.config.peer_url.clone(),
            client_url: member.client().to_owned(),
        };
        let plan = Plan { seats: vec![seat], ..plan(1, 0) };
        let digest = Digest::of(b"plan");
        tools.restore(&verified_file(&file), "a", &plan, digest).await.expect("restored");
        member.disk().swap(digest, 2, 1).await.expect("swapped in");
        let member_id = plan.members()[0].id;
        let expected = ExpectedMember { member_id, cluster_id: Some(plan.cluster_id()) };
        member.starts(&StartEtcd { quarantined: false, member: expected, join: None }).await;
        assert_eq!(etcdctl_ok(member.client(), &["get", "a"]).trim(), "a\nb");
    }
}

#[tokio::test]
#[ignore = "needs mount namespaces"]
async fn a_new_member_has_its_log_where_the_replaced_one_had_it() {
    if !has_own_mounts() {
        return;
    }
    for form in FORMS {
        let cluster = Cluster::start(1, &[]);
        let voter = &cluster.members[0];
        voter.put("a", "b");
        let member = SeparateLog::new(form);
        member.with_data().await;
        member
            .swap("plan")
            .perform(SwapStep::MoveOut)
            .expect("one file is moved, and then the agent ended");
        let peer_url = &member.etcd.config.peer_url;
        let url = format!("--peer-urls={peer_url}");
        let add = ["member", "add", "a", "--learner", &url, "-w", "json"];
        let added: serde_json::Value =
            serde_json::from_str(&etcdctl_ok(&voter.client, &add)).expect("JSON");
        let id = number(&added, &["member", "ID"]);
        let cluster_id = Some(ClusterId(number(&added, &["header", "cluster_id"])));
        let initial_cluster = format!("{},a={peer_url}", voter.initial_cluster);
        let join = Join { initial_cluster, token: cluster.token.clone(), existing: true };
        let expected = ExpectedMember { member_id: MemberId(id), cluster_id };
        let start = StartEtcd { quarantined: false, member: expected, join: Some(join) };
        member.etcd.exec().start(&start).await.expect("started");
        retry_etcdctl(&voter.client, &["member", "promote", &format!("{id:x}")]);
        retry_etcdctl(member.client(), &["get", "a"]);
        assert_eq!(etcdctl_ok(member.client(), &["get", "a"]).trim(), "a\nb", "{form:?}");
        member.assert_log_in_place();
    }
}
