//! Tries whether a disk takes writes. Its flags say so also while it is full, frozen or failing.

use super::volumes::nearest;
use std::{
    collections::BTreeSet,
    fs,
    io::{self, Write as _},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
    time::Duration,
};
use tokio::{sync::oneshot, time::timeout};

/// How long the write may take. etcd has lost its leader long before.
const WRITE_TIMEOUT: Duration = Duration::from_secs(15);
/// More than a restore creates. A disk may have free space and no inodes.
const FILES: usize = 32;

/// The directories that are being written to. A write to a frozen disk can't be cancelled, so each further one would leave a
/// thread.
static UNDER_WAY: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

/// Creates files without a name, and syncs a write, in `dir`, or where that would be created.
///
/// # Errors
/// What failed, or that it has not ended in time.
pub async fn try_write(dir: &Path) -> Result<(), String> {
    let place = nearest(dir).unwrap_or(dir).to_owned();
    let (name, under_way) =
        (dir.to_owned(), || UNDER_WAY.lock().unwrap_or_else(PoisonError::into_inner));
    if !under_way().insert(name.clone()) {
        return Err(format!("a write to {} has still not ended", dir.display()));
    }
    let written = in_time(WRITE_TIMEOUT, move || {
        let written = write_files(&place);
        under_way().remove(&name);
        written
    });
    written.await.map_err(|why| format!("a write to {} {why}", dir.display()))
}

fn write_files(dir: &Path) -> io::Result<()> {
    let files = (0..FILES).map(|_| tempfile::tempfile_in(dir)).collect::<io::Result<Vec<_>>>();
    let files = files.map_err(|why| match why.kind() == io::ErrorKind::StorageFull {
        true => io::Error::other(format!("{why}; `df -i` shows the free inodes")),
        false => why,
    })?;
    (&files[0]).write_all(&[0; 4096])?;
    files[0].sync_data()
}

/// A thread of its own, because the runtime would wait for one of its pool when it ends.
async fn in_time(
    limit: Duration,
    work: impl FnOnce() -> io::Result<()> + Send + 'static,
) -> Result<(), String> {
    let (sender, result) = oneshot::channel();
    std::thread::spawn(move || drop(sender.send(work())));
    match timeout(limit, result).await {
        Ok(Ok(done)) => done.map_err(|why| format!("failed: {why}")),
        Ok(Err(_)) | Err(_) => Err(format!("has not ended within {} s", limit.as_secs())),
    }
}

/// The bytes that the agent's temporary files and prepared members take up. A restore deletes or uses them.
pub fn temporary_bytes(data_dir: &Path) -> u64 {
    ["scratch", "new"].iter().map(|it| bytes_below(&data_dir.join(".requorum").join(it))).sum()
}

/// A link may lead to another disk, so it counts as nothing.
fn bytes_below(path: &Path) -> u64 {
    match fs::symlink_metadata(path) {
        Ok(found) if found.is_dir() => {
            let entries = fs::read_dir(path).into_iter().flatten().flatten();
            entries.map(|entry| bytes_below(&entry.path())).sum()
        }
        Ok(found) if found.is_file() => found.blocks() * 512,
        Ok(_) | Err(_) => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_trial_leaves_nothing_and_creates_no_directory() {
        let root = tempfile::tempdir().expect("a directory");
        for dir in [root.path().to_owned(), root.path().join("not/mounted")] {
            assert_eq!(try_write(&dir).await, Ok(()));
        }
        assert_eq!(fs::read_dir(root.path()).expect("listed").count(), 0);
    }

    #[tokio::test]
    async fn a_write_that_hangs_is_reported_at_its_deadline() {
        let (_thaw, frozen) = std::sync::mpsc::channel::<()>();
        let hung = in_time(Duration::ZERO, move || frozen.recv().map_err(io::Error::other)).await;
        assert_eq!(hung, Err("has not ended within 0 s".into()));
    }

    #[test]
    fn only_temporary_files_on_this_disk_count() {
        let (data, other) = (tempfile::tempdir().expect("one"), tempfile::tempdir().expect("two"));
        let own = data.path().join(".requorum");
        for dir in [own.join("new/plan"), own.join("old/1"), other.path().into()] {
            fs::create_dir_all(&dir).expect("created");
            fs::write(dir.join("db"), vec![1; 1 << 20]).expect("written");
        }
        std::os::unix::fs::symlink(other.path(), own.join("scratch")).expect("linked");
        assert_eq!(temporary_bytes(data.path()) >> 20, 1);
    }
}
