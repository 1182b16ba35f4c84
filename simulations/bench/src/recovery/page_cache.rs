//! Keeps the files of a cluster out of the page cache, as on a machine that is short of memory.

use rustix::fs::{Advice, fadvise};
use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    sync::mpsc::{RecvTimeoutError, Sender, channel},
    thread,
    time::Duration,
};

const EVERY: Duration = Duration::from_secs(1);

/// Evicts all files below a directory again and again, until it is dropped. Pages that a process has mapped stay.
pub(super) struct Eviction {
    _running: Sender<()>,
}

impl Eviction {
    pub(super) fn start(dir: PathBuf) -> Self {
        let (running, ended) = channel();
        evict(&dir);
        thread::spawn(move || {
            while ended.recv_timeout(EVERY) == Err(RecvTimeoutError::Timeout) {
                evict(&dir);
            }
        });
        Self { _running: running }
    }
}

/// Errors are ignored, because files come and go meanwhile.
fn evict(dir: &Path) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let Ok(kind) = entry.file_type() else { continue };
        if kind.is_dir() {
            evict(&entry.path());
        } else if kind.is_file()
            && let Ok(file) = File::open(entry.path())
        {
            fadvise(file, 0, None, Advice::DontNeed).ok();
        }
    }
}
