//! Runs a temporary etcd on copied or restored data, for a salvage, a rehearsal or a test of the data.
//!
//! It asks for no certificate, so it opens no TCP port: it listens only on sockets in its private [`ScratchDir`]. An
//! error of this etcd counts against the data only if its message can't have another cause. When a
//! [`ScratchMember`] is dropped, its process ends before its directory is removed. What a killed agent left
//! is found by the prefix of the directory.

use super::{
    child::{ChildProcess, KILL_TIMEOUT, run},
    failures,
};
use crate::{disk::durable, process::process_table};
use agent_ports::snapshots::SnapshotError;
use std::{
    ffi::OsStr,
    fs::{self, DirBuilder, File},
    io,
    os::unix::{fs::DirBuilderExt, process::ExitStatusExt as _},
    path::{Path, PathBuf},
    process::{ExitStatus, Output, Stdio},
    time::Duration,
};
use tokio::process::Command;

/// Its member name; restored data must have the same.
pub(crate) const NAME: &str = "scratch";
/// The peer URL in its member list. Nothing listens there.
pub(crate) const PEER_URL: &str = "http://127.0.0.1:0";
/// A proxy that can't exist. While a copy replays its log it dials the original's peers under the original's id. Go
/// uses the proxy for all of them but those on loopback.
const NO_ROUTE: &str = "http://127.0.0.1:0";
/// etcd exits with this warning if a peer has removed it, as a forced member has. Other errors follow from that.
const REMOVED: &str = "the member has been permanently removed";
/// Its client socket, relative to its directory: an absolute path could be too long for a socket.
const ENDPOINT: &str = "unix://s.sock:0";
/// Its peer socket, also relative. No peer uses it, but etcd needs one, and 3.5 serves the client API there too.
const PEER_SOCKET: &str = "unix://p.sock:0";
/// How long it may take to answer: it indexes all keys first (about 4 µs each).
const START_TIMEOUT: Duration = Duration::from_secs(600);
/// How long it may take to write what it holds in memory: the writes of the last tenth of a second.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(60);
/// How often it is asked.
const POLL: Duration = Duration::from_millis(100);

/// The directory of one temporary etcd; removed when dropped.
pub(crate) struct ScratchDir(PathBuf);

impl ScratchDir {
    /// Makes one below `scratch`; its name begins with `prefix`. It need not survive a power loss.
    pub(crate) fn make(scratch: &Path, prefix: &str) -> Result<Self, SnapshotError> {
        let make = || {
            let name = format!("{prefix}{}", uuid::Uuid::new_v4().simple());
            let dir = scratch.canonicalize()?.join(name);
            DirBuilder::new().mode(0o700).create(&dir)?;
            Ok(Self(dir))
        };
        make().map_err(|why| failures::io_error(&scratch.display(), &why))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for ScratchDir {
    fn drop(&mut self) {
        if let Err(why) = fs::remove_dir_all(&self.0) {
            tracing::warn!(%why, dir = %self.0.display(), "a scratch directory could not be removed");
        }
    }
}

/// Removes the entries of `scratch` that begin with `prefix`, after killing the etcds that run there.
pub(crate) fn clear(scratch: &Path, prefix: &str) -> io::Result<()> {
    if !durable::exists(scratch)? {
        return Ok(());
    }
    let scratch = scratch.canonicalize()?;
    for etcd in process_table::etcds()?.iter().filter(|etcd| etcd.is_below(&scratch, prefix)) {
        process_table::kill(etcd.id, KILL_TIMEOUT)?;
    }
    for entry in fs::read_dir(&scratch)? {
        let entry = entry?;
        if !entry.file_name().as_encoded_bytes().starts_with(prefix.as_bytes()) {
            continue;
        }
        if entry.file_type()?.is_dir() {
            fs::remove_dir_all(entry.path())?;
        } else {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

/// The result of the first linearizable read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FirstRead {
    /// etcd's current revision; all committed entries are applied.
    Revision(u64),
    /// etcd answers, but it requires a user: authentication is part of the data.
    UserRequired,
}

/// Why a temporary etcd did not answer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ScratchError {
    /// etcd exited by itself, and not for lack of memory or disk space. `names_damage`: its message can have no
    /// cause other than damaged data.
    #[error("{why}")]
    Refused { why: String, names_damage: bool },
    #[error(transparent)]
    Other(#[from] SnapshotError),
}

impl ScratchError {
    /// Whether etcd refuses intact data because its member is a learner or was removed, or because a peer says so.
    pub(crate) fn is_for_lack_of_a_vote(&self) -> bool {
        let messages = [REMOVED, "removed all voters", "removed all nodes"];
        matches!(self, Self::Refused { why, .. } if messages.iter().any(|it| why.contains(it)))
    }
}

impl From<ScratchError> for SnapshotError {
    fn from(error: ScratchError) -> Self {
        match error {
            ScratchError::Refused { why, names_damage: true } => Self::Bad(why),
            ScratchError::Refused { why, .. } => Self::Failed(why),
            ScratchError::Other(error) => error,
        }
    }
}

/// A running etcd; it ends when this is dropped.
pub(crate) struct ScratchMember {
    etcd: ChildProcess,
    etcd_dir: PathBuf,
    dir: PathBuf,
    data_name: &'static str,
}

impl ScratchMember {
    /// Starts etcd on `data`, which is `place` or below it. `data_name`: what errors call the data.
    pub(crate) fn start(
        etcd_dir: &Path,
        place: &ScratchDir,
        data: &Path,
        data_name: &'static str,
        flags: &[&str],
    ) -> Result<Self, SnapshotError> {
        let failed =
            |why: io::Error| failures::io_error(&format!("{data_name} can't be started"), &why);
        let (dir, etcd_dir) = (place.path().to_owned(), absolute(etcd_dir));
        let log = File::create(log_of(&dir)).map_err(failed)?;
        let mut command = Command::new(etcd_dir.join("etcd"));
        command
            .args(["--name", NAME, "--data-dir"])
            .arg(data)
            .args(flags)
            // no quota: above it, applying the log would store a NOSPACE alarm in the data
            .arg("--quota-backend-bytes=-1")
            .args(["--listen-client-urls", ENDPOINT])
            .args(["--advertise-client-urls", "http://127.0.0.1:1"]) // etcd needs one; nobody uses it
            .args(["--listen-peer-urls", PEER_SOCKET])
            .args(["--initial-advertise-peer-urls", PEER_URL])
            .args(["--initial-cluster", &format!("{NAME}={PEER_URL}")])
            .env_clear()
            .envs([("HTTP_PROXY", NO_ROUTE), ("HTTPS_PROXY", NO_ROUTE)])
            // From 3.6 on, etcd refuses data with more learners than this. 3.5 ignores the variable, but not the flag.
            .env("ETCD_MAX_LEARNERS", "1000")
            .current_dir(&dir)
            .stdout(log.try_clone().map_err(failed)?)
            .stderr(Stdio::from(log));
        let etcd = ChildProcess::spawn(&mut command).map_err(failed)?;
        Ok(Self { etcd, etcd_dir, dir, data_name })
    }

    /// Waits until it answers a linearizable read.
    pub(crate) async fn answers(&mut self) -> Result<FirstRead, ScratchError> {
        let minutes = START_TIMEOUT.as_secs() / 60;
        let late = format!("{} did not answer within {minutes} minutes", self.data_name);
        let read = tokio::time::timeout(START_TIMEOUT, self.first_read()).await;
        read.map_err(|_| SnapshotError::Failed(late))?
    }

    async fn first_read(&mut self) -> Result<FirstRead, ScratchError> {
        let get = ["--command-timeout=5s", "get", "requorum", "--count-only", "-w", "fields"];
        loop {
            let out = self.etcdctl(get).await?;
            if out.status.success() {
                return Ok(FirstRead::Revision(field(&out, "Revision")?));
            }
            // etcd checks the user only after a quorum has confirmed the read ([SRC] v3_server.go Range).
            if String::from_utf8_lossy(&out.stderr).contains("user name is empty") {
                return Ok(FirstRead::UserRequired);
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Runs `etcdctl`. Fails if it can't be run, or if etcd has ended.
    pub(crate) async fn etcdctl<I: AsRef<OsStr>>(
        &mut self,
        arguments: impl IntoIterator<Item = I>,
    ) -> Result<Output, ScratchError> {
        let mut command = Command::new(self.etcd_dir.join("etcdctl"));
        command.current_dir(&self.dir).args(["--endpoints", ENDPOINT, "--dial-timeout=5s"]);
        command.args(arguments);
        let ended = tokio::select! {
            biased;
            ended = self.etcd.ended() => ended,
            out = run(&mut command) => return Ok(out?),
        };
        let what = format!("cannot wait for etcd on {}", self.data_name);
        let status = ended.map_err(|why| failures::io_error(&what, &why))?;
        Err(exit_error(status, refusal(&self.dir, self.data_name)))
    }

    /// Ends etcd with SIGTERM, so that it writes all that it holds in memory.
    pub(crate) async fn close(mut self) -> Result<(), SnapshotError> {
        let failed = |why: io::Error| {
            failures::io_error(&format!("{} can't be closed", self.data_name), &why)
        };
        self.etcd.terminate().map_err(failed)?;
        let ended = tokio::time::timeout(CLOSE_TIMEOUT, self.etcd.ended()).await;
        ended.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())).map(drop).map_err(failed)
    }

    /// Kills it before its directory is removed.
    pub(crate) async fn end(mut self) {
        self.etcd.end().await;
    }
}

/// A number from the output of etcdctl with `-w fields`.
pub(crate) fn field(out: &Output, name: &str) -> Result<u64, SnapshotError> {
    let text = String::from_utf8_lossy(&out.stdout);
    let found = text.lines().find_map(|line| {
        let (key, value) = line.split_once(" : ")?;
        if key.trim_matches('"') == name { value.trim().parse().ok() } else { None }
    });
    found.ok_or_else(|| SnapshotError::Failed(format!("the output of etcdctl get has no {name}")))
}

/// Classifies etcd's exit. A kill, a missing library, or a problem with space, permissions, ports, flags or the
/// version proves nothing about the data.
fn exit_error(ended: ExitStatus, why: String) -> ScratchError {
    let text = why.to_ascii_lowercase();
    let has_any = |words: &[&str]| words.iter().any(|word| text.contains(word));
    if let Some(signal) = ended.signal() {
        let killed = format!("etcd was killed by signal {signal} on a copy of the data");
        return SnapshotError::Failed(killed).into();
    }
    if has_any(&["out of memory", "cannot allocate memory"]) {
        return SnapshotError::Failed(format!("this machine is out of memory: {why}")).into();
    }
    if has_any(&["no space left", "quota exceeded"]) {
        return SnapshotError::NoSpace(why).into();
    }
    let of_the_data = [
        "crc mismatch",
        "checksum error",
        "invalid database",
        "corrupt",
        "unexpected fault address",
        "assertion failed",
        "page type is",
        "already freed",
        "slice bounds out of range",
        "index out of range",
    ];
    ScratchError::Refused { why, names_damage: has_any(&of_the_data) }
}

/// Why etcd ended: its last fatal, panic or error message.
fn refusal(dir: &Path, data_name: &str) -> String {
    let log = fs::read(log_of(dir)).unwrap_or_default();
    let log = String::from_utf8_lossy(&log);
    let grave = [
        REMOVED,
        "\"level\":\"fatal\"",
        "\"level\":\"panic\"",
        "panic:",
        "unexpected fault address", // the database is truncated
        "\"level\":\"error\"",
    ];
    let line = grave.iter().find_map(|mark| log.lines().rev().find(|line| line.contains(mark)));
    let line: String = line.unwrap_or("it printed no error").chars().take(500).collect();
    format!("etcd refuses {data_name}: {line}")
}

fn log_of(dir: &Path) -> PathBuf {
    dir.join("etcd.log")
}

pub(crate) fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removal_is_named_instead_of_the_errors_that_follow_from_it() {
        let dir = tempfile::tempdir().expect("a directory");
        let log = r#"{"level":"warn","msg":"server error","error":"the member has been permanently removed from the cluster"}
{"level":"fatal","msg":"listener failed","error":"server is stopping"}"#;
        fs::write(log_of(dir.path()), log).expect("written");
        assert!(refusal(dir.path(), "a copy").contains(REMOVED));
    }

    #[test]
    fn a_kill_or_a_lack_of_memory_does_not_count_against_the_data() {
        let exit = |status, why: &str| exit_error(ExitStatus::from_raw(status), why.to_owned());
        let (killed, exited) = (9, 2 << 8);
        assert!(matches!(exit(killed, "it printed no error"), ScratchError::Other(_)));
        assert!(matches!(exit(exited, "runtime: out of memory"), ScratchError::Other(_)));
        let damaged = exit(exited, "panic: page 3 already freed");
        assert!(matches!(damaged, ScratchError::Refused { names_damage: true, .. }));
    }
}
