//! Remembers when the present manifest was first seen, on the boot clock. The record outlives the agent, so that its
//! restart does not begin the wait for the kubelet anew.

use crate::{disk::durable, process::member_process::boot_id};
use protocol::time::Moment;
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};
use std::{
    fs::{self, Metadata},
    os::unix::fs::MetadataExt as _,
    path::PathBuf,
    sync::{Mutex, PoisonError},
    time::Duration,
};

#[derive(Serialize, Deserialize)]
struct Sighting {
    /// Inode and ctime, which are only compared for equality. A file keeps its mtime when it is moved into place.
    version: (u64, i64, i64),
    boot: Option<String>,
    millis: u64,
}

/// The record, and the file that holds it.
pub(super) struct Sightings {
    file: PathBuf,
    last: Mutex<Option<Sighting>>,
}

impl Sightings {
    pub(super) fn new(file: PathBuf) -> Self {
        let last = fs::read(&file).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        Self { file, last: Mutex::new(last) }
    }

    /// `None`: before the last boot.
    pub(super) fn first_seen(&self, manifest: &Metadata, now: Moment) -> Option<Moment> {
        let version = (manifest.ino(), manifest.ctime(), manifest.ctime_nsec());
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(last) = last.as_ref().filter(|last| last.version == version) {
            return (last.boot == boot_id()).then_some(Moment(last.millis));
        }
        let new = last.insert(Sighting { version, boot: boot_id(), millis: now.0 });
        let bytes = serde_json::to_vec(new).map_err(Into::into);
        if let Err(why) = bytes.and_then(|bytes| durable::write(&self.file, &bytes)) {
            tracing::debug!(%why, "can't record when the manifest was first seen");
        }
        Some(now)
    }
}

/// The present moment of the clock that the coordinator uses too.
pub(super) fn now() -> Moment {
    let since_boot = Duration::try_from(clock_gettime(ClockId::Boottime)).unwrap_or_default();
    Moment(since_boot.as_millis().try_into().unwrap_or(u64::MAX))
}
