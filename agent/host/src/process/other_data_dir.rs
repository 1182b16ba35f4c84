//! Remembers that an etcd at the member's peer address ran in another data directory
//! (docs/protocol/diverged-data.md#another-data-directory).
//!
//! That directory may hold acknowledged writes, so the note outlasts the process and the agent. It is a symbolic link,
//! which can be made on a full disk.

use crate::{disk::durable::sync_dir, process::exec_config::ExecConfig, wal::log};
use protocol::divergence::OtherDataDir;
use std::{
    fs, io,
    os::unix::fs::{MetadataExt as _, symlink},
    path::{Path, PathBuf},
};

pub(crate) struct DataDirNotes<'a> {
    link: PathBuf,
    /// Links to the data directory of the last observation.
    previous: PathBuf,
    own: &'a Path,
    config: &'a ExecConfig,
}

impl<'a> DataDirNotes<'a> {
    pub(crate) fn of(config: &'a ExecConfig) -> Self {
        let [link, previous] =
            ["other-data-dir", "data-dir"].map(|name| config.state_dir.join(name));
        Self { link, previous, own: &config.data_dir, config }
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

    /// The directory, until its `member` is moved away, and unless it is the configured one.
    pub(crate) fn read(&self) -> Option<OtherDataDir> {
        self.follow_setting();
        let dir = self.noted()?;
        let is_movable = dir.join("member/wal").is_dir() && !self.config.log_dir().is_apart();
        Some(OtherDataDir::new(dir.display().to_string(), is_movable))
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

    /// Notes the previous data directory if the setting has changed to an older copy of the same member.
    fn follow_setting(&self) {
        let previous = fs::read_link(&self.previous).ok();
        if previous.as_deref() == Some(self.own) {
            return;
        }
        let end = |dir: &Path| {
            let member = dir.join("member");
            log::head(&member).ok().zip(log::last_index(&member).ok()?)
        };
        let is_ahead = |dir: &PathBuf| {
            end(dir).zip(end(self.own)).is_some_and(|(old, own)| old.0 == own.0 && old.1 > own.1)
        };
        if let Some(dir) = previous.filter(is_ahead) {
            self.note(&dir);
            if self.noted().is_none() {
                return; // the next observation needs the previous setting to try again
            }
        }
        drop(relink(&self.previous, self.own)); // the state directory need not exist yet
    }
}

fn relink(link: &Path, target: &Path) -> io::Result<()> {
    let new = link.with_extension("new");
    drop(fs::remove_file(&new)); // left by a crash
    symlink(target, &new)?;
    fs::rename(new, link)?;
    link.parent().map_or(Ok(()), sync_dir)
}
