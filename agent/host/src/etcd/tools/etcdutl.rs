//! Checks, restores, salvages and rehearses snapshot files with etcd's own tools. All files are made below
//! `<data dir>/.requorum`, on the data's own file system: restores in `new/<plan>`, the rest in `scratch`.
//!
//! If a tool crashes on a file, the file is bad. If a tool can't be run, or is killed, nothing is known about
//! the file.

use super::{
    child::run,
    failures::{blocking, reported_version, tool_error},
    fresh_digest::FreshDigest,
    opening,
    rehearsal::{self, RehearsalRun},
    salvage::{self, StoppedMember},
    scratch_member::{self, ScratchDir},
};
use crate::{
    disk::{
        durable,
        log_dir::LogDir,
        swap::{SwapPaths, is_restored_for},
    },
    etcd::db::{
        bolt::Database,
        key_space,
        past_keys::{self, FileKeys},
    },
};
use agent_ports::{
    chunk_source::{ChunkSource, SizeAndDigest},
    keys::KeyHistory,
    local_file::LocalFile,
    sha256::Sha256,
    snapshots::{
        InspectedSnapshot, RecordedContent, RehearsalResult, RestoredMember, SalvagedData,
        SnapshotError, Snapshots, VerifiedFile, supports_restore,
    },
};
use async_trait::async_trait;
use protocol::{
    cluster::{ClusterId, Digest, Seat},
    plan::Plan,
};
use serde::Deserialize;
use std::{
    ffi::OsStr,
    fs::{self, File},
    io::{self, BufReader, Read, Write as _},
    path::{Path, PathBuf},
    process::Output,
    sync::Arc,
};
use tokio::process::Command;

/// Length of the trailer of a snapshot that was read over the API: the SHA-256 of all bytes before it.
/// bbolt's pages are multiples of 512 bytes, so a remainder of 32 shows that there is one
/// ([SRC] etcdutl/snapshot/v3_snapshot.go hasChecksum).
const TRAILER: u64 = 32;

/// etcd's tools, for one data dir.
#[derive(Clone, Debug)]
pub struct Etcdutl {
    etcd_dir: PathBuf,
    data_dir: PathBuf,
    paths: SwapPaths,
    log: LogDir,
    fresh: FreshDigest,
    /// The manifest of etcd's pod, and the scratch directory for while that is missing.
    pod: Option<(PathBuf, PathBuf)>,
}

/// The trailer of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Trailer {
    Valid,
    Absent,
}

/// What `etcdutl snapshot status -w json` prints, as far as it is used.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Status {
    revision: u64,
    total_key: u64,
}

impl Etcdutl {
    /// `etcd_dir`: directory of `etcd`, `etcdctl` and `etcdutl`. `data_dir`: etcd's `--data-dir`.
    pub fn new(etcd_dir: impl Into<PathBuf>, data_dir: impl Into<PathBuf>) -> Self {
        let data_dir = data_dir.into();
        let log = LogDir::new(&data_dir, None);
        let paths = SwapPaths::new(&data_dir, log.clone());
        let (etcd_dir, fresh) = (etcd_dir.into(), FreshDigest::default());
        Self { etcd_dir, data_dir, paths, log, fresh, pod: None }
    }

    /// The same for a static pod. While its manifest is missing, an empty data dir stays empty for `kubeadm init`.
    #[must_use]
    pub fn of_pod(self, manifest: &Path, state_dir: &Path) -> Self {
        Self { pod: Some((manifest.into(), state_dir.join("scratch"))), ..self }
    }

    /// The same, for a member whose log may be outside its data dir.
    #[must_use]
    pub fn with_log_dir(self, log: LogDir) -> Self {
        Self { paths: SwapPaths::new(&self.data_dir, log.clone()), log, ..self }
    }

    /// The files of the stopped member. If its log is missing, a test of etcd on a copy would prove nothing
    /// about the member.
    fn member(&self) -> Result<StoppedMember, SnapshotError> {
        let none = || format!("{} contains no etcd log", self.data_dir.display());
        let found = self.log.find().map_err(|why| SnapshotError::Failed(why.to_string()))?;
        let log = found.ok_or_else(|| SnapshotError::Failed(none()))?;
        Ok(StoppedMember { snap: self.paths.member().join("snap"), log })
    }

    async fn etcdutl<I: AsRef<OsStr>>(
        &self,
        arguments: impl IntoIterator<Item = I>,
    ) -> Result<Output, SnapshotError> {
        run(Command::new(self.etcd_dir.join("etcdutl")).args(arguments)).await
    }

    /// Refuses a version that would ignore or reject the flags that a restore needs.
    async fn check_version(&self, tool: &str, version_argument: &str) -> Result<(), SnapshotError> {
        let path = self.etcd_dir.join(tool);
        let version = reported_version(&path, version_argument).await?;
        if supports_restore(&version) {
            return Ok(());
        }
        // 3.5.10 is accepted, but can't start restored members
        let found = if version.is_empty() { "of an unknown version" } else { &version };
        let text = format!("{} is {found}; install 3.5.13 or later", path.display());
        Err(SnapshotError::Failed(text))
    }

    /// Restores into an empty directory, and makes the result durable.
    async fn restore_into(
        &self,
        dir: &Path,
        file: &Path,
        seat: &Seat,
        plan: &Plan,
    ) -> Result<(), SnapshotError> {
        let work = dir.join("work");
        let mut command = Command::new(self.etcd_dir.join("etcdutl"));
        // The file's digest was checked already, and the hash check would take a quarter of the restore's
        // time.
        command.args(["snapshot", "restore", "--skip-hash-check"]).arg(file);
        command.args(["--name", &seat.name, "--initial-advertise-peer-urls", &seat.peer_url]);
        command.args(["--initial-cluster", &plan.initial_cluster()]);
        command.args(["--initial-cluster-token", &plan.token, "--data-dir"]).arg(&work);
        if plan.source.bump > 0 {
            command.args(["--bump-revision", &plan.source.bump.to_string(), "--mark-compacted"]);
        }
        let out = run(&mut command).await?;
        if !out.status.success() {
            let doing = format!("etcdutl snapshot restore to {}", work.display());
            return Err(tool_error(&doing, &out));
        }
        let (dir, seat_name) = (dir.to_owned(), seat.name.clone());
        blocking(move || finish_restore(&dir, &seat_name)).await
    }
}

#[async_trait]
impl Snapshots for Etcdutl {
    async fn tools(&self) -> Result<(), SnapshotError> {
        self.check_version("etcd", "--version").await?;
        self.check_version("etcdctl", "version").await?;
        self.check_version("etcdutl", "version").await
    }

    async fn inspect(&self, file: &Path) -> Result<InspectedSnapshot, SnapshotError> {
        let path = file.to_owned();
        let checked = blocking(move || {
            let trailer = check_trailer(&path)?;
            // Without a valid meta page etcdutl refuses the file at once.
            Database::open(&path).map_or(Ok(()), |it| it.check_page_counts()).map(|()| trailer)
        });
        let trailer = checked.await?;
        let arguments = ["snapshot", "status", "-w", "json"].map(OsStr::new);
        let out = self.etcdutl(arguments.into_iter().chain([file.as_os_str()])).await?;
        if !out.status.success() {
            return Err(tool_error("etcdutl snapshot status", &out));
        }
        let status: Status = serde_json::from_slice(&out.stdout).map_err(|why| {
            SnapshotError::Failed(format!(
                "the output of etcdutl snapshot status can't be parsed: {why}"
            ))
        })?;
        // etcdutl 3.5 prints no version. A file that it accepts is not refused here.
        let path = file.to_owned();
        let versions = blocking(move || Database::open(&path)?.versions()).await;
        Ok(InspectedSnapshot {
            revision: status.revision,
            total_keys: status.total_key,
            trailer_matches: trailer == Trailer::Valid,
            min_etcd: versions.ok().and_then(|versions| versions.min_etcd()),
        })
    }

    /// `etcdutl snapshot status` would read the file page by page, which takes long if it is not in the page cache.
    async fn inspect_salvaged(&self, file: &Path) -> Result<InspectedSnapshot, SnapshotError> {
        let (path, waiting) = (file.to_owned(), Arc::new(()));
        let caller = Arc::downgrade(&waiting);
        match blocking(move || key_space::inspect(&path, &caller)).await {
            Ok(inspected) => Ok(inspected),
            Err(_) => self.inspect(file).await, // etcdutl has no limit for the size of a page
        }
    }

    async fn keys(&self, file: &VerifiedFile) -> Result<Box<dyn KeyHistory>, SnapshotError> {
        let path = file.path().to_owned();
        Ok(Box::new(FileKeys(Arc::new(blocking(move || Database::open(&path)).await?))))
    }

    async fn rewind(&self, file: &Path, revision: u64) -> Result<u64, SnapshotError> {
        let dir = ScratchDir::make(&self.scratch(), past_keys::PREFIX)?;
        let (file, snap) = (file.to_owned(), dir.path().join("member/snap"));
        let (from, database) = (file.clone(), snap.join("db"));
        let rewound = blocking(move || {
            fs::create_dir_all(&snap)?;
            fs::rename(from, snap.join("db"))?;
            past_keys::rewind(&snap.join("db"), revision)
        });
        let left_out = rewound.await?;
        let arguments = ["defrag", "--data-dir"].map(OsStr::new);
        let out = self.etcdutl(arguments.into_iter().chain([dir.path().as_os_str()])).await?;
        if !out.status.success() {
            return Err(tool_error("etcdutl defrag", &out));
        }
        let finished = blocking(move || {
            let used = Database::open(&database)?.used();
            let mut whole = File::options().read(true).write(true).open(&database)?;
            whole.set_len(used)?;
            let mut sha = Sha256::default();
            io::copy(&mut whole, &mut sha)?;
            whole.write_all(&sha.digest().0)?;
            fs::rename(database, file)
        });
        finished.await.map(|()| left_out)
    }

    async fn restore(
        &self,
        file: &VerifiedFile,
        name: &str,
        plan: &Plan,
        digest: Digest,
    ) -> Result<(), SnapshotError> {
        let seat =
            plan.seats.iter().find(|seat| seat.name == name).ok_or_else(|| {
                SnapshotError::Failed(format!("the plan has no seat named {name:?}"))
            })?;
        let dir = self.paths.new_of(&digest.short());
        let (fresh, seat_name) = (dir.clone(), name.to_owned());
        if blocking(move || prepare_restore(&fresh, &seat_name)).await? {
            return Ok(());
        }
        self.check_version("etcdutl", "version").await?;
        self.restore_into(&dir, file.path(), seat, plan).await
    }

    async fn compare_restored(
        &self,
        file: &VerifiedFile,
        plan: &Plan,
        digest: Digest,
    ) -> Result<RestoredMember, SnapshotError> {
        let (snapshot, source) = (file.path().to_owned(), plan.source.clone());
        let restored = self.paths.new_of(&digest.short()).join("member/snap/db");
        let waiting = Arc::new(());
        let caller = Arc::downgrade(&waiting);
        blocking(move || key_space::compare(&snapshot, &restored, &source, &caller)).await
    }

    async fn salvage(&self, file: &Path) -> Result<SalvagedData, SnapshotError> {
        let (salvaged, sha256) =
            salvage::salvage(&self.etcd_dir, &self.member()?, &self.scratch(), file).await?;
        self.fresh.set(file, sha256);
        Ok(salvaged)
    }

    fn known_digest(&self, file: &Path) -> Option<SizeAndDigest> {
        self.fresh.of(file)
    }

    async fn salvage_replaced(
        &self,
        cluster_id: ClusterId,
        file: &Path,
    ) -> Result<SalvagedData, SnapshotError> {
        let old = self.paths.own().join("old");
        let member = blocking(move || StoppedMember::replaced(&old, cluster_id)).await?;
        Ok(salvage::salvage(&self.etcd_dir, &member, &self.scratch(), file).await?.0)
    }

    async fn salvage_database(&self, file: &Path, last: u64) -> Result<(), SnapshotError> {
        salvage::salvage_database(&self.data_dir.join("member"), file, last).await
    }

    async fn open_copy(&self) -> Result<(), SnapshotError> {
        opening::check_starts(&self.etcd_dir, &self.member()?, &self.scratch()).await
    }

    async fn rehearse(
        &self,
        file: &Path,
        expected: &RecordedContent,
    ) -> Result<RehearsalResult, SnapshotError> {
        self.check_version("etcdutl", "version").await?;
        let inside = self.inspect(file).await?.revision;
        let (etcd_dir, scratch) = (&self.etcd_dir, &self.scratch());
        RehearsalRun { etcd_dir, scratch, file, inside, expected }.run().await
    }

    async fn read_chunks(&self, file: &Path) -> Result<Box<dyn ChunkSource>, SnapshotError> {
        let file = LocalFile::open(file).await.map_err(SnapshotError::Failed)?;
        Ok(Box::new(file))
    }

    fn free_space(&self) -> Option<u64> {
        let stats = rustix::fs::statvfs(&self.data_dir).ok()?;
        Some(stats.f_bavail.saturating_mul(stats.f_frsize))
    }

    fn free_memory(&self) -> Option<u64> {
        let facts = fs::read_to_string("/proc/meminfo").ok()?;
        let line = facts.lines().find_map(|line| line.strip_prefix("MemAvailable:"))?;
        line.trim_end_matches("kB").trim().parse::<u64>().ok()?.checked_mul(1024)
    }

    fn volume_size(&self) -> Option<u64> {
        let stats = rustix::fs::statvfs(&self.data_dir).ok()?;
        Some(stats.f_blocks.saturating_mul(stats.f_frsize))
    }

    fn scratch(&self) -> PathBuf {
        let dir = match &self.pod {
            Some((manifest, spare)) if !manifest.exists() && !self.paths.own().exists() => {
                spare.clone()
            }
            _ => self.paths.own().join("scratch"),
        };
        if let Err(why) = durable::make_dirs(&dir) {
            tracing::warn!(%why, dir = %dir.display(), "can't create the scratch directory");
        }
        dir
    }

    async fn clear_scratch(&self) -> Result<(), SnapshotError> {
        let dir = self.paths.own().join("scratch");
        if let Err(why) = self.paths.delete_incomplete() {
            tracing::warn!("can't delete the files of an interrupted restore: {why}");
        }
        let spare = self.pod.as_ref().map(|it| it.1.clone());
        blocking(move || spare.iter().chain([&dir]).try_for_each(|it| clear_scratch(it))).await
    }
}

/// Deletes what agents left in the scratch directory. An operator may have put a link to another disk in its
/// place, so anything else stays.
fn clear_scratch(dir: &Path) -> io::Result<()> {
    for prefix in [salvage::PREFIX, opening::PREFIX, rehearsal::PREFIX, past_keys::PREFIX] {
        scratch_member::clear(dir, prefix)?;
    }
    if !durable::exists(dir)? {
        return Ok(());
    }
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        let stem = path.file_stem().and_then(OsStr::to_str).unwrap_or_default();
        let is_ours = uuid::Uuid::try_parse(stem).is_ok();
        if is_ours && path.extension().is_some_and(|extension| extension == "db") {
            fs::remove_file(path)?;
        }
    }
    Ok(())
}

/// Makes an empty directory for a restore. `true`: the restore is there already, complete and for this seat.
/// Removes what a crash left incomplete, and what another seat's machine restored on this volume: it is only
/// a copy.
fn prepare_restore(dir: &Path, name: &str) -> io::Result<bool> {
    if is_restored_for(dir, name)? {
        return Ok(true);
    }
    match fs::remove_dir_all(dir) {
        Err(why) if why.kind() != io::ErrorKind::NotFound => return Err(why),
        Ok(()) | Err(_) => {}
    }
    durable::make_dirs(dir)?;
    Ok(false)
}

/// etcdutl fsyncs the files of the log, but neither `snap/` nor the directories.
fn finish_restore(dir: &Path, name: &str) -> io::Result<()> {
    let work = dir.join("work");
    Database::open(&work.join("member/snap/db"))?.reset_early_cluster_version()?;
    durable::sync_tree(&work)?;
    durable::rename(&work.join("member"), &dir.join("member"))?;
    fs::remove_dir(&work)?;
    durable::write(&dir.join("complete"), format!("{name}\n").as_bytes())
}

/// Compares a file with its own trailer. If they do not match, the kind of the error is `InvalidData`.
fn check_trailer(file: &Path) -> io::Result<Trailer> {
    let bad = |why: &str| io::Error::new(io::ErrorKind::InvalidData, why);
    let opened = File::open(file)?;
    let size = opened.metadata()?.len();
    match size % 512 {
        0 if size > 0 => return Ok(Trailer::Absent),
        TRAILER if size > TRAILER => {}
        _ => return Err(bad("the file is not a snapshot, or it is truncated")),
    }
    let mut reader = BufReader::with_capacity(1 << 20, opened);
    let mut sha = Sha256::default();
    io::copy(&mut reader.by_ref().take(size - TRAILER), &mut sha)?;
    let mut trailer = Vec::new();
    reader.read_to_end(&mut trailer)?;
    if sha.digest().0[..] != trailer {
        return Err(bad("the file does not match its checksum"));
    }
    Ok(Trailer::Valid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_agents_left_is_deleted() {
        let root = tempfile::tempdir().expect("a directory");
        let (target, scratch) = (root.path().join("big"), root.path().join("scratch"));
        fs::create_dir_all(target.join("salvage-1/member")).expect("a copy of a member");
        fs::create_dir(target.join("photos")).expect("a directory of somebody else");
        for name in ["photos/1.db", "own.db", "67e55044-10b1-426f-9247-bb680e5fe0c8.db"] {
            fs::write(target.join(name), "x").expect("a file");
        }
        std::os::unix::fs::symlink(&target, &scratch).expect("a link");
        clear_scratch(&scratch).expect("cleared");
        let mut left: Vec<_> = fs::read_dir(&target)
            .expect("it is there")
            .map(|entry| entry.expect("an entry").file_name())
            .collect();
        left.sort();
        assert_eq!(left, ["own.db", "photos"]);
        assert!(target.join("photos/1.db").exists());
    }

    #[test]
    fn a_complete_restore_is_removed_only_if_it_is_for_another_seat() {
        let root = tempfile::tempdir().expect("a directory");
        let dir = root.path().join("plan");
        let restored = |mark: &[u8]| {
            fs::create_dir_all(dir.join("member")).expect("a member");
            fs::write(dir.join("complete"), mark).expect("its mark");
        };
        restored(b"a\n");
        assert!(prepare_restore(&dir, "a").expect("it can be read"));
        fs::remove_file(dir.join("complete")).expect("removed");
        fs::create_dir(dir.join("complete")).expect("a mark that can't be read");
        assert!(prepare_restore(&dir, "a").is_err());
        assert!(dir.join("member").exists(), "it may be for this seat");
        fs::remove_dir(dir.join("complete")).expect("removed");
        restored(b"b\n");
        assert!(!prepare_restore(&dir, "a").expect("it can be read"));
        assert!(!dir.join("member").exists(), "it was for another seat");
    }
}
