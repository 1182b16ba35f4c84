//! A small file system that a drill can fill, freeze or break. Only root can mount one.

use rustix::fs::{FallocateFlags, fallocate, statvfs};
use sim_stores::trouble::Trouble;
use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::Command,
};

/// Room for the logs of a member, of its copy and of a restored one, which etcd allocates in files of 64 MB.
const SIZE: &str = "800m";
const FILLER: &str = "filler";

/// A mounted file system. It is unmounted when this is dropped.
#[derive(Debug)]
pub struct SmallDisk(PathBuf);

impl SmallDisk {
    /// Whether this process may mount one.
    pub fn is_possible() -> bool {
        tempfile::tempdir().is_ok_and(|dir| Self::mount(dir.path()).is_ok())
    }

    pub(super) fn mount(at: &Path) -> Result<Self, Trouble> {
        run("mount", &["-t", "tmpfs", "-o", &format!("size={SIZE}"), "none"], &[at])?;
        Ok(Self(at.to_owned()))
    }

    /// Creates `image` with an ext4 that keeps no space for root.
    pub(super) fn mount_image(image: &Path, at: &Path) -> Result<Self, Trouble> {
        run("truncate", &["--size", SIZE], &[image])?;
        run("mkfs.ext4", &["-q", "-m", "0"], &[image])?;
        run("mount", &["-o", "loop"], &[image, at])?;
        Ok(Self(at.to_owned()))
    }

    /// Makes all writes to an image wait.
    pub(super) fn freeze(&self) -> Result<(), Trouble> {
        run("fsfreeze", &["--freeze"], &[&self.0])
    }

    pub(super) fn thaw(&self) {
        drop(run("fsfreeze", &["--unfreeze"], &[&self.0])); // it fails unless the disk is frozen
    }

    /// Makes an image refuse all writes, as ext4 does after an error of its device.
    pub(super) fn fail(&self) -> Result<(), Trouble> {
        run("mount", &["-o", "remount,abort"], &[&self.0])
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

fn run(program: &str, flags: &[&str], paths: &[&Path]) -> Result<(), Trouble> {
    let out = Command::new(program).args(flags).args(paths).output();
    let out = out.map_err(|e| Trouble::of(program, e))?;
    out.status
        .success()
        .then_some(())
        .ok_or_else(|| Trouble::of(program, String::from_utf8_lossy(&out.stderr)))
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).status(); // it prints why it fails
    }
}
