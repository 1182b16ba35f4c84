//! Remembers that an etcd at the member's peer address ran in another data directory
//! (docs/protocol/diverged-data.md#another-data-directory).
//!
//! That directory may hold acknowledged writes, so the note outlasts the process and the agent. It is a symbolic link,
//! which can be made on a full disk.

use crate::process::exec_config::ExecConfig;
use std::{
    fs, io,
    os::unix::fs::{MetadataExt as _, symlink},
    path::{Path, PathBuf},
};

pub(crate) struct OtherDataDir<'a> {
    link: PathBuf,
    own: &'a Path,
}

impl<'a> OtherDataDir<'a> {
    pub(crate) fn of(config: &'a ExecConfig) -> Self {
        Self { link: config.state_dir.join("other-data-dir"), own: &config.data_dir }
    }

    /// An earlier note stays until its directory has been dealt with.
    pub(crate) fn note(&self, dir: &Path) {
        if self.read().is_none()
            && let Err(why) = symlink(dir, &self.link)
        {
            tracing::warn!(%why, dir = %dir.display(), "can't record that etcd runs in another data directory");
        }
    }

    /// The directory, until its `member` is moved away or it becomes the configured one.
    pub(crate) fn read(&self) -> Option<String> {
        let dir = fs::read_link(&self.link).ok()?;
        let id = |dir: &Path| fs::metadata(dir.join("member")).map(|it| (it.dev(), it.ino()));
        let is_over = match id(&dir) {
            Ok(other) => id(self.own).is_ok_and(|own| own == other),
            Err(why) => why.kind() == io::ErrorKind::NotFound,
        };
        if is_over {
            drop(fs::remove_file(&self.link)); // the next call tries again
        }
        (!is_over).then(|| dir.display().to_string())
    }
}
