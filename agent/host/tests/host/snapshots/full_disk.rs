//! Tests what the agent does while its disks are full, and that it goes on once they have room.

use super::{
    bucket::Bucket,
    common::{
        Cluster, Mount,
        dirs::{Dirs, member_host, plan, verified_file},
        has_own_mounts, run,
    },
    sealed::{runner, saved},
    snapshot,
};
use agent_host::{
    disk::{Disk, swap::Swap, trial::try_write},
    systemd::permit::PermitFiles,
};
use agent_ports::{
    machine::Machine as _,
    permits::StartPermits as _,
    snapshots::{Snapshots as _, VerifiedFile},
};
use agent_runtime::driver::snapshot::keys::SnapshotKeys;
use protocol::{
    cluster::{Digest, MemberId, SeatId},
    manifest::SnapshotTrigger,
    observation::{AttemptId, PersistentState},
    plan::Plan,
    source,
    turn::{DataEffect, DraftEffect, Effect, FailureKind, Outcome, SaveRequest},
};
use rustix::fs::{FallocateFlags, fallocate, statvfs};
use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::Command,
    sync::Arc,
};

/// A small file system.
struct SmallDisk(Mount);

impl SmallDisk {
    fn mount(at: PathBuf, megabytes: u32) -> Self {
        fs::create_dir_all(&at).expect("a mount point");
        let size = format!("size={megabytes}m");
        Self(Mount::new(&["-t", "tmpfs", "-o", &size, "none"], &at))
    }

    /// Leaves this number of bytes free.
    fn fill(&self, free: u64) {
        let filler = File::create(self.0.0.join("filler")).expect("a file");
        let room = statvfs(&self.0.0).expect("a file system");
        let bytes = room.f_bavail * room.f_frsize - free;
        fallocate(filler, FallocateFlags::empty(), 0, bytes).expect("it has this much room");
    }

    fn make_room(&self) {
        fs::remove_file(self.0.0.join("filler")).expect("deleted");
    }
}

/// Everything that the agent writes to the disks of one member.
struct Writes {
    dirs: Dirs,
    permits: PermitFiles,
    file: VerifiedFile,
    plan: Plan,
}

impl Writes {
    fn disk(&self) -> Disk {
        Disk::new("s0", self.dirs.data(), self.dirs.state())
    }

    async fn memory(&self) -> PersistentState {
        self.disk().memory().await.expect("it can be read")
    }

    /// Makes each write. Returns the path that an error must name, and the error.
    async fn all(&self, inc: u64) -> Vec<(&'static str, Option<String>)> {
        let (disk, tools) = (self.disk(), self.dirs.tools());
        let text = |why: &dyn std::fmt::Display| why.to_string();
        let machine = |done: Result<(), _>| done.err().map(|why| text(&why));
        let plan = Digest::of(b"swapped");
        let restored = tools.restore(&self.file, "s0", &self.plan, Digest::of(&[inc as u8])).await;
        let salvaged = tools.salvage(&tools.scratch().join("salvaged.db")).await;
        let permitted = self.permits.prepare(None).await;
        vec![
            (
                "state/memory.json",
                machine(disk.write_fence_marker(AttemptId { inc, attempt: 1 }).await),
            ),
            ("state/memory.json", machine(disk.retire(inc).await)),
            ("state/memory.json", machine(disk.remember_opened(inc).await)),
            (
                ".requorum/incarnation.json",
                machine(disk.remember_ran(&member_host(inc, MemberId(1), "uuid:x")).await),
            ),
            (".requorum/swap.json", machine(disk.swap(plan, inc, inc - 1).await)),
            ("state/member.env", permitted.err().map(|why| text(&why))),
            (".requorum/new", restored.err().map(|why| text(&why))),
            (".requorum/scratch", salvaged.err().map(|why| text(&why))),
        ]
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_disk_with_free_space_and_few_inodes_fails_the_trial() {
    if !has_own_mounts() {
        return;
    }
    let dir = tempfile::tempdir().expect("a mount point");
    let _mounted = Mount::new(&["-t", "tmpfs", "-o", "nr_inodes=16", "none"], dir.path());
    let why = try_write(dir.path()).await.expect_err("a restore needs more files");
    assert!(why.contains("df -i"), "{why}");
}

#[tokio::test]
#[ignore = "needs root"]
async fn writes_to_a_full_disk_fail_and_succeed_once_it_has_room() {
    if !has_own_mounts() {
        return;
    }
    let cluster = Cluster::start(1, &[]);
    let file = verified_file(&snapshot(&cluster));
    let dirs = Dirs::new();
    let (state, config) = (dirs.state(), dirs.exec_config());
    let permits = PermitFiles::new("etcd.service", &state, &state.join("member.env"), config);
    let writes = Writes { dirs, permits, file, plan: plan(1, 0) };
    let disks = [SmallDisk::mount(writes.dirs.data(), 600), SmallDisk::mount(state, 1)];
    let tools = writes.dirs.tools();
    for name in ["first", "swapped"] {
        let digest = Digest::of(name.as_bytes());
        tools.restore(&writes.file, "s0", &writes.plan, digest).await.expect("restored");
    }
    Swap::new(&writes.dirs.data(), &Digest::of(b"first").short(), 1, 0).finish().expect("in place");
    let disk = writes.disk();
    disk.remember_seat("u", SeatId(0)).await.expect("written");
    disk.write_fence_marker(AttemptId { inc: 1, attempt: 1 }).await.expect("written");
    disk.remember_ran(&member_host(1, MemberId(1), "uuid:x")).await.expect("written");
    let before = (writes.memory().await, disk.data().await.incarnation);

    disks.iter().for_each(|disk| disk.fill(0));
    for (path, error) in writes.all(2).await {
        let error = error.unwrap_or_else(|| panic!("{path} was written to a full disk"));
        let has_cause = error.contains("No space left on device") || error.contains("disk is full");
        assert!(error.contains(path) && has_cause, "{path}: {error}");
    }
    assert_eq!((writes.memory().await, disk.data().await.incarnation), before);

    disks.iter().for_each(SmallDisk::make_room);
    for (path, error) in writes.all(2).await {
        assert_eq!(error, None, "{path}");
    }
    assert_eq!(writes.memory().await.fence_marker, Some(AttemptId { inc: 2, attempt: 1 }));
}

/// Otherwise the member could never be fenced, and a restore would go on without its data.
#[tokio::test]
#[ignore = "needs root"]
async fn a_member_is_fenced_although_its_volume_takes_no_writes() {
    if !has_own_mounts() {
        return;
    }
    let dirs = Dirs::new();
    let small = SmallDisk::mount(dirs.data(), 1);
    let disk = dirs.disk();
    disk.remember_seat("u", SeatId(0)).await.expect("written");
    small.fill(0);
    let marker = |attempt| AttemptId { inc: 1, attempt };
    disk.write_fence_marker(marker(1)).await.expect("the root disk has room");
    small.make_room();
    run(Command::new("mount").args(["-o", "remount,ro"]).arg(dirs.data()));
    disk.write_fence_marker(marker(2)).await.expect("the root disk can be written to");
    assert_eq!(disk.memory().await.expect("it can be read").fence_marker, Some(marker(2)));
}

/// The names of the members that were restored and not put in place.
fn restored(data: &Path) -> Vec<String> {
    let listed = fs::read_dir(data.join(".requorum/new")).expect("restored members").flatten();
    listed.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect()
}

/// Each restored member takes as much space as the whole database.
#[tokio::test]
#[ignore = "needs root"]
async fn members_of_abandoned_plans_leave_room_for_the_next_restore() {
    if !has_own_mounts() {
        return;
    }
    let (cluster, bucket, dirs) =
        (Cluster::start(1, &[]), Arc::new(Bucket::default()), Dirs::new());
    cluster.members[0].put("a", "b");
    let disk = SmallDisk::mount(dirs.data(), 400);
    let agent = runner(&cluster, &bucket, &dirs, SnapshotKeys::default());
    let manifest = saved(&agent, SaveRequest::whole(SnapshotTrigger::Hand, 1)).await;
    let source = source::from_manifest(&manifest, 0);
    let plan = Plan { source: source.clone(), ..plan(1, 0) };
    let restore = |name: &str| {
        Effect::Data(DataEffect::Restore {
            plan: Box::new(plan.clone()),
            digest: Digest::of(name.as_bytes()),
            keep_only: None,
        })
    };
    let short = |name: &str| Digest::of(name.as_bytes()).short();
    assert_eq!(agent.run(&restore("abandoned")).await, Outcome::Ok);
    let unfinished = dirs.data().join(".requorum/new").join(short("next")).join("work");
    fs::create_dir_all(&unfinished).expect("what a killed agent left");
    let file = File::create(unfinished.join("db")).expect("a file");
    fallocate(file, FallocateFlags::empty(), 0, 50 << 20).expect("it has this much room");
    disk.fill(80 << 20); // a restore needs 134 MB
    assert_eq!(agent.run(&restore("next")).await, Outcome::Ok);
    assert_eq!(restored(&dirs.data()), [short("next")]);

    // the swap of this one was begun, and then the agent ended
    let swap = Swap::new(&dirs.data(), &short("next"), 2, 1);
    let step = swap.next_step().expect("the next step").expect("there is one");
    swap.perform(step).expect("recorded");
    disk.make_room();
    assert_eq!(agent.run(&restore("later")).await, Outcome::Ok);
    assert_eq!(restored(&dirs.data()).len(), 2, "it is being put in place");
    let verified = agent.run(&Effect::Data(DataEffect::Verify(source))).await;
    assert!(matches!(verified, Outcome::NeedsEtcd(_)), "{verified:?}");
    assert_eq!(restored(&dirs.data()).len(), 2, "there is room enough");
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_draft_leaves_a_tenth_of_the_volume_free() {
    if !has_own_mounts() {
        return;
    }
    let (cluster, bucket, dirs) =
        (Cluster::start(1, &[]), Arc::new(Bucket::default()), Dirs::new());
    cluster.members[0].put("a", "b");
    let disk = SmallDisk::mount(dirs.data(), 1000);
    let agent = runner(&cluster, &bucket, &dirs, SnapshotKeys::default());
    let manifest = saved(&agent, SaveRequest::whole(SnapshotTrigger::Hand, 1)).await;
    let draft = Box::new(Plan { source: source::from_manifest(&manifest, 0), ..plan(1, 0) });
    let prepare = Effect::Draft(DraftEffect::Prepare(draft.clone()));
    let salvage = Effect::Data(DataEffect::SalvageRunning {
        inc: 1,
        cluster_id: manifest.cluster_id,
        is_local: false,
    });
    disk.fill(200 << 20); // a restore needs 134 MB
    for effect in [&prepare, &salvage] {
        let outcome = agent.run(effect).await;
        assert!(
            matches!(&outcome, Outcome::Failed(it) if it.kind == FailureKind::NoSpace),
            "{outcome:?}"
        );
    }
    let restore = Effect::Data(DataEffect::Restore {
        plan: draft.clone(),
        digest: Digest::of(b"committed"),
        keep_only: None,
    });
    assert_eq!(agent.run(&restore).await, Outcome::Ok, "after a commit all room may be used");

    disk.make_room();
    let outcome = agent.run(&prepare).await;
    assert!(matches!(outcome, Outcome::Prepared { .. }), "{outcome:?}");
    assert_eq!(restored(&dirs.data()), [draft.draft_digest().short()]);
    assert_eq!(
        agent.run(&Effect::Draft(DraftEffect::Discard { keep: None, with_local: false })).await,
        Outcome::Ok
    );
    assert_eq!(restored(&dirs.data()), [""; 0]);
}
