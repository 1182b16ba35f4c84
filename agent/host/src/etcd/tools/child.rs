//! Runs etcd and its tools as child processes that never outlive the code that waits for them.
//!
//! When a [`ChildProcess`] is dropped, its process has ended with all its threads, and not only received a
//! signal. So the directory in which it worked can be removed at once.

use crate::process::process_table::{self, ProcessId};
use agent_ports::snapshots::SnapshotError;
use rustix::{
    io::Errno,
    process::{Pid, Signal, kill_process},
};
use std::{
    io,
    path::Path,
    process::{ExitStatus, Output, Stdio},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncReadExt},
    process::{Child, Command},
};

/// How long a killed process may take to end. Only uninterruptible disk waits take longer.
pub(crate) const KILL_TIMEOUT: Duration = Duration::from_secs(10);

/// A process that ends when this is dropped.
pub(crate) struct ChildProcess {
    child: Child,
    /// `None`: it had ended before it was identified.
    id: Option<ProcessId>,
}

impl ChildProcess {
    pub(crate) fn spawn(command: &mut Command) -> io::Result<Self> {
        let child = command.stdin(Stdio::null()).kill_on_drop(true).spawn()?;
        let pid = child.id().and_then(|pid| i32::try_from(pid).ok());
        if let Some(pid) = pid {
            prefer_as_oom_victim(pid);
        }
        Ok(Self { child, id: pid.and_then(process_table::identify) })
    }

    /// Waits until it ends by itself.
    pub(crate) async fn ended(&mut self) -> io::Result<ExitStatus> {
        self.child.wait().await
    }

    /// Sends SIGTERM. Its pid can't be another process's before [`ended`](Self::ended) has returned.
    pub(crate) fn terminate(&self) -> io::Result<()> {
        let pid = self.child.id().and_then(|pid| Pid::from_raw(i32::try_from(pid).ok()?));
        Ok(kill_process(pid.ok_or(Errno::SRCH)?, Signal::TERM)?)
    }

    /// Kills it without blocking a thread.
    pub(crate) async fn end(&mut self) {
        _ = self.child.kill().await; // an error means that it has ended
    }

    async fn output(&mut self) -> io::Result<Output> {
        let (stdout, stderr) = (self.child.stdout.take(), self.child.stderr.take());
        let (status, stdout, stderr) =
            tokio::try_join!(self.child.wait(), all_of(stdout), all_of(stderr))?;
        Ok(Output { status, stdout, stderr })
    }
}

impl Drop for ChildProcess {
    fn drop(&mut self) {
        let Some(id) = self.id else { return };
        match process_table::kill(id, KILL_TIMEOUT) {
            Ok(true) => _ = self.child.try_wait(), // reaps it
            Ok(false) => tracing::warn!(pid = id.pid, "a killed process has not exited"),
            Err(why) => tracing::warn!(%why, pid = id.pid, "a process could not be killed"),
        }
    }
}

/// If memory runs out, the kernel kills this process first, and not the running member (proc(5),
/// oom_score_adj). A process that was killed proves nothing about the data.
fn prefer_as_oom_victim(pid: i32) {
    if let Err(why) = std::fs::write(format!("/proc/{pid}/oom_score_adj"), "1000") {
        tracing::debug!(%why, pid, "oom_score_adj can't be set; the kernel may kill another process first");
    }
}

async fn all_of(pipe: Option<impl AsyncRead + Unpin>) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if let Some(mut pipe) = pipe {
        pipe.read_to_end(&mut bytes).await?;
    }
    Ok(bytes)
}

/// Runs a tool to its end. It is killed if nobody waits for it any more.
pub(crate) async fn run(command: &mut Command) -> Result<Output, SnapshotError> {
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    for (name, _) in
        std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"ETCD"))
    {
        command.env_remove(name); // the member's settings would change what its tools do
    }
    let done = match ChildProcess::spawn(command) {
        Ok(mut tool) => tool.output().await,
        Err(why) => Err(why),
    };
    done.map_err(|why| {
        let tool = command.as_std().get_program();
        SnapshotError::Failed(format!("{} can't be run: {why}", Path::new(tool).display()))
    })
}
