//! The disk of a host, as it is accessed from outside: an overlay on the base disk, and volumes.
//!
//! In: a directory, and a base disk that no host writes to. Out: the paths for the host's mounts. It is
//! written only while the host is off, because changes below a mounted overlay have undefined effects.

use sim_stores::trouble::Trouble;
use std::{
    fs,
    io::ErrorKind,
    os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown, symlink},
    path::{Component, Path, PathBuf},
};

const UNITS: &str = "/etc/systemd/system";
/// The target that a host boots to. Units that are enabled for multi-user.target start as usual.
const TARGET: &str = "[Unit]\n\
    Description=A host of a rig\n\
    Requires=basic.target dbus.socket multi-user.target\n\
    After=basic.target dbus.socket multi-user.target\n\
    AllowIsolate=yes\n";
/// Gives units with their own /proc the host's boot id instead of the kernel's. A unit with ProcSubset=pid
/// has no such file and would not start. For that one, link /etc/systemd/system/UNIT.d/rig-boot-id.conf to
/// /dev/null.
const BOOT_ID: &str =
    "[Service]\nBindReadOnlyPaths=-/run/boot-id:/proc/sys/kernel/random/boot_id\n";
/// Units that are never started: they need hardware, change the kernel that all hosts share, or are for
/// logins.
const MASKED: [&str; 26] = [
    "apt-daily.timer",
    "apt-daily-upgrade.timer",
    "dev-hugepages.mount",
    "dev-mqueue.mount",
    "dpkg-db-backup.timer",
    "e2scrub_all.timer",
    "e2scrub_reap.service",
    "fstrim.timer",
    "getty.target",
    "logrotate.timer",
    "man-db.timer",
    "nftables.service",
    "sys-fs-fuse-connections.mount",
    "sys-kernel-config.mount",
    "sys-kernel-debug.mount",
    "sys-kernel-tracing.mount",
    "systemd-logind.service",
    "systemd-modules-load.service",
    "systemd-networkd.service",
    "systemd-remount-fs.service",
    "systemd-resolved.service",
    "systemd-sysctl.service",
    "systemd-timesyncd.service",
    "systemd-udevd.service",
    "systemd-udev-trigger.service",
    "systemd-update-utmp-runlevel.service",
];

/// The disk of a host.
#[derive(Debug)]
pub(super) struct Disk {
    dir: PathBuf,
    base: PathBuf,
    volumes: Vec<(PathBuf, PathBuf)>,
}

impl Disk {
    /// A new disk with the host's name and a random machine id.
    pub(super) fn new(dir: &Path, base: &Path, host: &str) -> Result<Self, Trouble> {
        let dir = fs::canonicalize(dir).map_err(|e| Trouble::of(dir.display(), e))?;
        let at = |error| {
            Trouble::of(format!("the hosts' base disk is missing: {}", base.display()), error)
        };
        let base = fs::canonicalize(base).map_err(at)?;
        for name in ["upper", "work", "root"] {
            fs::create_dir_all(dir.join(name)).map_err(|e| Trouble::of(dir.display(), e))?;
        }
        let disk = Self { dir, base, volumes: Vec::new() };
        let uuid = "/proc/sys/kernel/random/uuid";
        let machine = fs::read_to_string(uuid).map_err(|e| Trouble::of(uuid, e))?;
        disk.put("/etc/machine-id", machine.replace('-', "").as_bytes(), 0o444)?;
        disk.put("/etc/hostname", format!("{host}\n").as_bytes(), 0o644)?;
        disk.put(
            "/etc/hosts",
            format!("127.0.0.1 localhost\n127.0.1.1 {host}\n").as_bytes(),
            0o644,
        )?;
        disk.put(&format!("{UNITS}/rig.target"), TARGET.as_bytes(), 0o644)?;
        disk.put(&format!("{UNITS}/service.d/rig-boot-id.conf"), BOOT_ID.as_bytes(), 0o644)?;
        for unit in MASKED {
            let link = disk.at(&format!("{UNITS}/{unit}"))?;
            symlink("/dev/null", &link).map_err(|e| Trouble::of(link.display(), e))?;
        }
        Ok(disk)
    }

    /// The directory with the overlay's directories.
    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    /// The base disk.
    pub(super) fn base(&self) -> &Path {
        &self.base
    }

    /// The volumes: directory outside, directory inside.
    pub(super) fn volumes(&self) -> &[(PathBuf, PathBuf)] {
        &self.volumes
    }

    /// Adds a volume, or returns the one that exists at this place.
    pub(super) fn volume(&mut self, inside: &str) -> Result<PathBuf, Trouble> {
        let place = absolute(inside)?;
        if let Some((outside, _)) = self.volumes.iter().find(|(_, known)| *known == place) {
            return Ok(outside.clone());
        }
        let outside = self.dir.join(format!("volume-{}", self.volumes.len()));
        fs::create_dir_all(&outside).map_err(|e| Trouble::of(outside.display(), e))?;
        self.volumes.push((outside.clone(), place));
        Ok(outside)
    }

    /// The path outside of a path inside.
    pub(super) fn path(&self, inside: &str) -> PathBuf {
        let place = Path::new(inside);
        // volumes may be nested, so the deepest one counts
        let volumes = self.volumes.iter().filter_map(|(outside, at)| {
            Some((at.components().count(), outside.join(place.strip_prefix(at).ok()?)))
        });
        volumes.max_by_key(|(depth, _)| *depth).map_or_else(
            || self.dir.join("upper").join(place.strip_prefix("/").unwrap_or(place)),
            |(_, path)| path,
        )
    }

    /// Writes a file and creates its directories.
    pub(super) fn put(&self, inside: &str, bytes: &[u8], mode: u32) -> Result<(), Trouble> {
        write(&self.at(inside)?, bytes, mode)
    }

    /// The path of a file whose directories are created if needed. They get owner and mode of those on the
    /// base disk, because a directory of the upper layer replaces the attributes of the one below.
    fn at(&self, inside: &str) -> Result<PathBuf, Trouble> {
        let place = absolute(inside)?;
        let parent = place.parent().unwrap_or(&place);
        let mut so_far = PathBuf::from("/");
        for part in parent.components().skip(1) {
            so_far.push(part);
            let below = self.base.join(so_far.strip_prefix("/").unwrap_or(&so_far));
            let below = fs::symlink_metadata(below).ok();
            if below.as_ref().is_some_and(|found| !found.is_dir()) {
                let link = so_far.display();
                return Err(Trouble(format!(
                    "{link} is not a directory on the base disk; use the path that it points to"
                )));
            }
            let path = self.path(&so_far.display().to_string());
            let at = |error| Trouble::of(path.display(), error);
            match fs::create_dir(&path) {
                Ok(()) => {}
                Err(error) if error.kind() == ErrorKind::AlreadyExists => continue,
                Err(error) => return Err(at(error)),
            }
            if let Some(below) = below {
                chown(&path, Some(below.uid()), Some(below.gid())).map_err(at)?;
                fs::set_permissions(&path, below.permissions()).map_err(at)?;
            }
        }
        Ok(self.path(inside))
    }
}

/// Writes a file atomically, because a process of the host may read it.
pub(super) fn write(path: &Path, bytes: &[u8], mode: u32) -> Result<(), Trouble> {
    let at = |error| Trouble::of(path.display(), error);
    let mut name = path.file_name().unwrap_or_default().to_owned();
    name.push(".new");
    let new = path.with_file_name(name);
    fs::write(&new, bytes).map_err(at)?;
    fs::set_permissions(&new, fs::Permissions::from_mode(mode)).map_err(at)?;
    fs::rename(&new, path).map_err(at)
}

/// A path inside a host. It must be absolute and have no `..`.
pub(super) fn absolute(inside: &str) -> Result<PathBuf, Trouble> {
    let place = PathBuf::from(inside);
    let plain = place.components().all(|c| matches!(c, Component::RootDir | Component::Normal(_)));
    if place.is_absolute() && plain {
        return Ok(place);
    }
    Err(Trouble(format!("{inside} is not an absolute path without `..`")))
}
