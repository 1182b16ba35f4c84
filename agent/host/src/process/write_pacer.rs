//! Keeps a process group from holding up etcd's log on a shared disk.
//!
//! etcdutl writes a whole database and then syncs it. etcd's own syncs wait meanwhile, for about half a second per GB. No
//! priority applies to buffered writes, and the agent may not make cgroups. So the group is stopped whenever it has written
//! something, until that is on the disk, and for at least as long again.

use rustix::process::{Pid, Signal, kill_process_group};
use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::{Duration, Instant, SystemTime},
};

/// For how long the group may write at a time.
const STEP: Duration = Duration::from_millis(3);
/// Bytes a second by which its files may grow or shrink. Discarding blocks also keeps a disk busy, and so may returning
/// their cached pages to a hypervisor.
const RATE: u64 = 64_000_000;
/// Smaller files are left to their writers.
const LARGE: u64 = 16 << 20;

/// A path, the size of that file, and the time of its last change.
type LargeFile = (PathBuf, u64, Option<SystemTime>);

/// Paces a group until it is dropped.
pub(super) struct WritePacer {
    _stop: mpsc::Sender<()>,
}

impl WritePacer {
    /// `dir`: below which the group writes.
    pub(super) fn start(group: Pid, dir: PathBuf) -> Self {
        let (_stop, stopped) = mpsc::channel();
        let runs_after = move |pause| stopped.recv_timeout(pause) == Err(RecvTimeoutError::Timeout);
        thread::spawn(move || {
            let mut synced = Vec::new();
            while runs_after(STEP) {
                if large_files(&dir) == synced || kill_process_group(group, Signal::STOP).is_err() {
                    continue;
                }
                let (began, written) = (Instant::now(), large_files(&dir));
                for (path, ..) in written.iter().filter(|it| !synced.contains(*it)) {
                    drop(File::open(path).and_then(|file| file.sync_data())); // it may be gone
                }
                runs_after(began.elapsed().max(pause_after(&synced, &written)));
                synced = written;
                kill_process_group(group, Signal::CONT).ok(); // it may have ended
            }
        });
        Self { _stop }
    }
}

/// How long a change of sizes takes at [`RATE`]. It is a second at most, because a jump is only reserved space.
fn pause_after(before: &[LargeFile], after: &[LargeFile]) -> Duration {
    let changes = after.iter().filter_map(|(path, size, _)| {
        let (_, earlier, _) = before.iter().find(|(same, ..)| same == path)?;
        Some(size.abs_diff(*earlier))
    });
    Duration::from_millis(changes.sum::<u64>().min(RATE) * 1000 / RATE)
}

fn large_files(dir: &Path) -> Vec<LargeFile> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let below = entries.flat_map(|entry| match entry.metadata() {
        Ok(it) if it.is_dir() => large_files(&entry.path()),
        Ok(it) if it.len() >= LARGE => vec![(entry.path(), it.len(), it.modified().ok())],
        Ok(_) | Err(_) => Vec::new(),
    });
    below.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::process::{WaitOptions, waitpid};
    use std::{os::unix::process::CommandExt as _, process::Command};

    #[test]
    fn growing_and_shrinking_are_paced_alike() {
        let file = |size| [(PathBuf::from("db"), size, None)];
        for (before, after, millis) in
            [(RATE / 2, RATE, 500), (RATE, RATE / 2, 500), (RATE, 9 * RATE, 1000)]
        {
            assert_eq!(pause_after(&file(before), &file(after)).as_millis(), millis);
        }
    }

    #[test]
    fn a_writer_is_stopped_and_runs_again_when_the_pacer_ends() {
        let dir = tempfile::tempdir().expect("it is made");
        let script =
            format!("mkdir a; truncate -s {LARGE} a/db; until [ -e end ]; do echo >>a/db; done");
        let mut command = Command::new("sh");
        command.args(["-c", &script]).current_dir(&dir).process_group(0);
        let mut writer = command.spawn().expect("it starts");
        let pid = Pid::from_child(&writer);
        let pacer = WritePacer::start(pid, dir.path().into());
        let (_, status) =
            waitpid(Some(pid), WaitOptions::UNTRACED).expect("it waits").expect("news");
        assert!(status.stopped());
        drop(pacer);
        fs::write(dir.path().join("end"), "").expect("it is written");
        assert!(writer.wait().expect("it ends").success());
    }
}
