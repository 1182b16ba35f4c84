//! Lists and removes the directories below `.requorum/old`. Implements the port [`OldMembers`].
//!
//! Each looks like a data directory, with `member` in it. Links, mounts and directories with other names are not the
//! agent's, and are left alone.

use super::etcdutl::Etcdutl;
use crate::{disk::durable, wal::log};
use agent_ports::{
    limits,
    old_members::{OldMember, OldMembers},
    snapshots::Snapshots,
};
use protocol::cluster::{ClusterId, MemberId};
use std::{
    fs, io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::Arc,
};

/// The file in an old member's directory that has the time at which it was first seen.
const SEEN: &str = "first-seen";
/// An old member gets this name before it is deleted, so that no half of it is taken for a member.
const REMOVED: &str = "removed";

/// The old members of one data directory.
#[derive(Clone, Debug)]
pub struct OldMemberDirs {
    etcd_dir: PathBuf,
    own: PathBuf,
}

impl OldMemberDirs {
    /// `etcd_dir`: the directory of etcd's programs.
    pub fn new(etcd_dir: &Path, data_dir: &Path) -> Self {
        Self { etcd_dir: etcd_dir.to_owned(), own: data_dir.join(".requorum") }
    }

    fn finish_removal(&self) -> io::Result<()> {
        match fs::remove_dir_all(self.own.join(REMOVED)) {
            Err(why) if why.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }
}

impl OldMembers for OldMemberDirs {
    fn list(&self) -> io::Result<Vec<OldMember>> {
        self.finish_removal()?;
        let old = self.own.join("old");
        if !durable::exists(&old)? {
            return Ok(Vec::new());
        }
        let device = fs::metadata(&old)?.dev();
        let mut all = Vec::new();
        for entry in fs::read_dir(old)? {
            let dir = entry?.path();
            let Some(inc) = inc_of(&dir) else { continue };
            let is_plain = |dir: &Path| {
                fs::symlink_metadata(dir).is_ok_and(|it| it.is_dir() && it.dev() == device)
            };
            if is_plain(&dir) && is_plain(&dir.join("member")) {
                let seen =
                    limits::read_text(&dir.join(SEEN)).ok().and_then(|it| it.trim().parse().ok());
                all.push(OldMember { bytes: bytes_below(&dir.join("member"))?, inc, seen, dir });
            }
        }
        all.sort_by(|one, other| one.dir.cmp(&other.dir));
        Ok(all)
    }

    fn mark_seen(&self, old: &OldMember, now: u64) -> io::Result<()> {
        durable::write(&old.dir.join(SEEN), format!("{now}\n").as_bytes())
    }

    fn owner(&self, old: &OldMember) -> io::Result<(ClusterId, MemberId)> {
        let head = log::head_in(&old.dir.join("member/wal")).map_err(io::Error::other)?;
        Ok((head.cluster_id, head.member_id))
    }

    fn tools(&self, old: &OldMember) -> Arc<dyn Snapshots> {
        Arc::new(Etcdutl::new(&self.etcd_dir, &old.dir))
    }

    fn check_removable(&self, old: &OldMember) -> io::Result<()> {
        let only = |dir: &Path, own: &[&str]| {
            for entry in fs::read_dir(dir)? {
                let path = entry?.path();
                if !own.iter().any(|own| path.ends_with(own)) {
                    return Err(io::Error::other(format!(
                        "no snapshot would contain {}",
                        path.display()
                    )));
                }
            }
            Ok(())
        };
        only(&old.dir, &["member", "incarnation.json", ".requorum", SEEN])?;
        only(&old.dir.join("member"), &["snap", "wal"])
    }

    fn remove(&self, old: &OldMember) -> io::Result<()> {
        self.check_removable(old)?;
        self.finish_removal()?;
        durable::rename(&old.dir, &self.own.join(REMOVED))?;
        self.finish_removal()
    }
}

/// The incarnation in a name such as `inc-3-1` or `inc-3-9be1f2a07c31.2`.
fn inc_of(dir: &Path) -> Option<u64> {
    let (inc, rest) = dir.file_name()?.to_str()?.strip_prefix("inc-")?.split_once('-')?;
    let (plan, number) = rest.split_once('.').unwrap_or((rest, "1"));
    let is_plan = plan.len() == 12 && plan.bytes().all(|byte| byte.is_ascii_hexdigit());
    let is_own = (is_plan || plan.parse::<u16>().is_ok()) && number.parse::<u16>().is_ok();
    inc.parse().ok().filter(|_| is_own)
}

fn bytes_below(path: &Path) -> io::Result<u64> {
    let found = fs::symlink_metadata(path)?;
    if !found.is_dir() {
        return Ok(found.blocks() * 512);
    }
    fs::read_dir(path)?.map(|entry| bytes_below(&entry?.path())).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_an_agent_put_aside_is_listed_and_removed() {
        let data = tempfile::tempdir().expect("a directory");
        let old = data.path().join(".requorum/old");
        for name in
            ["inc-1-9be1f2a07c31", "inc-2-1", "inc-2-1.keep", "inc-2-bad", "mine", "../removed"]
        {
            fs::create_dir_all(old.join(name).join("member/snap")).expect("made");
            fs::write(old.join(name).join("member/snap/db"), [1; 8192]).expect("written");
        }
        std::os::unix::fs::symlink(old.join("mine"), old.join("inc-3-1")).expect("linked");
        let dirs = OldMemberDirs::new(Path::new("/usr/bin"), data.path());
        let all = dirs.list().expect("listed");
        assert_eq!(
            all.iter().map(|it| (it.inc, it.bytes, it.seen)).collect::<Vec<_>>(),
            [(1, 8192, None), (2, 8192, None)]
        );
        assert!(!old.join("../removed").exists(), "an interrupted removal is finished");
        dirs.mark_seen(&all[0], 77).expect("marked");
        assert_eq!(dirs.list().expect("listed")[0].seen, Some(77));
        for other in ["notes.txt", "member/wal.unused"] {
            fs::write(all[1].dir.join(other), "mine").expect("written");
            assert!(dirs.remove(&all[1]).is_err_and(|why| why.to_string().contains(other)));
            fs::remove_file(all[1].dir.join(other)).expect("removed");
        }
        dirs.remove(&all[0]).expect("removed");
        assert_eq!(dirs.list().expect("listed"), all[1..]);
    }
}
