//! Finds the directory of etcd's log: `member/wal`, which may be a link or a mount, or the directory that
//! `--wal-dir` names.
//!
//! It is found by the data dir, the node's settings, and `.requorum/log.json`, which records where the log
//! was seen last. A running etcd shows it by the files that it has open, even if only its unit names it. The
//! log counts as missing only if the disk that it was on is mounted.

use super::{
    durable,
    memory_file::{self, failed},
    volumes::{are_apart, file_system, nearest},
};
use crate::{
    etcd::db::bolt,
    process::process_table::EtcdProcess,
    wal::{self, log::LogOwner, rewrite},
};
use agent_ports::machine::MachineError;
use protocol::turn::ExpectedMember;
use rustix::{
    fs::{Access, access},
    io::Errno,
    process::geteuid,
};
use serde::{Deserialize, Serialize};
use std::{
    fs, io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

/// Where a member's log is.
#[derive(Clone, Debug)]
pub struct LogDir {
    data_dir: PathBuf,
    /// The directory that the settings name.
    set: Option<PathBuf>,
}

/// `log.json`: where the log was, if it was outside the member's directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct LastPlace {
    version: u32,
    dir: PathBuf,
    fs: Option<String>,
}

impl LogDir {
    /// `data_dir`: etcd's `--data-dir`. `wal_dir`: its `--wal-dir`, if the node's settings name one.
    pub fn new(data_dir: &Path, wal_dir: Option<&Path>) -> Self {
        let set = wal_dir.map(|dir| std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned()));
        Self { data_dir: data_dir.to_owned(), set }
    }

    fn member(&self) -> PathBuf {
        self.data_dir.join("member")
    }

    /// Where etcd writes its log by default.
    fn default_dir(&self) -> PathBuf {
        self.member().join("wal")
    }

    fn note(&self) -> PathBuf {
        self.data_dir.join(".requorum/log.json")
    }

    /// Collects the parts of a member whose log is elsewhere, before it is put away. While this exists, no
    /// member is in place.
    pub(crate) fn leaving(&self) -> PathBuf {
        self.data_dir.join(".requorum/leaving")
    }

    fn seen(&self) -> Result<Option<LastPlace>, MachineError> {
        memory_file::read(&self.note(), |seen: &LastPlace| seen.version)
    }

    /// Where the log may be, the most likely directory first.
    fn possible_dirs(&self) -> Result<Vec<PathBuf>, MachineError> {
        let last = self.seen()?.map(|seen| seen.dir);
        Ok(last.into_iter().chain(self.set.clone()).chain([self.default_dir()]).collect())
    }

    /// The directory that contains the log; `None`: there is no log.
    ///
    /// # Errors
    /// The log may be elsewhere, or its place can't be read.
    pub(crate) fn find(&self) -> Result<Option<PathBuf>, MachineError> {
        let leaving = self.leaving();
        if durable::exists(&leaving).map_err(|why| failed(&leaving, &why))? {
            return Ok(None);
        }
        self.refuse_unclear()?;
        for dir in self.possible_dirs()? {
            if holds_log(&dir).map_err(|why| failed(&dir, &why))? {
                return Ok(Some(dir));
            }
        }
        Ok(None)
    }

    /// Refuses a log that may not be the member's: its disk is not mounted, or there are two logs.
    pub(crate) fn refuse_unclear(&self) -> Result<(), MachineError> {
        let is_held = |dir: &PathBuf| holds_log(dir).unwrap_or(false);
        let (found, seen) = (self.possible_dirs()?.into_iter().find(is_held), self.seen()?);
        let text = match (found, &self.set, seen) {
            (Some(dir), Some(set), Some(seen))
                if dir == seen.dir && !is_same(&dir, set) && is_held(set) =>
            {
                format!(
                    "etcd last wrote its log to {}, but its --wal-dir, {}, also contains a log: move the older one away",
                    dir.display(),
                    set.display()
                )
            }
            (Some(dir), _, _) if self.is_restored_beside(&dir) => format!(
                "a snapshot was restored with its log in {}, but {} still has the log of the old data: move the old \
                 log away, and the new one in its place",
                self.default_dir().display(),
                dir.display()
            ),
            (None, _, Some(seen)) if self.is_away(&seen) => format!(
                "etcd's log was in {}, but its disk is not mounted there: mount it, or delete {} if it is lost",
                seen.dir.display(),
                self.note().display()
            ),
            (_, _, _) => return Ok(()),
        };
        Err(MachineError::Failed(text))
    }

    /// Whether the database belongs to a second log in `member/wal`, as after `etcdutl snapshot restore` without
    /// `--wal-dir`. etcd would apply the old log in `dir` to it. A restored log has no last index, and its database has
    /// seen no election.
    fn is_restored_beside(&self, dir: &Path) -> bool {
        let own = self.default_dir();
        !is_same(dir, &own)
            && holds_log(&own).unwrap_or(false)
            && matches!(wal::log::last_index_in(&own), Ok(None))
            && matches!(wal::log::last_index_in(dir), Ok(Some(_)))
            && bolt::read_member(&self.member().join("snap/db")).is_ok_and(|it| it.last.term <= 1)
    }

    /// Whether the log's disk is not mounted. If a link or a mount point was deleted together with the
    /// member, no mount can bring the log back. An empty `member` may be a mount point itself.
    fn is_away(&self, seen: &LastPlace) -> bool {
        let is_deleted =
            || seen.dir == self.default_dir() && is_absent(&self.member()).unwrap_or(false);
        (seen.fs.is_none() || file_system(&seen.dir) != seen.fs) && !is_deleted()
    }

    /// The directory of the log, if the settings name another one, which has no log.
    pub(crate) fn unlike_settings(&self) -> Option<PathBuf> {
        let (set, found) = (self.set.as_ref()?, self.find().ok()??);
        (!is_same(set, &found)).then_some(found)
    }

    /// Where the log's files are, or would be.
    pub(crate) fn place(&self) -> PathBuf {
        let last = || self.seen().ok().flatten().map(|seen| seen.dir);
        // a relative path in the settings may depend on etcd's own working directory
        let found = self.find().ok().flatten().or_else(last).or_else(|| self.set.clone());
        found.unwrap_or_else(|| self.default_dir())
    }

    /// The directory that etcd must be given, because it would not use it by default.
    pub(crate) fn elsewhere(&self) -> Option<PathBuf> {
        Some(self.place()).filter(|dir| !is_same(dir, &self.default_dir()))
    }

    /// Whether the log is not in a plain directory of the member, which moves together with it.
    pub(crate) fn is_apart(&self) -> bool {
        self.elsewhere().is_some() || is_fixed(&self.default_dir())
    }

    /// Records where a running etcd writes its log.
    pub(crate) fn follow(&self, etcds: &[EtcdProcess]) {
        let Some(dir) = etcds.iter().find_map(|etcd| etcd.log_dir(&self.data_dir)) else { return };
        let mut known = self.set.clone().into_iter().chain([self.default_dir()]);
        self.remember(&known.find(|known| is_same(known, &dir)).unwrap_or(dir));
    }

    /// Records where the log is. Nothing is recorded if it can only be in `member/wal`.
    pub(crate) fn remember(&self, dir: &Path) {
        let is_default = dir == self.default_dir() && !are_apart(dir, &self.data_dir);
        let now = LastPlace { version: 1, dir: dir.to_owned(), fs: file_system(dir) };
        let noted = match self.seen() {
            Ok(None) if is_default && self.set.is_none() => Ok(()),
            Ok(Some(before)) if before == now => Ok(()),
            Ok(_) | Err(_) => memory_file::write(&self.note(), &now),
        };
        if let Err(why) = noted {
            tracing::debug!(%why, "can't record etcd's log directory");
        }
    }

    /// Why a restore can't replace the member or its log: a mount point can't be renamed, and systemd lets the
    /// agent write to a few directories only.
    pub(crate) fn conflict(&self) -> Option<String> {
        if let (Ok(target), Ok(false)) = (fs::read_link(&self.data_dir), self.data_dir.try_exists())
        {
            let (link, target) = (self.data_dir.display(), target.display());
            return Some(format!(
                "{link} links to {target}, which does not exist: mount its volume"
            ));
        }
        let member = self.member();
        if !member.is_symlink() && durable::is_mount(&member).unwrap_or(false) {
            return Some(format!(
                "a volume is mounted at {}, where a restore can't replace it: stop etcd, move the volume's files into a \
                 directory `member` on it, and mount it at {}",
                member.display(),
                self.data_dir.display()
            ));
        }
        if let Some(dir) = self.own_dir_elsewhere() {
            return Some(format!(
                "{} and {} are on different disks, so members can't be renamed between them: make the former a plain \
                 directory; its contents can be moved anywhere",
                dir.display(),
                self.data_dir.display()
            ));
        }
        let is_unusable = |dir: &PathBuf| match access(dir.join("."), Access::WRITE_OK) {
            Err(Errno::NOENT) => dir.is_symlink(),
            // `doctor` may run as a user who can write none of the agent's files
            result => result.is_err() && access(dir.with_file_name(""), Access::WRITE_OK).is_ok(),
        };
        if let Some(dir) = self.own_dirs().into_iter().find(is_unusable) {
            return Some(format!(
                "a restore needs {} to be a writable directory: make it one",
                dir.display()
            ));
        }
        let refusal = |dir: &Path| access(nearest(dir)?, Access::WRITE_OK).err();
        // `doctor` may run as a user who has no access to the data
        let of_data =
            refusal(&self.data_dir).filter(|why| *why == Errno::ROFS || geteuid().is_root());
        let (dir, why) = match of_data {
            Some(why) => (self.data_dir.clone(), why),
            None => (self.place(), refusal(&self.place()).filter(|_| self.is_apart())?),
        };
        Some(format!(
            "the agent can't write to {}: {why}. If the volume itself is writable, run `requorum setup`, which adds it to \
             ReadWritePaths= of the agent's unit, and restart the agent",
            dir.display()
        ))
    }

    /// The directories to which or from which members are renamed.
    fn own_dirs(&self) -> [PathBuf; 2] {
        ["old", "new"].map(|name| self.data_dir.join(".requorum").join(name))
    }

    /// One of those that is on another file system than the data: somebody may have put a link in its place to make room.
    fn own_dir_elsewhere(&self) -> Option<PathBuf> {
        let device = |dir: &Path| fs::metadata(dir).ok().map(|found| found.dev());
        let of_data = device(&self.data_dir)?;
        self.own_dirs().into_iter().find(|dir| device(dir).is_some_and(|device| device != of_data))
    }

    /// Begins the log of a member that joins a cluster, if etcd can't: etcd creates a new directory there,
    /// which fails on a mount and replaces a link.
    pub(crate) fn begin(&self, member: &ExpectedMember) -> io::Result<()> {
        let dir = self.place();
        let Some(cluster_id) = member.cluster_id.filter(|_| is_fixed(&dir)) else { return Ok(()) };
        let head = LogOwner { cluster_id, member_id: member.member_id };
        rewrite::begin(&dir, head, &self.data_dir)
    }
}

/// A link or a mount stays where it is when the directory above it is renamed or filled again.
fn is_fixed(dir: &Path) -> bool {
    let is_link = dir.symlink_metadata().is_ok_and(|found| found.is_symlink());
    is_link || durable::is_mount(dir).unwrap_or(false)
}

/// Whether etcd would find a log in a directory. An error: it can't be read.
fn holds_log(dir: &Path) -> io::Result<bool> {
    Ok(!is_absent(dir)? && wal::has_files(dir)?)
}

/// Whether it is certain that a path does not exist: the deepest directory that exists on the way was listed,
/// and the next name is not in it. An error: it can't be read.
fn is_absent(path: &Path) -> io::Result<bool> {
    let mut at = path;
    while let Some(above) = at.parent() {
        let above = if above.as_os_str().is_empty() { Path::new(".") } else { above };
        match fs::read_dir(above) {
            Ok(listed) => {
                let name = at.file_name();
                for entry in listed {
                    if Some(entry?.file_name().as_os_str()) == name {
                        return Ok(false);
                    }
                }
                return Ok(true);
            }
            Err(why) if why.kind() == io::ErrorKind::NotFound => at = above,
            Err(why) => return Err(why),
        }
    }
    Ok(false)
}

/// Whether two paths lead to the same directory; compared by name if one of them does not exist.
pub(crate) fn is_same(one: &Path, other: &Path) -> bool {
    match (one.canonicalize(), other.canonicalize()) {
        (Ok(one), Ok(other)) => one == other,
        (Ok(_) | Err(_), Err(_)) | (Err(_), Ok(_)) => one == other,
    }
}
