//! Writes, renames and removes files. When a call returns, the change would survive a power loss, which a
//! fence marker requires (A2): a new file is fsynced before it gets its name, and the directory with the name
//! is fsynced after that. A crash in between leaves the old state or the new one, and perhaps a `.tmp` file
//! that the next write replaces.

use agent_ports::limits::{self, FILE_MAX};
use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};
use std::{
    fs::{self, DirBuilder, File},
    io::{self, Write},
    os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, lchown},
    path::Path,
};

/// Reads a file; `None` only if the file system reports that there is no such file.
pub(crate) fn read(path: &Path) -> io::Result<Option<Vec<u8>>> {
    match limits::read(path, FILE_MAX) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(why) if why.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(why) => Err(why),
    }
}

/// Replaces a file, readable by its owner only. Makes its directory if necessary.
pub(crate) fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    write_unless(path, bytes, || None)
}

/// The same, unless `objection` returns a reason. A volume that is mounted after that check lacks the temporary file,
/// so the write can't go to a volume that was not checked.
pub(crate) fn write_unless(
    path: &Path,
    bytes: &[u8],
    objection: impl FnOnce() -> Option<&'static str>,
) -> io::Result<()> {
    let dir = parent(path)?;
    make_dirs(dir)?;
    let temporary = path.with_extension("tmp");
    let mut file =
        File::options().write(true).create(true).truncate(true).mode(0o600).open(&temporary)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    if let Some(why) = objection() {
        remove(&temporary)?;
        return Err(io::Error::other(why));
    }
    fs::rename(&temporary, path)?;
    sync_dir(dir)
}

/// Removes a file. It is no error if there is none.
pub(crate) fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Ok(()) => sync_dir(parent(path)?),
        Err(why) if why.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(why) => Err(why),
    }
}

/// Renames inside one file system. The target must not exist, and its directory must.
pub(crate) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync_dir(parent(to)?)?;
    sync_dir(parent(from)?)
}

/// Moves a file, also to another file system. After a crash it is in one of the two places, or complete in
/// both: then it is moved again.
pub(crate) fn move_file(from: &Path, to: &Path) -> io::Result<()> {
    match rename(from, to) {
        Err(why) if why.kind() == io::ErrorKind::CrossesDevices => {}
        renamed => return renamed,
    }
    let temporary = to.with_extension("tmp"); // etcd does not take it for a log file
    fs::copy(from, &temporary)?;
    let owner = fs::metadata(from)?;
    lchown(&temporary, Some(owner.uid()), Some(owner.gid()))?;
    File::open(&temporary)?.sync_all()?;
    fs::rename(&temporary, to)?;
    sync_dir(parent(to)?)?;
    remove(from)
}

/// Makes a directory and its parents, each 0700, as etcd requires it of its own.
pub(crate) fn make_dirs(dir: &Path) -> io::Result<()> {
    if dir.is_dir() {
        return Ok(());
    }
    let above = parent(dir)?;
    make_dirs(above)?;
    match DirBuilder::new().mode(0o700).create(dir) {
        Ok(()) => sync_dir(above),
        Err(why) if why.kind() == io::ErrorKind::AlreadyExists && dir.is_dir() => Ok(()),
        Err(why) => Err(why),
    }
}

/// Gives a tree the same owner as `like`, durably: etcd may run as a user of its own, and what an agent
/// restores as root belongs to root.
pub(crate) fn give(tree: &Path, like: &Path) -> io::Result<()> {
    let owner = fs::metadata(like)?;
    let is_given = |path: &Path| -> io::Result<bool> {
        let found = path.symlink_metadata()?;
        Ok((found.uid(), found.gid()) == (owner.uid(), owner.gid()))
    };
    if give_below(tree, &is_given, (owner.uid(), owner.gid()))? {
        sync_tree(tree)?;
    }
    Ok(())
}

/// Returns whether anything had another owner.
fn give_below(
    path: &Path,
    is_given: &impl Fn(&Path) -> io::Result<bool>,
    (uid, gid): (u32, u32),
) -> io::Result<bool> {
    let mut changed = !is_given(path)?;
    if changed {
        lchown(path, Some(uid), Some(gid))?;
    }
    if path.symlink_metadata()?.is_dir() {
        for entry in fs::read_dir(path)? {
            changed |= give_below(&entry?.path(), is_given, (uid, gid))?;
        }
    }
    Ok(changed)
}

/// Fsyncs every file and directory below `dir`, and `dir`.
pub(crate) fn sync_tree(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let kind = entry.file_type()?;
        if kind.is_dir() {
            sync_tree(&entry.path())?;
        } else if kind.is_file() {
            File::open(entry.path())?.sync_all()?;
        }
    }
    sync_dir(dir)
}

/// Makes the entries of `dir` durable.
pub(crate) fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// Whether something exists at `path`; `Err`: that can't be read.
pub(crate) fn exists(path: &Path) -> io::Result<bool> {
    match path.symlink_metadata() {
        Ok(_) => Ok(true),
        Err(why) if why.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(why) => Err(why),
    }
}

/// Whether something is mounted at a directory. Kernels before 5.8 do not report a mount of the same file
/// system.
pub(crate) fn is_mount(dir: &Path) -> io::Result<bool> {
    let found = statx(CWD, dir, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::BASIC_STATS)?;
    let is_root = found.stx_attributes.contains(StatxAttributes::MOUNT_ROOT);
    Ok(is_root || fs::metadata(dir)?.dev() != fs::metadata(parent(dir)?)?.dev())
}

/// Whether the disk is read-only or full.
pub(crate) fn takes_no_writes(why: &io::Error) -> bool {
    is_full(why) || why.kind() == io::ErrorKind::ReadOnlyFilesystem
}

/// Whether the disk, or this user's quota, is full.
pub(crate) fn is_full(why: &io::Error) -> bool {
    matches!(why.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

fn parent(path: &Path) -> io::Result<&Path> {
    let found =
        path.parent().map(|dir| if dir.as_os_str().is_empty() { Path::new(".") } else { dir });
    found.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "the root has no parent"))
}

/// Size in bytes above which a new log file is begun.
const LOG_MAX: u64 = 64 << 20;

/// Renames a log file that has grown large. One older file is kept.
pub(crate) fn rotate_log(log: &Path) -> io::Result<()> {
    match fs::metadata(log) {
        Ok(found) if found.len() > LOG_MAX => fs::rename(log, log.with_extension("log.1")),
        Err(why) if why.kind() != io::ErrorKind::NotFound => Err(why),
        Ok(_) | Err(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_that_appears_after_the_check_is_not_written() -> io::Result<()> {
        let root = tempfile::tempdir()?;
        let [data, volume, hidden] = ["data", "volume", "hidden"].map(|it| root.path().join(it));
        write(&volume.join("note"), b"old")?;
        let mounts = || {
            fs::rename(&data, &hidden).and_then(|()| fs::rename(&volume, &data)).expect("renamed");
            None
        };
        assert!(write_unless(&data.join("note"), b"new", mounts).is_err());
        assert_eq!(fs::read(data.join("note"))?, b"old");
        Ok(())
    }
}
