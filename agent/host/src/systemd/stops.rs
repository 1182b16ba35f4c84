//! Notes whether the agent or an operator stopped etcd's unit; [`protocol::unit_exit`] decides which. The
//! notes are in the runtime directory, and so they last until the next boot.
//!
//! After both kinds of stop systemd shows `inactive, success` (measured), but the agent may undo only its
//! own. The agent notes the invocation that it is about to stop. So if it is killed during the stop, that
//! still does not look like an operator's stop, and a later stop by an operator is not hidden.

use crate::disk::durable;
use agent_ports::service::ServiceError;
use std::{
    io,
    path::{Path, PathBuf},
};

/// The files with the notes.
#[derive(Clone, Debug)]
pub(crate) struct StopNotes {
    /// The invocations that an agent stopped last, or is about to stop.
    own: PathBuf,
    /// If this file exists, an operator's stop is in force.
    operators: PathBuf,
}

impl StopNotes {
    /// `runtime_dir`: the agent's own, emptied at boot.
    pub(crate) fn new(runtime_dir: &Path) -> Self {
        Self {
            own: runtime_dir.join("stopped-by-agent"),
            operators: runtime_dir.join("stopped-by-operator"),
        }
    }

    /// Notes that the agent is about to stop this invocation of the unit.
    pub(crate) fn begin_own(&self, invocation: &str) -> Result<(), ServiceError> {
        if self.is_own(invocation) {
            return Ok(());
        }
        // the one before is kept: its ExecStopPost may still be running
        let before = self.noted().lines().next().unwrap_or_default().to_owned();
        let both = format!("{invocation}\n{before}\n");
        durable::write(&self.own, both.as_bytes()).map_err(|why| named(&self.own, &why))
    }

    fn noted(&self) -> String {
        let noted = durable::read(&self.own).ok().flatten().unwrap_or_default();
        String::from_utf8(noted).unwrap_or_default()
    }

    /// Whether an agent stopped this invocation, or is about to.
    pub(crate) fn is_own(&self, invocation: &str) -> bool {
        !invocation.is_empty() && self.noted().lines().any(|own| own == invocation)
    }

    /// Notes that an operator stopped this invocation.
    pub(crate) fn note_operators(&self, invocation: &str) -> Result<(), ServiceError> {
        let written = durable::write(&self.operators, invocation.as_bytes());
        written.map_err(|why| named(&self.operators, &why))
    }

    /// Whether an operator's stop is in force. If that can't be read, it counts as one, so that no agent
    /// undoes it.
    pub(crate) fn by_operator(&self) -> bool {
        durable::exists(&self.operators).unwrap_or(true)
    }

    /// Removes the note of an operator's stop, because an operator or the agent's plan is about to start
    /// etcd.
    pub(crate) fn forget(&self) -> Result<(), ServiceError> {
        durable::remove(&self.operators).map_err(|why| named(&self.operators, &why))
    }
}

fn named(path: &Path, why: &io::Error) -> ServiceError {
    ServiceError(format!("{}: {why}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stops_of_agents_and_of_operators_are_distinguished() {
        let dir = tempfile::tempdir().expect("a scratch directory");
        let stops = StopNotes::new(&dir.path().join("run"));
        assert!(!stops.by_operator());
        assert!(!stops.is_own("run-1"));
        stops.note_operators("run-1").expect("noted");
        assert!(stops.by_operator());
        stops.forget().expect("forgotten");
        assert!(!stops.by_operator());
        stops.begin_own("run-2").expect("noted");
        stops.begin_own("run-2").expect("noted again");
        stops.begin_own("run-2b").expect("a restart came between");
        assert!(stops.is_own("run-2b"));
        assert!(stops.is_own("run-2"), "its ExecStopPost may still be running");
        assert!(!stops.is_own("run-3") && !stops.is_own(""), "and no other invocation");
        assert!(!stops.by_operator());
    }
}
