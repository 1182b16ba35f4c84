//! A small file system that a drill can fill. Only root can mount one.

use super::trouble::Trouble;
use rustix::fs::{FallocateFlags, fallocate, statvfs};
use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::Command,
};

/// Room for the logs of a member, of its copy and of a restored one, which etcd allocates in files of 64 MB.
const SIZE: &str = "size=800m";
const FILLER: &str = "filler";

/// A mounted tmpfs. It is unmounted when this is dropped.
#[derive(Debug)]
pub struct SmallDisk(PathBuf);

impl SmallDisk {
    /// Whether this process may mount one.
    pub fn is_possible() -> bool {
        tempfile::tempdir().is_ok_and(|dir| Self::mount(dir.path()).is_ok())
    }

    pub(super) fn mount(at: &Path) -> Result<Self, Trouble> {
        let out = Command::new("mount").args(["-t", "tmpfs", "-o", SIZE, "none"]).arg(at).output();
        let out = out.map_err(|e| Trouble::of("mount", e))?;
        if !out.status.success() {
            return Err(Trouble::of("mount", String::from_utf8_lossy(&out.stderr)));
        }
        Ok(Self(at.to_owned()))
    }

    /// Leaves no byte free.
    pub(super) fn fill(&self) -> Result<(), Trouble> {
        let filler = File::create(self.0.join(FILLER)).map_err(|e| Trouble::of(FILLER, e))?;
        // Others may take or free space between the two calls.
        loop {
            let room = statvfs(&self.0).map_err(|e| Trouble::of(FILLER, e))?;
            let end = filler.metadata().map_err(|e| Trouble::of(FILLER, e))?.len();
            if room.f_bavail == 0 {
                return Ok(());
            }
            match fallocate(&filler, FallocateFlags::empty(), end, room.f_bavail * room.f_frsize) {
                Ok(()) | Err(rustix::io::Errno::NOSPC) => {}
                Err(error) => return Err(Trouble::of(FILLER, error)),
            }
        }
    }

    pub(super) fn make_room(&self) -> Result<(), Trouble> {
        fs::remove_file(self.0.join(FILLER)).map_err(|e| Trouble::of(FILLER, e))
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).status(); // it prints why it fails
    }
}
