//! Reads and changes this machine's data dir and its durable memory. Implements the port [`Machine`]. The
//! data dir may be a mount point, or missing; the state dir is on the root disk.
//!
//! [`memory_file`] stores the fence marker and other memory, [`swap`] exchanges members, [`log_dir`] finds
//! the log, and [`log`](crate::wal::log) reads it. Even a read of the data dir writes a probe file
//! and, if the place of the log changed, `.requorum/log.json`. Data counts as missing only if its place could
//! be searched, because the member may lose its seat for that (docs/protocol/fences.md#when-data-counts-as-lost).

pub(crate) mod memory_file;
pub(crate) mod volumes;
pub(crate) mod durable;
pub mod log_dir;
pub mod cluster_copy;
pub mod swap;
pub mod trial;

use super::wal::{self, WalError};
use crate::{
    etcd::db::bolt,
    wal::{log, provenance::ProvenanceReader},
};
use agent_ports::{
    machine::{Machine, MachineError},
    preflight::DiskFacts,
};
use async_trait::async_trait;
use log_dir::LogDir;
use memory_file::MemoryFiles;
use protocol::{
    boot,
    cluster::{Digest, Nonce, SeatId},
    member_data,
    observation::{
        AttemptId, LogState, LogSummary, MemberData, MemberDatabase, MemberHost, PersistentState,
        TableState,
    },
    provenance::{Hold, Provenance},
    start::{HOLD_FILE, SIGN_OFF_FILE},
};
use rustix::{
    fs::{Access, Mode, OFlags, access, open, stat, statvfs},
    io::Errno,
};
use std::{
    fs,
    io::{self, Write as _},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
};
use swap::{Swap, SwapPaths};
use volumes::{are_apart, attached, file_system, nearest, stated_id};

/// What was read last from a log, and the files that it was read from.
type LastRead<T> = Arc<Mutex<Option<(wal::LogFiles, T)>>>;

/// Reads the log in `dir`, unless its files are the same as the last time. A call that was given up may still be
/// reading; then this one waits for it and returns the same.
fn read_once<T: Clone>(
    last: &LastRead<T>,
    dir: &Path,
    read: impl FnOnce() -> Result<T, WalError>,
) -> Result<T, WalError> {
    let mut last = last.lock().unwrap_or_else(PoisonError::into_inner);
    let listing = wal::listing(dir)?;
    if let Some((_, known)) = last.as_ref().filter(|(of, _)| *of == listing) {
        return Ok(known.clone());
    }
    let found = read()?;
    *last = Some((listing, found.clone()));
    Ok(found)
}

/// The data dir and the memory of this machine.
#[derive(Clone, Debug)]
pub struct Disk {
    name: String,
    data_dir: PathBuf,
    state_dir: PathBuf,
    paths: SwapPaths,
    log: LogDir,
    memory: MemoryFiles,
    /// Allows one change at a time: a call that was given up may still be running.
    changing: Arc<Mutex<()>>,
    last_index: LastRead<Option<u64>>,
    /// Reading a whole log may take minutes.
    summary: LastRead<LogSummary>,
    provenance: Arc<Mutex<ProvenanceReader>>,
}

impl Disk {
    /// `name`: `ETCD_NAME`. `data_dir`: etcd's `--data-dir`. `state_dir`: the agent's own, on the root disk,
    /// never on the volume with the data. Neither needs to exist.
    pub fn new(name: &str, data_dir: impl Into<PathBuf>, state_dir: impl AsRef<Path>) -> Self {
        let (name, data_dir) = (name.to_owned(), data_dir.into());
        let log = LogDir::new(&data_dir, None);
        let paths = SwapPaths::new(&data_dir, log.clone());
        let memory = MemoryFiles::new(state_dir.as_ref(), &data_dir);
        let state_dir = state_dir.as_ref().to_owned();
        let (changing, last_index, summary, provenance) = Default::default();
        Self {
            name,
            data_dir,
            state_dir,
            paths,
            log,
            memory,
            changing,
            last_index,
            summary,
            provenance,
        }
    }

    /// The same, for a member whose log may be outside its data dir.
    #[must_use]
    pub fn with_log_dir(self, log: LogDir) -> Self {
        Self { paths: SwapPaths::new(&self.data_dir, log.clone()), log, ..self }
    }

    fn observe(&self) -> MemberData {
        let (swap, belongs) = (self.paths.unfinished(), self.paths.belongs());
        let unreadable_note =
            swap.as_ref().err().or_else(|| belongs.as_ref().err()).map(ToString::to_string);
        let of_pod = volumes::pod_volume(&self.state_dir).map(|id| format!("volume:{id}"));
        MemberData {
            stated_fs: stated_id(&self.data_dir).filter(|_| of_pod.is_none()),
            mounted: are_apart(&self.data_dir, &self.state_dir),
            attached: attached().filter(|_| self.knows_its_volume()),
            writable: is_writable(&self.data_dir, &self.paths.own()),
            log: unreadable_note.map_or_else(|| self.log(), LogState::Unreadable),
            occupied: self.paths.hold_anything().unwrap_or(true),
            size: fs::metadata(self.paths.member().join("snap/db")).map_or(0, |db| db.len()),
            swap: swap.unwrap_or_else(|_| Some("unreadable".to_owned())),
            restored: self.paths.restored(&self.name).unwrap_or_default(),
            incarnation: belongs.unwrap_or_default(),
            ..MemberData::empty(of_pod.or_else(|| file_system(&self.data_dir)))
        }
    }

    /// Whether the member's volume was recorded with a UUID, by which it is found even if it is not mounted.
    fn knows_its_volume(&self) -> bool {
        let ran = self.memory.read().ok().and_then(|memory| memory.ran);
        ran.is_some_and(|ran| ran.fs.starts_with("uuid:"))
    }

    /// The member that the log belongs to. If there is not a single log file, there is no log: etcd would
    /// begin a new one, and found a new cluster on whatever database is left.
    fn log(&self) -> LogState {
        let dir = match self.log.find() {
            Ok(Some(dir)) => dir,
            Ok(None) if self.has_database() && !self.is_other_half_lost() => {
                let member = self.paths.member();
                return LogState::Unreadable(format!(
                    "{} holds etcd's database but no log: if etcd has a --wal-dir, set ETCD_WAL_DIR for the agent too; \
                     if the log was deleted, move that directory away",
                    member.display()
                ));
            }
            Ok(None) => return LogState::Missing,
            Err(why) => return LogState::Unreadable(why.to_string()),
        };
        self.log.remember(&dir);
        if self.is_database_missing(&dir) {
            if self.is_other_half_lost() {
                // alone it is useless, and the volume shows whether the rest is lost
                return LogState::Missing;
            }
            let member = self.paths.member();
            return LogState::Unreadable(format!(
                "etcd's log is in {}, but {} holds no database: is the data volume mounted?",
                dir.display(),
                member.display()
            ));
        }
        match log::head_in(&dir) {
            Ok(head) => {
                LogState::Present { cluster_id: head.cluster_id, member_id: head.member_id }
            }
            Err(why) => LogState::Unreadable(why.to_string()),
        }
    }

    /// The log is on another disk and has entries, but its database is missing. etcd would start with an
    /// empty one.
    fn is_database_missing(&self, log: &Path) -> bool {
        let is_begun = || matches!(self.read_last_index(), Ok(Some(0)));
        !log.starts_with(&self.data_dir) && !self.has_database() && !is_begun()
    }

    /// `true` also if that can't be read.
    fn has_database(&self) -> bool {
        durable::exists(&self.paths.member().join("snap/db")).unwrap_or(true)
    }

    /// Only the log or only the database is in place: whether the other one is lost.
    fn is_other_half_lost(&self) -> bool {
        let belongs = self.paths.belongs().ok().flatten();
        let is_swapping = self.paths.unfinished().is_ok_and(|plan| plan.is_some());
        let ran = self.memory.read().ok().and_then(|memory| memory.ran);
        member_data::is_other_half_lost(ran.as_ref(), belongs.as_ref(), is_swapping)
    }

    fn log_dir(&self) -> Result<PathBuf, WalError> {
        let found = self.log.find().map_err(|why| WalError::Unread(why.to_string()))?;
        let none = || format!("{} contains no etcd log", self.data_dir.display());
        found.ok_or_else(|| WalError::Unread(none()))
    }

    fn read_last_index(&self) -> Result<Option<u64>, WalError> {
        let dir = self.log_dir()?;
        read_once(&self.last_index, &dir, || log::last_index_in(&dir))
    }

    /// Deletes what a learner leaves that has reached no peer: an empty database and no log. Its start is retried
    /// every few seconds, and would fill `.requorum/old`. What can't be deleted is moved aside like a member.
    fn delete_unused_database(&self) {
        let member = self.paths.member();
        let (snap, file) = (member.join("snap"), member.join("snap/db"));
        if matches!(self.log.find(), Ok(None)) && bolt::is_unused(&file).unwrap_or(false) {
            // etcd allocates the next file of its log in advance, with 64 MB.
            for spare in ["wal/0.tmp", "wal/1.tmp"] {
                drop(fs::remove_file(member.join(spare)));
            }
            drop(fs::remove_dir(member.join("wal")));
            let deleted = durable::remove(&file).and_then(|()| fs::remove_dir(snap));
            drop(deleted.and_then(|()| fs::remove_dir(member)));
        }
    }

    fn record_ran(&self, ran: &MemberHost) -> Result<(), MachineError> {
        let objection = || boot::why_not_recorded(&self.observe(), ran);
        let plan = Some(ran.plan.as_str()).filter(|plan| !plan.is_empty());
        self.paths.note(ran.inc, plan, Some(ran.member_id), objection)?;
        self.memory.remember_ran(ran) // last: after it, the member may start without the stores
    }

    /// Writes a file of the state directory, or with `None` removes it.
    async fn store_line(&self, name: &str, line: Option<&str>) -> Result<(), MachineError> {
        let (path, line) = (self.state_dir.join(name), line.map(|line| format!("{line}\n")));
        self.change(move |_| {
            let done = match line {
                Some(line) => durable::write(&path, line.as_bytes()),
                None => durable::remove(&path),
            };
            done.map_err(|why| memory_file::failed(&path, &why))
        })
        .await
    }

    /// Runs `work`, which changes files, while no other change runs.
    async fn change(
        &self,
        work: impl FnOnce(&Self) -> Result<(), MachineError> + Send + 'static,
    ) -> Result<(), MachineError> {
        self.on_disk(move |disk| {
            let _alone = disk.changing.lock().unwrap_or_else(PoisonError::into_inner);
            work(disk)
        })
        .await
    }

    /// Runs `work` on a thread that may wait for the disk.
    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self) -> Result<T, MachineError> + Send + 'static,
    ) -> Result<T, MachineError> {
        let own = self.clone();
        tokio::task::spawn_blocking(move || work(&own)).await.unwrap_or_else(|why| {
            Err(MachineError::Failed(format!("the disk thread exited: {why}")))
        })
    }
}

#[async_trait]
impl Machine for Disk {
    async fn data(&self) -> MemberData {
        let observed = self.on_disk(|disk| Ok(disk.observe())).await;
        observed.unwrap_or_else(|why| MemberData {
            writable: false,
            log: LogState::Unreadable(why.to_string()),
            occupied: true,
            ..MemberData::empty(None)
        })
    }

    async fn last_index(&self) -> Option<u64> {
        self.on_disk(|disk| Ok(disk.read_last_index().ok().flatten())).await.ok().flatten()
    }

    async fn log_damage(&self) -> Option<String> {
        let read = self.on_disk(|disk| {
            let dir = disk.log_dir().ok().filter(|_| disk.read_last_index().is_err());
            Ok(dir.and_then(|dir| wal::damage(&dir)))
        });
        read.await.ok().flatten()
    }

    async fn database(&self) -> Option<MemberDatabase> {
        self.on_disk(|disk| Ok(bolt::read_member(&disk.paths.member().join("snap/db")).ok()))
            .await
            .ok()
            .flatten()
    }

    async fn provenance(&self, term: Option<u64>) -> Option<Provenance> {
        let read = self.on_disk(move |disk| {
            let mut reader = disk.provenance.lock().unwrap_or_else(PoisonError::into_inner);
            let database = disk.paths.member().join("snap/db");
            let found = disk.log_dir().and_then(|dir| reader.read(&dir, &database, term));
            Ok(found.ok().map(|mut found| {
                found.was_started = disk.paths.was_started(found.member_id);
                found
            }))
        });
        read.await.ok().flatten()
    }

    async fn memory(&self) -> Result<PersistentState, MachineError> {
        self.on_disk(|disk| disk.memory.read()).await
    }

    async fn write_fence_marker(&self, marker: AttemptId) -> Result<(), MachineError> {
        self.change(move |disk| disk.memory.mark(marker)).await
    }

    async fn remove_fence_marker(&self, marker: AttemptId) -> Result<(), MachineError> {
        self.change(move |disk| disk.memory.unmark(marker)).await
    }

    async fn retire(&self, inc: u64) -> Result<(), MachineError> {
        self.change(move |disk| disk.memory.retire(inc)).await
    }

    async fn remember_opened(&self, inc: u64) -> Result<(), MachineError> {
        self.change(move |disk| disk.memory.remember_opened(inc)).await
    }

    async fn remember_seat(&self, uid: &str, seat_id: SeatId) -> Result<(), MachineError> {
        let uid = uid.to_owned();
        self.change(move |disk| disk.memory.remember_seat(&uid, seat_id)).await
    }

    async fn read_hold(&self) -> Hold {
        let read = self.on_disk(|disk| {
            let path = disk.state_dir.join(HOLD_FILE);
            durable::read(&path).map_err(|why| memory_file::failed(&path, &why))
        });
        let first_line = |bytes: Vec<u8>| {
            let text = String::from_utf8_lossy(&bytes);
            let line = text.lines().next().unwrap_or("no reason is given");
            line.chars().filter(|it| !it.is_control()).take(500).collect()
        };
        read.await.map_or_else(|why| Some(why.to_string()), |it| it.map(first_line)).into()
    }

    async fn hold(&self, why: Option<&str>) -> Result<(), MachineError> {
        self.store_line(HOLD_FILE, why).await
    }

    async fn read_sign_off(&self) -> Option<Nonce> {
        let read = self.on_disk(|disk| Ok(durable::read(&disk.state_dir.join(SIGN_OFF_FILE)).ok()));
        let bytes = read.await.ok().flatten().unwrap_or_else(|| Some(Vec::new()))?;
        Some(Nonce(String::from_utf8_lossy(&bytes).trim().into()))
    }

    async fn mark_sign_off(&self, process: Option<&Nonce>) -> Result<(), MachineError> {
        self.store_line(SIGN_OFF_FILE, process.map(|it| &*it.0)).await
    }

    async fn remember_table(&self, uid: &str, state: TableState) -> Result<(), MachineError> {
        let uid = uid.to_owned();
        self.change(move |disk| disk.memory.remember_table(&uid, state)).await
    }

    async fn remember_ran(&self, ran: &MemberHost) -> Result<(), MachineError> {
        let ran = ran.clone();
        self.change(move |disk| disk.record_ran(&ran)).await
    }

    async fn take_prepared(&self, draft: Digest, plan: Digest) -> Result<(), MachineError> {
        self.change(move |disk| {
            let [from, to] = [draft, plan].map(|digest| disk.paths.new_of(&digest.short()));
            durable::rename(&from, &to).map_err(|why| memory_file::failed(&from, &why))
        })
        .await
    }

    async fn swap(&self, plan: Digest, new_inc: u64, old_inc: u64) -> Result<(), MachineError> {
        self.change(move |disk| {
            let swap = Swap::new(&disk.data_dir, &plan.short(), new_inc, old_inc);
            swap.with_log_dir(disk.log.clone()).finish()
        })
        .await
    }

    async fn move_aside(&self, inc: u64) -> Result<(), MachineError> {
        self.change(move |disk| {
            disk.delete_unused_database();
            disk.paths.move_aside(inc)?;
            disk.paths.forget_swap() // last: after a crash before it, the rest is still moved
        })
        .await
    }

    async fn delete_abandoned(&self, plan: Option<Digest>) -> Result<(), MachineError> {
        // not while a member is put in place
        self.change(move |disk| {
            disk.paths.delete_abandoned(plan.map(|plan| plan.short()).as_deref())
        })
        .await
    }

    async fn read_log(&self) -> Result<LogSummary, MachineError> {
        self.on_disk(|disk| {
            let snap = disk.paths.member().join("snap");
            let read = disk
                .log_dir()
                .and_then(|dir| read_once(&disk.summary, &dir, || log::summary_in(&dir, &snap)));
            read.map_err(|why| match why {
                WalError::Damaged(why) => MachineError::Bad(why),
                WalError::Unread(why) => MachineError::Failed(why),
            })
        })
        .await
    }
}

/// The disks on which data and memory are, or would be.
///
/// # Errors
/// They can't be read.
pub fn disks(data_dir: &Path, state_dir: &Path) -> io::Result<DiskFacts> {
    let metadata = |path: &Path| match fs::metadata(path) {
        Ok(found) => Ok(Some(found)),
        Err(why) if why.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(why) => Err(io::Error::new(why.kind(), format!("{}: {why}", path.display()))),
    };
    let member = data_dir.join("member");
    let root = Path::new("/");
    let (data, state) = (nearest(data_dir).unwrap_or(root), nearest(state_dir).unwrap_or(root));
    let room = statvfs(data)?;
    Ok(DiskFacts {
        owner: metadata(data_dir)?.map(|dir| dir.uid()),
        member_owner: metadata(&member)?.map(|dir| dir.uid()),
        database: metadata(&member.join("snap/db"))?.map_or(0, |file| file.len()),
        free: room.f_bavail.saturating_mul(room.f_frsize),
        writable: [data, state]
            .into_iter()
            .try_fold(true, |all, dir| Some(all && accepts_files(dir)?)),
        apart: stat(data)?.st_dev != stat(state)?.st_dev,
    })
}

/// Whether a directory can be written to. Writes nothing, because an agent may be using it. `None`: this user
/// can't tell.
fn accepts_files(dir: &Path) -> Option<bool> {
    match access(dir, Access::WRITE_OK) {
        Ok(()) => Some(true),
        Err(Errno::ROFS) => Some(false),
        Err(_) => None,
    }
}

/// Whether a file can be created in the data dir. If that does not exist: whether it could be created.
fn is_writable(data_dir: &Path, own: &Path) -> bool {
    let Some(at) = nearest(own) else { return false };
    if at != own && at != data_dir {
        return access(at, Access::WRITE_OK).is_ok();
    }
    // a file without a name, because `kubeadm join` refuses a data dir that is not empty
    match open(at, OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC, Mode::RUSR) {
        Ok(file) => return fs::File::from(file).write_all(b"requorum").is_ok(),
        Err(Errno::OPNOTSUPP | Errno::ISDIR) => {}
        Err(_) => return false,
    }
    let probe = at.join(".requorum-probe");
    let wrote = fs::write(&probe, b"requorum").is_ok();
    fs::remove_file(&probe).is_ok() && wrote
}
