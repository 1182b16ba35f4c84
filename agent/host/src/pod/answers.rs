//! The socket at which the gate asks the agent whether etcd may start. The agent can read the lock table; the gate
//! has neither its settings nor its credentials.

use super::files::{DirId, GateFiles};
use crate::disk::durable;
use protocol::boot::StartDecision;
use serde::{Deserialize, Serialize};
use std::{
    convert::Infallible,
    fs::{self, Permissions},
    io,
    os::unix::fs::PermissionsExt as _,
    path::Path,
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{UnixListener, UnixStream},
    time::{Instant, sleep, timeout},
};

/// How long the gate waits for an answer before it decides alone.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);
/// How often it tries to reach an agent that is not running yet.
const POLL: Duration = Duration::from_millis(100);

/// What the agent sends to each connection.
#[derive(Serialize, Deserialize)]
pub(super) struct Answer {
    pub(super) data_dir: DirId,
    /// `None`: etcd may start.
    pub(super) refusal: Option<String>,
}

/// Answers gates until the agent ends. If `decide` can't tell, the gate gets no answer.
///
/// # Errors
/// The socket can't be opened.
pub async fn serve(
    files: &GateFiles,
    data_dir: &Path,
    decide: impl AsyncFn() -> StartDecision,
) -> io::Result<Infallible> {
    durable::make_dirs(&files.runtime_dir)?;
    durable::remove(&files.socket())?;
    let listener = UnixListener::bind(files.socket())?;
    fs::set_permissions(files.socket(), Permissions::from_mode(0o600))?;
    loop {
        let (mut gate, _) = listener.accept().await?;
        let data_dir = DirId::of(data_dir);
        let refusal = match timeout(TIMEOUT, decide()).await {
            Ok(StartDecision::Start(_)) => None,
            Ok(StartDecision::Pending(why) | StartDecision::Fenced(why)) => Some(why),
            Ok(StartDecision::Unknown(_)) | Err(_) => continue,
        };
        let answer = serde_json::to_vec(&Answer { data_dir, refusal })?;
        drop(gate.write_all(&answer).await); // a gate that has left asks again
    }
}

/// `None`: no agent answers. One that is not running is waited for until `expected_by`.
pub(super) async fn ask(files: &GateFiles, expected_by: Option<Instant>) -> Option<Answer> {
    let mut answer = Vec::new();
    let read = async {
        loop {
            match UnixStream::connect(files.socket()).await {
                Err(_) if Some(Instant::now()) < expected_by => sleep(POLL).await,
                agent => return agent?.read_to_end(&mut answer).await,
            }
        }
    };
    timeout(TIMEOUT, read).await.ok()?.ok()?;
    serde_json::from_slice(&answer).ok()
}
