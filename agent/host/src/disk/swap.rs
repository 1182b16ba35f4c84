//! Replaces the member in place by one that was restored beside it. The old member moves to `.requorum/old`.
//!
//! The data dir itself may be a mount point, so only `member/` is renamed. The next step is always derived
//! from what is on the disk, so a swap continues after a crash. Nothing is deleted except emptied directories
//! and the agent's own notes.
//!
//! If `member/wal` is a link or a mount it must stay, and the directory that `--wal-dir` names is elsewhere.
//! Then the files move one by one: the old ones to `.requorum/leaving`, which is renamed at the end, the new
//! ones from `.requorum/new/<plan>/coming`.

use super::{
    durable,
    log_dir::{LogDir, is_same},
    memory_file::{self, failed},
};
use crate::wal::is_log;
use agent_ports::{
    limits::{self, FILE_MAX},
    machine::MachineError,
};
use protocol::{cluster::MemberId, observation::DataIncarnation};
use serde::{Deserialize, Serialize};
use std::{
    ffi::OsStr,
    fs, io,
    path::{Path, PathBuf},
};

/// Most old members that are kept of one incarnation and plan.
const KEPT_MAX: u32 = 1000;

/// Whether a directory contains a member that was completely restored for the seat called `name`. The volume
/// may come from another seat's machine, with a member that was restored there.
///
/// # Errors
/// That can't be read: then the directory must stay.
pub(crate) fn is_restored_for(dir: &Path, name: &str) -> io::Result<bool> {
    match limits::read(&dir.join("complete"), FILE_MAX) {
        Err(why) if why.kind() == io::ErrorKind::NotFound => Ok(false),
        seat_name => {
            Ok(seat_name?.trim_ascii_end() == name.as_bytes()
                && durable::exists(&dir.join("member"))?)
        }
    }
}

/// The paths inside a data dir.
#[derive(Clone, Debug)]
pub(crate) struct SwapPaths {
    data_dir: PathBuf,
    log: LogDir,
}

/// `swap.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct SwapRecord {
    version: u32,
    plan: String,
    new_inc: u64,
    old_inc: u64,
}

/// `incarnation.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Note {
    version: u32,
    inc: u64,
    plan: Option<String>,
    /// The member's id. It is missing until the first start, and with agents up to 0.3.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    started: Option<String>,
}

/// One step of a swap. After each, the disk shows which is next. If the log is outside the member's
/// directory, `MoveOut` and `MoveIn` are repeated for each file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SwapStep {
    /// Record the plan in `swap.json`.
    Record,
    /// Move the old `member` out.
    MoveOut,
    /// Move the new `member` in.
    MoveIn,
    /// Record its incarnation in `incarnation.json`.
    Note,
    /// Remove the plan's emptied directory and `swap.json`.
    Clear,
}

/// A swap of one plan.
#[derive(Clone, Debug)]
pub struct Swap {
    paths: SwapPaths,
    record: SwapRecord,
}

impl SwapPaths {
    pub(crate) fn new(data_dir: &Path, log: LogDir) -> Self {
        Self { data_dir: data_dir.to_owned(), log }
    }

    pub(crate) fn member(&self) -> PathBuf {
        self.data_dir.join("member")
    }

    pub(crate) fn own(&self) -> PathBuf {
        self.data_dir.join(".requorum")
    }

    /// Where the plan's restored member is.
    pub(crate) fn new_of(&self, plan: &str) -> PathBuf {
        self.own().join("new").join(plan)
    }

    fn swap_json(&self) -> PathBuf {
        self.own().join("swap.json")
    }

    fn incarnation_json(&self) -> PathBuf {
        self.own().join("incarnation.json")
    }

    /// The plan of a swap that was begun and not finished.
    pub(crate) fn unfinished(&self) -> Result<Option<String>, MachineError> {
        Ok(self.swap_record()?.map(|record| record.plan))
    }

    fn swap_record(&self) -> Result<Option<SwapRecord>, MachineError> {
        memory_file::read(&self.swap_json(), |record: &SwapRecord| record.version)
    }

    /// The incarnation of the member in place; `None` if there is no member, or it was not recorded.
    pub(crate) fn belongs(&self) -> Result<Option<DataIncarnation>, MachineError> {
        if exists(&self.log.leaving())? || !self.is_occupied()? {
            return Ok(None);
        }
        Ok(self.noted()?.map(|note| DataIncarnation { inc: note.inc, plan: note.plan }))
    }

    fn noted(&self) -> Result<Option<Note>, MachineError> {
        memory_file::read(&self.incarnation_json(), |note: &Note| note.version)
    }

    /// Whether an agent has started this member here.
    pub(crate) fn was_started(&self, member_id: MemberId) -> bool {
        self.noted().ok().flatten().and_then(|it| it.started) == Some(member_id.to_string())
    }

    /// Records the incarnation of the member in place, or of the one that etcd will create.
    pub(crate) fn note(
        &self,
        inc: u64,
        plan: Option<&str>,
        started: Option<MemberId>,
        objection: impl FnOnce() -> Option<&'static str>,
    ) -> Result<(), MachineError> {
        let started = started.map(|it| it.to_string());
        let note = Note { version: 1, inc, plan: plan.map(ToOwned::to_owned), started };
        let path = self.incarnation_json();
        durable::write_unless(&path, &memory_file::encode(&path, &note)?, objection)
            .map_err(|why| failed(&path, &why))
    }

    /// Plans for which a complete member is ready, restored for the seat called `name`.
    pub(crate) fn restored(&self, name: &str) -> io::Result<Vec<String>> {
        let listed = match fs::read_dir(self.own().join("new")) {
            Err(why) if why.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            listed => listed?,
        };
        let mut ready = Vec::new();
        for entry in listed {
            let entry = entry?;
            if is_restored_for(&entry.path(), name).unwrap_or(false)
                && let Ok(plan) = entry.file_name().into_string()
            {
                ready.push(plan);
            }
        }
        ready.sort_unstable();
        Ok(ready)
    }

    /// Deletes what was restored for other plans than `plan` and never put in place, and what a failed or
    /// interrupted restore of `plan` left. Directories with other names are not the agent's.
    ///
    /// # Errors
    /// A directory can't be read or deleted, or it is not known which one is being put in place.
    pub(crate) fn delete_abandoned(&self, plan: Option<&str>) -> Result<(), MachineError> {
        self.delete_restored(|name| plan.is_some_and(|plan| name == plan))
    }

    /// Deletes only what interrupted restores left.
    pub(crate) fn delete_incomplete(&self) -> Result<(), MachineError> {
        self.delete_restored(|_| true)
    }

    /// `stays`: whether the member of this name stays if it is complete.
    fn delete_restored(&self, stays: impl Fn(&OsStr) -> bool) -> Result<(), MachineError> {
        let swapping = self.unfinished()?;
        let new = self.own().join("new");
        for dir in listed(&new).map_err(|why| failed(&new, &why))? {
            let name = name_of(&dir);
            let is_plan =
                name.len() == 12 && name.as_encoded_bytes().iter().all(u8::is_ascii_hexdigit);
            let is_wanted = stays(name) && exists(&dir.join("complete"))?;
            if is_plan && !is_wanted && swapping.as_deref().is_none_or(|swapping| name != swapping)
            {
                fs::remove_dir_all(&dir).map_err(|why| failed(&dir, &why))?;
            }
        }
        Ok(())
    }

    /// Moves the member in place to `.requorum/old/inc-<inc>-<n>`, with the record of its incarnation.
    pub(crate) fn move_aside(&self, inc: u64) -> Result<(), MachineError> {
        self.log.refuse_unclear()?;
        while self.is_occupied()? {
            let Some(kept) = self.move_out(|n| format!("inc-{inc}-{n}"))? else { continue };
            let note = self.incarnation_json();
            if exists(&note)? {
                let to = kept.join("incarnation.json");
                durable::rename(&note, &to).map_err(|why| failed(&note, &why))?;
            }
        }
        Ok(())
    }

    /// Ends the current swap. The restored member stays where it is.
    pub(crate) fn forget_swap(&self) -> Result<(), MachineError> {
        let record = self.swap_json();
        durable::remove(&record).map_err(|why| failed(&record, &why))
    }

    /// Finishes moving a member aside, if that was interrupted.
    pub(crate) fn finish_leaving(&self) -> Result<(), MachineError> {
        if exists(&self.log.leaving())? {
            self.move_aside(self.noted()?.map_or(0, |note| note.inc))?;
        }
        Ok(())
    }

    /// Whether a member is in place, or a part of one.
    fn is_occupied(&self) -> Result<bool, MachineError> {
        if exists(&self.log.leaving())? {
            return Ok(true);
        }
        if !self.log.is_apart() {
            return exists(&self.member());
        }
        let next = self.next_part().map_err(|why| failed(&self.member(), &why))?;
        Ok(next.is_some())
    }

    /// Whether anything of a member is in place. An empty directory does not count: it may be a mount point.
    pub(crate) fn hold_anything(&self) -> io::Result<bool> {
        Ok(durable::exists(&self.log.leaving())? || self.next_part()?.is_some())
    }

    /// The next part of a member whose log is elsewhere, and the name that it gets in the old member.
    fn next_part(&self) -> io::Result<Option<(PathBuf, PathBuf)>> {
        let log = self.log.place();
        let parts = listed(&self.member())?.into_iter().filter(|path| !is_same(path, &log));
        let parts = parts.map(|path| {
            // a log that etcd does not use: the name `wal` is for the one in use
            let name = name_of(&path);
            let name = PathBuf::from(if name == "wal" { OsStr::new("wal.unused") } else { name });
            (path, name)
        });
        let files = listed(&log)?.into_iter().filter(|path| is_log(path));
        let files = files.map(|path| (path.clone(), Path::new("wal").join(name_of(&path))));
        Ok(parts.chain(files).next())
    }

    /// Moves `member` into the first free directory of these names below `.requorum/old`. `None`: its log is
    /// elsewhere, one part was moved, and there are more.
    fn move_out(&self, name: impl Fn(u32) -> String) -> Result<Option<PathBuf>, MachineError> {
        let leaving = self.log.leaving();
        let mut whole = self.member();
        if self.log.is_apart() || exists(&leaving)? {
            let next = self.next_part().map_err(|why| failed(&whole, &why))?;
            if let Some((from, to)) = next {
                let moved = durable::make_dirs(&leaving.join("wal"))
                    .and_then(|()| durable::move_file(&from, &leaving.join(to)));
                return moved.map(|()| None).map_err(|why| failed(&from, &why));
            }
            whole = leaving;
        }
        let old = self.own().join("old");
        for n in 1..=KEPT_MAX {
            let kept = old.join(name(n));
            let target = kept.join("member");
            if exists(&target)? {
                continue;
            }
            durable::make_dirs(&kept).map_err(|why| failed(&kept, &why))?;
            durable::rename(&whole, &target).map_err(|why| failed(&target, &why))?;
            return Ok(Some(kept));
        }
        let text = format!("{} holds {KEPT_MAX} old members; move some elsewhere", old.display());
        Err(MachineError::NoSpace(text))
    }

    /// Moves the restored member in `new` to its place, or one part of it if the log is elsewhere.
    fn move_in(&self, new: &Path) -> io::Result<()> {
        let (from, coming) = (new.join("member"), new.join("coming"));
        if durable::exists(&coming)? {
            return self.move_part_in(&coming);
        }
        durable::give(&from, &self.data_dir)?;
        let to = if self.log.is_apart() { coming } else { self.member() };
        durable::rename(&from, &to)
    }

    /// Moves one part. The log comes last, so that it shows a member only when everything else is there.
    fn move_part_in(&self, coming: &Path) -> io::Result<()> {
        let (member, log, new_log) = (self.member(), self.log.place(), coming.join("wal"));
        for dir in [&member, &log] {
            if !dir.exists() {
                durable::make_dirs(dir)?;
                durable::give(dir, &self.data_dir)?;
            }
        }
        let parts = listed(coming)?.into_iter().filter(|path| *path != new_log);
        let parts = parts.map(|path| (path, &member));
        let files = listed(&new_log)?.into_iter().map(|path| (path, &log));
        if let Some((path, dir)) = parts.chain(files).next() {
            return durable::move_file(&path, &dir.join(name_of(&path)));
        }
        if durable::exists(&new_log)? {
            fs::remove_dir(&new_log)?;
        }
        fs::remove_dir(coming)
    }
}

impl Swap {
    /// The swap that ends `old_inc` and begins `new_inc` with the plan of this short digest.
    pub fn new(data_dir: &Path, plan: &str, new_inc: u64, old_inc: u64) -> Self {
        let record = SwapRecord { version: 1, plan: plan.to_owned(), new_inc, old_inc };
        Self { paths: SwapPaths::new(data_dir, LogDir::new(data_dir, None)), record }
    }

    /// The same, for a member whose log may be outside its data dir.
    #[must_use]
    pub fn with_log_dir(self, log: LogDir) -> Self {
        Self { paths: SwapPaths::new(&self.paths.data_dir, log), ..self }
    }

    /// Does all remaining steps.
    ///
    /// # Errors
    /// The disk refuses, or there is no complete member to move in.
    pub fn finish(&self) -> Result<(), MachineError> {
        self.paths.log.refuse_unclear()?; // the next boot would mount the old log over the new one
        while let Some(step) = self.next_step()? {
            self.perform(step)?;
        }
        Ok(())
    }

    /// The next step, derived from what is on the disk; `None`: the swap is done.
    ///
    /// # Errors
    /// The disk can't be read, or there is no complete member to move in.
    pub fn next_step(&self) -> Result<Option<SwapStep>, MachineError> {
        let ready = exists(&self.new_dir().join("member"))?;
        let coming = exists(&self.new_dir().join("coming"))?;
        let in_place = self.paths.is_occupied()?;
        let recorded = self.recorded()?.is_some();
        let noted = self.paths.belongs()?.is_some_and(|belongs| {
            belongs.inc == self.record.new_inc && belongs.plan.as_deref() == Some(&self.record.plan)
        });
        match (recorded, ready, in_place) {
            (true, false, _) if coming => Ok(Some(SwapStep::MoveIn)),
            (false, true, _) if exists(&self.new_dir().join("complete"))? => {
                Ok(Some(SwapStep::Record))
            }
            (false, false, true) if noted => Ok(None),
            (true, true, true) => Ok(Some(SwapStep::MoveOut)),
            (true, true, false) => Ok(Some(SwapStep::MoveIn)),
            (true, false, true) if noted => Ok(Some(SwapStep::Clear)),
            (true, false, true) => Ok(Some(SwapStep::Note)),
            (false, true | false, _) | (true, false, false) => {
                let dir = self.new_dir();
                let text = format!("{} contains no fully restored member", dir.display());
                Err(MachineError::Failed(text))
            }
        }
    }

    /// Does one step; each is durable when it returns.
    ///
    /// # Errors
    /// The disk refuses.
    pub fn perform(&self, step: SwapStep) -> Result<(), MachineError> {
        let (plan, paths) = (&self.record.plan, &self.paths);
        match step {
            SwapStep::Record => {
                self.note_earlier_member()?;
                memory_file::write(&paths.swap_json(), &self.record)
            }
            SwapStep::MoveOut => {
                let old_inc = self.recorded()?.map_or(self.record.old_inc, |record| record.old_inc);
                paths.move_out(|n| name_of_old(old_inc, plan, n)).map(drop)
            }
            SwapStep::MoveIn => {
                let new = self.new_dir();
                paths.move_in(&new).map_err(|why| failed(&new, &why))
            }
            SwapStep::Note => paths.note(self.record.new_inc, Some(plan), None, || None),
            SwapStep::Clear => {
                let dir = self.new_dir();
                let complete = dir.join("complete");
                durable::remove(&complete).map_err(|why| failed(&complete, &why))?;
                _ = fs::remove_dir(&dir); // fails if it is not empty; a leftover does no harm
                paths.forget_swap()
            }
        }
    }

    /// Records the incarnation of a member that an interrupted swap has put in place. Until then, only that swap's
    /// record distinguishes it from a member that was restored by hand.
    fn note_earlier_member(&self) -> Result<(), MachineError> {
        let Some(record) = self.paths.swap_record()? else { return Ok(()) };
        let earlier = Self { paths: self.paths.clone(), record };
        // A swap that can't be continued must not block this one.
        if matches!(earlier.next_step(), Ok(Some(SwapStep::Note))) {
            earlier.perform(SwapStep::Note)?;
        }
        Ok(())
    }

    /// What was recorded when the swap of this plan began. An agent that continues the swap may find the new
    /// member in place already, and take its incarnation for that of the old one.
    fn recorded(&self) -> Result<Option<SwapRecord>, MachineError> {
        let is_same = |record: &SwapRecord| {
            record.plan == self.record.plan && record.new_inc == self.record.new_inc
        };
        Ok(self.paths.swap_record()?.filter(is_same))
    }

    fn new_dir(&self) -> PathBuf {
        self.paths.new_of(&self.record.plan)
    }
}

/// The directory name of the `n`th old member that a plan replaced.
fn name_of_old(inc: u64, plan: &str, n: u32) -> String {
    if n == 1 { format!("inc-{inc}-{plan}") } else { format!("inc-{inc}-{plan}.{n}") }
}

fn name_of(path: &Path) -> &OsStr {
    path.file_name().unwrap_or_default()
}

/// The entries of a directory, by name; none if it does not exist.
fn listed(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(dir) {
        Err(why) if why.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut found = entries.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    found.sort_unstable();
    Ok(found)
}

fn exists(path: &Path) -> Result<bool, MachineError> {
    durable::exists(path).map_err(|why| failed(path, &why))
}
