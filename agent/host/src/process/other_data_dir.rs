//! Remembers that this node's etcd ran in another data directory
//! (docs/protocol/diverged-data.md#another-data-directory).
//!
//! That directory may hold acknowledged writes, so the note outlasts the process and the agent. It is a symbolic link,
//! which can be made on a full disk. The link's own time is when the database there was last written, which is still
//! known after the directory was unmounted.

use crate::{disk::durable::sync_dir, process::exec_config::ExecConfig, wal::log};
use protocol::{
    cluster::{ClusterId, MemberId},
    divergence::{DirectoryEnd, OtherDataDir},
};
use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, utimensat};
use std::{
    fs, io,
    os::unix::fs::{MetadataExt as _, symlink},
    path::{Path, PathBuf},
};

pub(crate) struct DataDirNotes<'a> {
    link: PathBuf,
    /// Links to the last configured directory that had a member.
    previous: PathBuf,
    own: &'a Path,
    is_log_apart: bool,
}

impl<'a> DataDirNotes<'a> {
    pub(crate) fn of(config: &'a ExecConfig) -> Self {
        let [link, previous] =
            ["other-data-dir", "data-dir"].map(|name| config.state_dir.join(name));
        Self { link, previous, own: &config.data_dir, is_log_apart: config.log_dir().is_apart() }
    }

    /// An earlier note stays until its directory has been dealt with.
    pub(crate) fn note(&self, dir: &Path) {
        if self.noted().is_none()
            && let Err(why) = relink(&self.link, dir)
        {
            tracing::warn!(%why, dir = %dir.display(), "can't record that etcd runs in another data directory");
        }
    }

    /// Removes a note whose directory has no member. Until etcd runs in its own directory again, the other one may
    /// only be unmounted.
    pub(crate) fn runs_in_own(&self) {
        if fs::read_link(&self.link).is_ok_and(|dir| !dir.join("member").exists()) {
            drop(fs::remove_file(&self.link)); // the next observation tries again
        }
    }

    /// The directory, until its `member` is renamed or moved into the configured one.
    pub(crate) fn read(&self) -> Option<OtherDataDir> {
        self.follow_setting();
        if let Some(dir) = self.noted() {
            stamp(&self.link);
            let is_movable = dir.join("member/wal").is_dir() && !self.is_log_apart;
            return Some(OtherDataDir::new(dir.display().to_string(), is_movable));
        }
        let dir = fs::read_link(&self.link).ok()?;
        // A `member` that was renamed in place was given up. Without one, the volume may only be unmounted.
        let is_renamed = |entry: fs::DirEntry| entry.path().join("snap/db").exists();
        let is_there = fs::read_dir(&dir).is_ok_and(|all| all.flatten().any(is_renamed));
        (!is_there && self.is_behind(&self.link))
            .then(|| OtherDataDir::missing(dir.display().to_string()))
    }

    fn noted(&self) -> Option<PathBuf> {
        let dir = fs::read_link(&self.link).ok()?;
        let id = |dir: &Path| fs::metadata(dir.join("member")).map(|it| (it.dev(), it.ino()));
        match id(&dir) {
            Err(why) if why.kind() == io::ErrorKind::NotFound => None,
            Ok(other) if id(self.own).is_ok_and(|own| own == other) => None,
            Ok(_) | Err(_) => Some(dir),
        }
    }

    /// Notes the previous data directory if the setting has changed to one that may lack its writes.
    fn follow_setting(&self) {
        // The setting may name a link, which an operator may point elsewhere.
        let Some(own) = written(self.own).and_then(|_| self.own.canonicalize().ok()) else {
            return; // the setting may be mistyped, or the volume not mounted
        };
        if !fs::read_link(&self.previous).is_ok_and(|previous| previous == own) {
            stamp(&self.previous);
            if self.is_behind(&self.previous)
                && (self.noted().is_some() || fs::rename(&self.previous, &self.link).is_err())
            {
                return; // the next observation tries again
            }
            drop(relink(&self.previous, &own)); // the state directory need not exist yet
        }
        stamp(&self.previous);
    }

    /// Whether the configured directory may lack writes of the linked one.
    fn is_behind(&self, link: &Path) -> bool {
        let stamped = fs::symlink_metadata(link).ok().map(|it| it.mtime());
        let other = log_end(link);
        let own = other.and_then(|_| log_end(self.own)); // reading a log takes time
        DirectoryEnd::new(written(self.own), own).is_behind(&DirectoryEnd::new(stamped, other))
    }
}

fn log_end(dir: &Path) -> Option<((ClusterId, MemberId), u64)> {
    let member = dir.join("member");
    let owner = log::head(&member).ok()?;
    Some(((owner.cluster_id, owner.member_id), log::last_index(&member).ok()?.unwrap_or(0)))
}

/// When the database in a data directory was last written, in seconds since 1970.
fn written(dir: &Path) -> Option<i64> {
    fs::metadata(dir.join("member/snap/db")).ok().map(|it| it.mtime())
}

/// Gives a link the time of the database behind it.
fn stamp(link: &Path) {
    let stamped = fs::symlink_metadata(link).ok().map(|it| it.mtime());
    if let Some(tv_sec) = written(link).filter(|it| Some(*it) != stamped) {
        let time = Timespec { tv_sec, tv_nsec: 0 };
        let times = Timestamps { last_access: time, last_modification: time };
        _ = utimensat(CWD, link, &times, AtFlags::SYMLINK_NOFOLLOW); // the next observation tries again
    }
}

fn relink(link: &Path, target: &Path) -> io::Result<()> {
    let new = link.with_extension("new");
    drop(fs::remove_file(&new)); // left by a crash
    symlink(target, &new)?;
    stamp(&new);
    fs::rename(new, link)?;
    link.parent().map_or(Ok(()), sync_dir)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::{Duration, UNIX_EPOCH};

    #[test]
    fn a_crash_while_the_setting_is_followed_does_not_lose_the_newer_directory() {
        // What a crash may leave: nothing yet, the note, and the note beside an unfinished link.
        for steps in 0..3 {
            let root = tempfile::tempdir().expect("a directory");
            let path = |name| root.path().join(name);
            let [older, newer] = [("older", 1), ("newer", 2)].map(|(name, seconds)| {
                fs::create_dir_all(path(name).join("member/snap")).expect("it is made");
                let db = fs::File::create(path(name).join("member/snap/db")).expect("it is made");
                db.set_modified(UNIX_EPOCH + Duration::from_secs(seconds)).expect("it is set");
                path(name)
            });
            let [link, previous, setting] = ["other-data-dir", "data-dir", "setting"].map(path);
            let read = |own| {
                let (link, previous) = (link.clone(), previous.clone());
                DataDirNotes { link, previous, own, is_log_apart: false }.read()
            };
            symlink(&newer, &setting).expect("it is made");
            assert_eq!(read(&setting), None);
            fs::remove_file(&setting)
                .and_then(|()| symlink(&older, &setting))
                .expect("it is changed");
            if steps > 0 {
                fs::rename(&previous, &link).expect("it is renamed");
            }
            if steps > 1 {
                symlink(&older, previous.with_extension("new")).expect("it is made");
            }
            let name = newer.display().to_string();
            fs::rename(&newer, path("unmounted")).expect("it is renamed");
            assert_eq!(read(&setting), Some(OtherDataDir::missing(name.clone())), "{steps}");
            fs::rename(path("unmounted"), &newer).expect("it is renamed");
            assert_eq!(read(&setting), Some(OtherDataDir::new(name, false)), "{steps}");
            assert_eq!(read(&newer), None, "{steps}");
        }
    }
}
