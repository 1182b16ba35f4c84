//! Makes a snapshot file with a checksum from the data of a stopped member.
//!
//! etcd is started on a copy with `--force-new-cluster`, applies the log and is ended; then the copy's
//! database is the snapshot. The snapshot is not read over etcd's API, which needs a login if etcd has users.
//! etcd would drop entries that the log does not show as committed, so the copy's log is changed first: all
//! its entries become committed. The member itself is never opened for writing (S16), and the copy never
//! becomes a cluster: it has the old cluster id. The copy of a learner or a removed member gets a new member id.
//!
//! Alone, etcd raises the versions in the database to its own. They are put back: in the middle of an upgrade the
//! other nodes still have an older etcd, which refuses a newer version.

use super::{
    child::run,
    failures::{self, blocking},
    scratch_member::{ScratchDir, ScratchError, ScratchMember, clear},
};
use crate::{
    etcd::db::bolt::{Database, META, Versions},
    wal::{
        log::{self, LogOwner},
        rewrite, thin_copy,
    },
};
use agent_ports::{
    sha256::Sha256,
    snapshots::{SalvagedData, SnapshotError},
};
use protocol::cluster::{ClusterId, Digest, MemberId};
use std::{
    fs::{self, File},
    io::{self, Write as _},
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    time::SystemTime,
};
use tokio::process::Command;

/// Prefix of scratch directories, by which a later salvage finds what an earlier one left.
pub(crate) const PREFIX: &str = "salvage-";

/// The copy need not survive a power loss, and flushing it takes seconds. An election has one voter, so it can be quick.
const FLAGS: [&str; 4] = [
    "--force-new-cluster",
    "--unsafe-no-fsync",
    "--heartbeat-interval=20",
    "--election-timeout=100",
];

/// Writes a snapshot of `member` to `file`. Works on a copy below `scratch`, which is on the same file
/// system. Also returns the digest of `file`.
pub(crate) async fn salvage(
    etcd_dir: &Path,
    member: &StoppedMember,
    scratch: &Path,
    file: &Path,
) -> Result<(SalvagedData, Digest), SnapshotError> {
    let leftovers = scratch.to_owned();
    blocking(move || clear(&leftovers, PREFIX)).await?;
    let mut salvaged = salvage_as(None, etcd_dir, member, scratch, file).await;
    if salvaged.as_ref().is_err_and(ScratchError::is_for_lack_of_a_vote) {
        // etcd makes a member that it does not know the only voter.
        let member_id = MemberId(uuid::Uuid::new_v4().as_u64_pair().0);
        salvaged = salvage_as(Some(member_id), etcd_dir, member, scratch, file).await;
    }
    Ok(salvaged?)
}

/// `id`: the member id of the copy, if it is not to be that of the original.
async fn salvage_as(
    id: Option<MemberId>,
    etcd_dir: &Path,
    member: &StoppedMember,
    scratch: &Path,
    file: &Path,
) -> Result<(SalvagedData, Digest), ScratchError> {
    let copy = ScratchDir::make(scratch, PREFIX)?;
    member.copy_snap_to(copy.path()).await?;
    let (log, copied) = (member.log.clone(), copy.path().join("member"));
    let wal = copied.join("wal");
    fs::create_dir_all(&wal).map_err(|why| failures::io_error(&wal.display(), &why))?;
    let (salvaged, versions, is_cut) = blocking(move || copy_committed(id, &log, &copied)).await?;
    // etcd can't be forced with a log that ends before the database, and would have nothing to apply.
    if !is_cut {
        let data_name = "a copy of this member";
        let mut etcd = ScratchMember::start(etcd_dir, &copy, copy.path(), data_name, &FLAGS)?;
        etcd.answers().await?; // or requires a user: it has applied the log by then
        etcd.close().await?;
    }
    let (database, file) = (copy.path().join("member/snap/db"), file.to_owned());
    let finished = blocking(move || {
        Database::open(&database)?.lower_versions(&versions)?;
        let sha256 = append_checksum(&database, salvaged.last.index)?;
        fs::rename(&database, &file).map(|()| sha256)
    });
    Ok((salvaged, finished.await?))
}

/// Copies a log to the copy `member` of its database, and makes all entries committed. Also returns the versions in
/// that database, and whether the log ends before it.
fn copy_committed(
    id: Option<MemberId>,
    log: &Path,
    member: &Path,
) -> io::Result<(SalvagedData, Versions, bool)> {
    let read = |database: Database| Ok((database.last_entry()?, database.versions()?));
    // if the database can't be read, etcd reports what is wrong with it
    let (applied, versions) =
        Database::open(&member.join("snap/db")).and_then(read).unwrap_or_default();
    let (in_database, applied) = (applied, applied.map_or(0, |entry| entry.index));
    let owner = id.map(|member_id| log::head_in(log).map(|head| LogOwner { member_id, ..head }));
    let owner = owner.transpose()?;
    thin_copy::copy_as(owner, log, &member.join("wal"), applied)?;
    let log = log::summary(member)?;
    let committed = log.commit.max(applied) >= log.last_index;
    // Older etcd also drops entries that the database has applied, which may include this member's promotion.
    if log.commit < log.last_index {
        rewrite::commit_all(&member.join("wal")).map_err(io::Error::other)?;
    }
    let later = in_database.filter(|it| it.index > log.last_index);
    let last = later.unwrap_or_else(|| log.last_entry());
    Ok((SalvagedData { last, committed }, versions, later.is_some()))
}

/// Writes a snapshot to `file` from the database of a member whose log is lost. `last`: the last log entry
/// that the database contains.
pub(crate) async fn salvage_database(
    member: &Path,
    file: &Path,
    last: u64,
) -> Result<(), SnapshotError> {
    let place = file.parent().unwrap_or(file).to_owned();
    blocking(move || fs::create_dir_all(place)).await?;
    copy(&[member.join("snap/db")], file).await?;
    let file = file.to_owned();
    blocking(move || append_checksum(&file, last)).await.map(drop)
}

/// The directories of a stopped member. Its log may be outside its data dir.
pub(crate) struct StoppedMember {
    pub(crate) snap: PathBuf,
    pub(crate) log: PathBuf,
}

impl StoppedMember {
    /// The member of this cluster that a restore moved to `old`, as `inc-<k>-<plan>`. Directories without a plan in
    /// their name hold members that were replaced earlier, perhaps because their data was wrong.
    pub(crate) fn replaced(old: &Path, cluster_id: ClusterId) -> io::Result<Self> {
        for entry in fs::read_dir(old)? {
            let entry = entry?;
            let has_plan =
                entry.file_name().to_string_lossy().split(['-', '.']).any(Digest::is_short);
            let (snap, log) = (entry.path().join("member/snap"), entry.path().join("member/wal"));
            if has_plan && log::head_in(&log).is_ok_and(|head| head.cluster_id == cluster_id) {
                return Ok(Self { snap, log });
            }
        }
        let why = format!("{} contains no log of etcd cluster {cluster_id}", old.display());
        Err(io::Error::new(io::ErrorKind::InvalidData, why))
    }

    /// Copies the member into a data dir.
    pub(crate) async fn copy_to(&self, data_dir: &Path) -> Result<(), SnapshotError> {
        self.copy_snap_to(data_dir).await?;
        copy_files(&self.log, &data_dir.join("member/wal")).await
    }

    /// Copies all but the log.
    async fn copy_snap_to(&self, data_dir: &Path) -> Result<(), SnapshotError> {
        if self.snap.exists() {
            copy_files(&self.snap, &data_dir.join("member/snap")).await?;
        }
        Ok(())
    }
}

async fn copy_files(from: &Path, to: &Path) -> Result<(), SnapshotError> {
    fs::create_dir_all(to).map_err(|why| failures::io_error(&to.display(), &why))?;
    let listed = fs::read_dir(from).and_then(Iterator::collect::<io::Result<Vec<_>>>);
    let listed = listed.map_err(|why| failures::io_error(&from.display(), &why))?;
    let files = listed.into_iter().map(|entry| entry.path()).filter(|path| path.is_file());
    copy(&files.collect::<Vec<_>>(), to).await
}

/// Copies files, without reading them if the file system can share blocks (XFS, btrfs). Links are followed,
/// so that etcd can't write to the member through its copy.
///
/// # Errors
/// A file was written to meanwhile: etcd was started, and the copy is a mixture of old and new.
async fn copy(files: &[PathBuf], to: &Path) -> Result<(), SnapshotError> {
    let Some(first) = files.first() else { return Ok(()) };
    let before = sizes_and_times(files)?;
    let mut command = Command::new("cp");
    command.args(["-a", "--dereference", "--reflink=auto", "--sparse=auto", "--"]).args(files);
    command.arg(to).env("LC_ALL", "C");
    let out = run(&mut command).await?;
    if out.status.success() {
        if sizes_and_times(files)? == before {
            return Ok(());
        }
        let text =
            format!("{} changed while it was being copied: is etcd running?", first.display());
        return Err(SnapshotError::Failed(text));
    }
    let printed = String::from_utf8_lossy(&out.stderr);
    let text = format!("{} can't be copied: {}", first.display(), printed.trim());
    if printed.contains("No space left on device") || printed.contains("Disk quota exceeded") {
        Err(SnapshotError::NoSpace(text))
    } else {
        Err(SnapshotError::Failed(text))
    }
}

/// Sizes and times of files, by which a write to them is noticed.
fn sizes_and_times(files: &[PathBuf]) -> Result<Vec<(u64, SystemTime)>, SnapshotError> {
    let state = |file: &PathBuf| {
        let found = fs::metadata(file).and_then(|found| Ok((found.len(), found.modified()?)));
        found.map_err(|why| failures::io_error(&file.display(), &why))
    };
    files.iter().map(state).collect()
}

/// Turns a database into a snapshot file as etcd's API sends it: the pages in use, followed by their SHA-256.
/// Returns the digest of both.
fn append_checksum(path: &Path, last: u64) -> io::Result<Digest> {
    let database = Database::open(path)?;
    let ends = database.last_entry()?.map_or(0, |entry| entry.index);
    if ends < last {
        let why = format!("etcd exited before writing entry {last}; the copy ends at {ends}");
        return Err(io::Error::other(why));
    }
    let file = File::options().read(true).write(true).open(path)?;
    file.set_len(database.used())?;
    // Snapshots are known by their digest, so a second salvage must not have that of a first one that was damaged in
    // the bucket. bbolt does not read the rest of a meta page.
    file.write_all_at(uuid::Uuid::new_v4().as_bytes(), META as u64)?;
    let mut sha = Sha256::default();
    io::copy(&mut io::BufReader::with_capacity(1 << 20, &file), &mut sha)?;
    let trailer = sha.digest().0;
    (&file).write_all(&trailer)?;
    sha.update(&trailer);
    Ok(sha.digest())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    };

    /// If etcd is started during the copy, etcd may refuse the copy, and intact data would count as damaged.
    #[tokio::test]
    async fn a_copy_of_files_that_are_written_to_is_refused() {
        let dir = tempfile::tempdir().expect("a directory");
        let (database, to) = (dir.path().join("db"), dir.path().join("copy"));
        fs::write(&database, vec![7; 32 << 20]).expect("a database");
        let files = [database.clone()];
        copy(&files, &to).await.expect("nothing writes");
        let copied = Arc::new(AtomicBool::new(false));
        let mut file = File::options().append(true).open(&database).expect("opened");
        let ended = Arc::clone(&copied);
        let etcd = std::thread::spawn(move || {
            while !ended.load(Ordering::Relaxed) {
                file.write_all(b"it runs").expect("written");
            }
        });
        let refused = copy(&files, &to).await;
        copied.store(true, Ordering::Relaxed);
        etcd.join().expect("it ends");
        assert!(matches!(refused, Err(SnapshotError::Failed(why)) if why.contains("changed")));
    }
}
