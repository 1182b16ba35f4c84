//! Finds the file system of a directory, and all file systems that are attached to this machine. Their names
//! stay the same after a boot, which device numbers do not. They come from udev's data on block devices
//! (`/run/udev/data`, readable under `PrivateDevices` too) and from the links in `/dev/disk/by-uuid`.

use agent_ports::limits;
use rustix::fs::{major, minor, stat, statvfs};
use std::{collections::BTreeSet, fs, path::Path};

/// udev's data on devices: `b<major>:<minor>` for a block device.
const UDEV: &str = "/run/udev/data";
/// Links to the block devices, by the UUIDs of their file systems.
const BY_UUID: &str = "/dev/disk/by-uuid";
/// How udev writes the UUID of a file system.
const UUID_LINE: &str = "E:ID_FS_UUID=";

/// The file in the state directory of a pod with the random id of its volume.
pub(crate) const POD_VOLUME_FILE: &str = "volume-id";

/// That id, which stands for the file system: a container has no udev, and the volume may get another device.
pub(crate) fn pod_volume(state_dir: &Path) -> Option<String> {
    Some(fs::read_to_string(state_dir.join(POD_VOLUME_FILE)).ok()?.trim().to_owned())
}

/// The nearest directory at or above `dir` that exists.
pub(crate) fn nearest(dir: &Path) -> Option<&Path> {
    dir.ancestors().find(|at| at.is_dir())
}

/// The file system that `dir` is on, or would be: its UUID, or else the id that the file system reports. For
/// XFS this id is the device number, which may change at a boot; it is used only if udev knows no UUID.
pub(crate) fn file_system(dir: &Path) -> Option<String> {
    let at = nearest(dir)?;
    let device = stat(at).ok()?.st_dev;
    let from_udev = || udev_uuid(Path::new(UDEV), &format!("b{}:{}", major(device), minor(device)));
    linked_uuid(device)
        .or_else(from_udev)
        .map(|uuid| format!("uuid:{uuid}"))
        .or_else(|| stated_id(dir))
}

/// The id that the file system of `dir` reports.
pub(crate) fn stated_id(dir: &Path) -> Option<String> {
    let id = statvfs(nearest(dir)?).ok()?.f_fsid;
    (id != 0).then(|| format!("fsid:{id:016x}"))
}

/// Whether two directories are, or would be, on different file systems. `false` also if that is unknown.
pub(crate) fn are_apart(one: &Path, other: &Path) -> bool {
    let device = |dir| stat(nearest(dir)?).ok().map(|found| found.st_dev);
    device(one).zip(device(other)).is_some_and(|(one, other)| one != other)
}

/// The file systems on all block devices of this machine, mounted or not; `None`: udev's data is missing.
pub(crate) fn attached() -> Option<Vec<String>> {
    uuids_in(Path::new(UDEV))
}

fn linked_uuid(device: u64) -> Option<String> {
    let links = fs::read_dir(BY_UUID).ok()?.filter_map(Result::ok);
    let mut own = links.filter(|link| stat(link.path()).is_ok_and(|node| node.st_rdev == device));
    own.next()?.file_name().into_string().ok()
}

fn udev_uuid(udev: &Path, device: &str) -> Option<String> {
    let notes = limits::read_text(&udev.join(device)).ok()?;
    notes.lines().find_map(|line| line.strip_prefix(UUID_LINE)).map(ToOwned::to_owned)
}

/// An empty list would mean that no disk is attached at all: then nothing is known.
fn uuids_in(udev: &Path) -> Option<Vec<String>> {
    let devices = fs::read_dir(udev).ok()?.filter_map(Result::ok);
    let names = devices.filter_map(|device| device.file_name().into_string().ok());
    let found: BTreeSet<String> = names
        .filter(|name| name.starts_with('b'))
        .filter_map(|name| udev_uuid(udev, &name))
        .map(|uuid| format!("uuid:{uuid}"))
        .collect();
    (!found.is_empty()).then(|| found.into_iter().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uuids_are_read_from_udev_and_missing_data_is_no_answer() {
        let udev = tempfile::tempdir().expect("a directory");
        assert_eq!(uuids_in(udev.path()), None);
        assert_eq!(uuids_in(&udev.path().join("absent")), None);
        // as systemd 252 writes them: an XFS on a partition, a disk without a file system, and a network card
        let disk = "S:disk/by-uuid/1b2c\nW:5\nI:1234567\nE:ID_FS_UUID=1b2c\nE:ID_FS_TYPE=xfs\nG:systemd\nV:1\n";
        fs::write(udev.path().join("b259:1"), disk).expect("written");
        fs::write(udev.path().join("b259:0"), "I:1234\nE:ID_SERIAL=vol1\nV:1\n").expect("written");
        fs::write(udev.path().join("n2"), "E:ID_FS_UUID=no\n").expect("written");
        assert_eq!(udev_uuid(udev.path(), "b259:1").as_deref(), Some("1b2c"));
        assert_eq!(udev_uuid(udev.path(), "b259:0"), None);
        assert_eq!(uuids_in(udev.path()), Some(vec!["uuid:1b2c".to_owned()]));
    }
}
