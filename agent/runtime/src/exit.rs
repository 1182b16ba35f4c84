//! How a verb fails: an exit code, one sentence, the cause, and the next command.
//!
//! A check whose result is unknown ends as a failure. 0 is the only code that proves anything.

use std::fmt;

/// Exit codes. New ones may be added; the meaning of a code never changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Code {
    /// The verb failed, and nothing is known to have changed. `reconfigure`: etcd must not start yet.
    Failed = 1,
    /// The command line or a setting is wrong.
    Usage = 2,
    /// There is no snapshot to restore.
    NoSnapshot = 10,
    /// Another agent holds the lease, owns the seat, or runs on this machine.
    Held = 11,
    /// Refused. The message says why, and what to do.
    Refused = 12,
    /// An operator paused the agents.
    Paused = 13,
    /// `snapshot prune`: the store refused to delete some of the objects. The others are deleted.
    Undeleted = 14,
    /// The bucket or the lock table did not answer, denied access, or lacks a record.
    StoreUnreachable = 15,
    /// A store does not honour conditional writes, so the agent does not act on the cluster.
    StoreUnconditional = 16,
    /// This machine, its data or its settings belong to another cluster.
    Foreign = 17,
    /// No agent answers at the local socket.
    NoAgent = 18,
    /// `keys restore` stopped, and may have written some of the keys. It can be repeated.
    PartlyWritten = 19,
    /// There is a quorum, but not every member is healthy, or etcd rejects writes because of an alarm.
    Degraded = 20,
    /// There is no proof of a quorum.
    QuorumLost = 21,
    /// `doctor`: an agent can work here, but something should be changed.
    Warned = 22,
    /// `doctor`: no failure was found, but some checks had no result.
    Unseen = 23,
    /// `doctor`: something keeps an agent from working, or from a part of its work.
    Unfit = 24,
    /// `reconfigure`: a fence marker or a retired incarnation forbids this machine to start its etcd. With
    /// `--gate` also: it could not be found out. In systemd's `ExecCondition=` 255 makes the unit fail, and 1
    /// to 254 skip its start.
    Fenced = 255,
}

/// Why a verb failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The exit code.
    pub code: Code,
    /// What happened, in one sentence.
    pub sentence: String,
    /// The cause, if it adds anything.
    pub cause: Option<String>,
    /// The next command to run.
    pub next: Option<String>,
    /// The setting at fault, so that the caller can report where it is set.
    pub setting: Option<SettingError>,
}

/// A rejected setting, by the name of its variable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SettingError {
    /// Its name or value is invalid.
    Invalid(String),
    /// It requires another setting, which is missing.
    Incomplete(String),
}

impl Problem {
    /// A problem without a cause and a next command.
    pub fn new(code: Code, sentence: impl Into<String>) -> Self {
        Self { code, sentence: sentence.into(), cause: None, next: None, setting: None }
    }

    /// Adds the cause.
    #[must_use]
    pub fn because(self, cause: impl fmt::Display) -> Self {
        Self { cause: Some(cause.to_string()), ..self }
    }

    /// Adds the next command.
    #[must_use]
    pub fn next(self, next: impl Into<String>) -> Self {
        Self { next: Some(next.into()), ..self }
    }

    /// Sentence and cause as a part of another sentence.
    pub fn clause(&self) -> String {
        let cause = self.cause.as_ref().map(|cause| format!(" ({cause})")).unwrap_or_default();
        format!("{}{cause}", self.sentence)
    }
}

/// `requorum.problem/1`: a failure as JSON.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct ProblemDocument<'a> {
    /// Always `requorum.problem/1`.
    pub schema: &'static str,
    /// The exit code.
    pub code: u8,
    /// What happened, in one sentence.
    pub sentence: &'a str,
    /// The cause, or null.
    pub because: Option<&'a str>,
    /// The next command to run, or null.
    pub next: Option<&'a str>,
}

impl Problem {
    /// The failure as a document.
    pub fn document(&self) -> ProblemDocument<'_> {
        ProblemDocument {
            schema: "requorum.problem/1",
            code: self.code as u8,
            sentence: &self.sentence,
            because: self.cause.as_deref(),
            next: self.next.as_deref(),
        }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "requorum: {}", self.sentence)?;
        if let Some(cause) = &self.cause {
            write!(f, "\n  because: {cause}")?;
        }
        if let Some(next) = &self.next {
            write!(f, "\n  next: {next}")?;
        }
        Ok(())
    }
}
