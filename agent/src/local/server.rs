//! Serves the agent's socket: reads a request, passes it to the agent's loop as an [`AgentMessage`], and
//! writes the answer.
//!
//! Clients can't block the agent: the length of a request, the time it may take and the number of connections
//! are limited. An invalid request is answered with the reason.

use super::{
    AgentRequest, ReplyDocument, SavedDocument, SignedRequest,
    documents::{self, StatusDocument},
    newest_snapshot::NewestSnapshot,
    preview::PreviewAnswer,
};
use agent_ports::limits::REQUEST_MAX;
use agent_runtime::{
    driver::{
        Executor,
        messages::{AgentMessage, ask_loop},
    },
    report::{rehearsed, units::moment},
};
use protocol::{
    cluster::Digest,
    coordinator as core,
    reason::{Reason, ReasonCode},
    registry,
    turn::{Command, CommandReply},
    version::EtcdVersion,
};
use std::{
    fs::Permissions, io, os::unix::fs::PermissionsExt, path::Path, sync::Arc, time::Duration,
};
use tokio::{
    io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader},
    net::{UnixListener, UnixStream},
    sync::{Semaphore, mpsc},
    time::timeout,
};

/// How long a client may take to send its request, and to read the answer.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the agent's loop may take to answer, with the probes before it. Clients wait longer than that.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(14);
/// How long saving a snapshot may take: slightly more than the driver's own limit.
pub(super) const SAVE_TIMEOUT: Duration = Duration::from_secs(1830);
/// The most clients that are served at the same time. Others wait in the kernel's queue.
const CLIENTS_MAX: usize = 16;
/// The code of a reply to a request that can't be read.
pub(crate) const BAD_REQUEST: &str = "BAD_REQUEST";
/// The code of a reply if the agent's loop does not answer in time.
pub(crate) const BUSY: &str = "BUSY";
/// The code of a reply while the agent shuts down.
pub(crate) const ENDING: &str = "ENDING";
/// The refusal of a command that names no member.
const NO_SUCH_MEMBER: &str = "no member has that name; `requorum status` lists the names";

/// Creates the socket with permissions 0600, and replaces one that an earlier agent left. It is created under
/// another name and renamed, so that it never has wider permissions at its path. That no other agent runs is
/// ensured by the lock of the state directory.
///
/// # Errors
/// The path is too long for a socket (107 bytes), or the directory can't be written.
pub(crate) fn bind(path: &Path) -> io::Result<UnixListener> {
    let fresh = path.with_extension("new");
    match std::fs::remove_file(&fresh) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        Ok(()) | Err(_) => {}
    }
    let listener = UnixListener::bind(&fresh)?;
    std::fs::set_permissions(&fresh, Permissions::from_mode(0o600))?;
    std::fs::rename(&fresh, path)?;
    Ok(listener)
}

/// What answers come from.
#[derive(Clone)]
pub(crate) struct StatusSource {
    pub(crate) messages: mpsc::Sender<AgentMessage>,
    /// Shares the state of the checks with the agent's loop. Only tests of the socket have none.
    executor: Option<Executor>,
    newest: NewestSnapshot,
}

impl StatusSource {
    /// `executor`: that of the loop which receives `messages`.
    pub(crate) fn of(messages: mpsc::Sender<AgentMessage>, executor: Executor) -> Self {
        Self { messages, executor: Some(executor), newest: NewestSnapshot::default() }
    }

    /// The status; `None` if the agent is shutting down.
    pub(crate) async fn status(&self) -> Option<StatusDocument> {
        let view = ask_loop(&self.messages, AgentMessage::Status).await?;
        let mut status = documents::status(&view);
        let Some(executor) = &self.executor else { return Some(status) };
        status.rehearsed = rehearsed::read(&executor.config.state_dir);
        status.checks = executor.checks();
        status.rules = executor.rules();
        status.promise = executor.promise();
        status.bundle = executor.bundle();
        if let Some(text) = status.bundle.as_ref().and_then(|it| it.conflict()) {
            let argv = ["systemctl", "disable", "--now", "requorum"].map(Into::into).into();
            status.overview.ask_only(ReasonCode::SettingsConflict, text, argv);
        }
        Some(status)
    }
}

/// Serves until the agent ends.
pub(crate) async fn serve(listener: UnixListener, source: StatusSource) {
    let places = Arc::new(Semaphore::new(CLIENTS_MAX));
    loop {
        let Ok(place) = Arc::clone(&places).acquire_owned().await else {
            return; // never closed
        };
        match listener.accept().await {
            Ok((stream, _)) => {
                let source = source.clone();
                tokio::spawn(async move {
                    if let Err(error) = answer(stream, &source).await {
                        tracing::debug!(%error, "a client closed its connection early");
                    }
                    drop(place);
                });
            }
            Err(error) => {
                tracing::warn!(%error, "the agent's socket can't accept a connection; trying again");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

async fn answer(stream: UnixStream, source: &StatusSource) -> io::Result<()> {
    let (reading, mut writing) = stream.into_split();
    let mut line = Vec::new();
    let mut reader = BufReader::new(reading.take(REQUEST_MAX as u64));
    let reply = match timeout(CLIENT_TIMEOUT, reader.read_until(b'\n', &mut line)).await {
        Ok(read) => {
            read?;
            reply(&line, source).await
        }
        Err(_) => refused(BAD_REQUEST, "the request was not received in full within 5 s"),
    };
    let mut bytes = reply.to_string().into_bytes();
    bytes.push(b'\n');
    timeout(CLIENT_TIMEOUT, writing.write_all(&bytes)).await.map_err(io::Error::other)??;
    if line.len() == REQUEST_MAX {
        // if the socket were closed before all was read, the client would not get the answer
        let mut rest = reader.into_inner().into_inner();
        drop(timeout(CLIENT_TIMEOUT, discard_line(&mut rest)).await);
    }
    Ok(())
}

/// Reads and drops the rest of a line.
async fn discard_line(from: &mut (impl AsyncRead + Unpin)) -> io::Result<()> {
    let mut piece = vec![0; REQUEST_MAX];
    loop {
        let read = from.read(&mut piece).await?;
        if read == 0 || piece[..read].ends_with(b"\n") {
            return Ok(());
        }
    }
}

async fn reply(line: &[u8], source: &StatusSource) -> serde_json::Value {
    if !line.ends_with(b"\n") {
        return refused(
            BAD_REQUEST,
            format!("the request is truncated or longer than {} KiB", REQUEST_MAX >> 10),
        );
    }
    let request = match serde_json::from_slice::<SignedRequest>(line) {
        Ok(request) => request,
        Err(error) => return refused(BAD_REQUEST, format!("invalid request: {error}")),
    };
    let bound = if request.request == AgentRequest::Save { SAVE_TIMEOUT } else { ANSWER_TIMEOUT };
    timeout(bound, ask(request, source)).await.unwrap_or_else(|_| {
        let seconds = bound.as_secs();
        refused(
            BUSY,
            format!("no answer within {seconds} s, but the agent may still carry out the request"),
        )
    })
}

fn refused(code: &str, sentence: impl Into<String>) -> serde_json::Value {
    serde_json::json!(ReplyDocument::new(false, code, sentence))
}

/// Passes a request to the agent's loop and returns its answer.
pub(crate) async fn ask(
    SignedRequest { request, operator, reads_bucket }: SignedRequest,
    source: &StatusSource,
) -> serde_json::Value {
    let messages = &source.messages;
    let ending = || refused(ENDING, "the agent is shutting down");
    if request == AgentRequest::Status {
        let Some(mut status) = source.status().await else { return ending() };
        if let Some(executor) = source.executor.as_ref().filter(|_| reads_bucket) {
            source.newest.add_to(&mut status, executor).await;
        }
        return serde_json::json!(status);
    }
    if let AgentRequest::Preview { rollback, source, min_etcd } = request {
        let request = restore_request(rollback, source, String::new(), String::new());
        let min_etcd = min_etcd.as_deref().and_then(EtcdVersion::parse);
        return preview(request, min_etcd, messages).await.unwrap_or_else(ending);
    }
    if let Err(why) = request.check_texts() {
        return refused(BAD_REQUEST, why);
    }
    let (mut seats, mut now) = (Vec::new(), 0);
    if matches!(
        request,
        AgentRequest::Attest { .. } | AgentRequest::Replace { .. } | AgentRequest::PauseFor { .. }
    ) {
        // This node's settings may name other members, or give them other numbers, and its clock may be wrong.
        let Some(view) = ask_loop(messages, AgentMessage::Status).await else { return ending() };
        now = view.overview.now;
        match view.status {
            Ok(status) => seats = status.members,
            // a new node may attest the machine that it replaces
            Err(reason)
                if reason.code == ReasonCode::NoSeat
                    && matches!(request, AgentRequest::Attest { .. }) => {}
            Err(reason) => return refused(reason.code.name(), reason.text),
        }
    }
    let Some(command) = command(request, &seats, now) else {
        return refused("NO_SEAT", NO_SUCH_MEMBER);
    };
    let by = operator.unwrap_or_else(|| "an operator".into());
    let reply = ask_loop(messages, |reply| AgentMessage::Command(command, by, reply)).await;
    reply.map_or_else(ending, |reply| serde_json::json!(document(reply)))
}

/// What would become of a restore; `None` if the agent is shutting down.
async fn preview(
    request: registry::RestoreRequest,
    min_etcd: Option<EtcdVersion>,
    messages: &mpsc::Sender<AgentMessage>,
) -> Option<serde_json::Value> {
    let dry_run = Command::DryRun(Box::new(Command::Restore(request.clone())));
    let tried = ask_loop(messages, |reply| AgentMessage::Command(dry_run, String::new(), reply));
    let tried = document(tried.await?);
    let preview =
        match ask_loop(messages, |reply| AgentMessage::Preview(request, min_etcd, reply)).await? {
            Ok(preview) => preview,
            Err(reason) => return Some(refused(reason.code.name(), reason.text)),
        };
    // A dry run reads no manifest, so only the preview compares versions.
    let too_old = preview.obstacles.iter().find(|it| it.code == ReasonCode::EtcdTooOld);
    let too_old = too_old.cloned().map(CommandReply::Refused).map(document);
    let refusal = if tried.accepted { too_old } else { Some(tried) };
    Some(serde_json::json!(PreviewAnswer { refusal, ..preview.into() }))
}

const fn restore_request(
    rollback: bool,
    source: Option<String>,
    by: String,
    because: String,
) -> registry::RestoreRequest {
    registry::RestoreRequest { rollback, source, scope: Vec::new(), by, because, attempt: None }
}

fn document(reply: CommandReply) -> ReplyDocument {
    let with_reason =
        |accepted, reason: Reason| ReplyDocument::new(accepted, reason.code.name(), reason.text);
    match reply {
        CommandReply::Accepted(reason) => with_reason(true, reason),
        CommandReply::Refused(reason) => with_reason(false, reason),
        CommandReply::Saved(manifest) => ReplyDocument {
            saved: Some(SavedDocument::from(&*manifest)),
            ..ReplyDocument::new(
                true,
                "SAVED",
                format!("saved and verified: revision {}", manifest.revision),
            )
        },
    }
}

/// The coordinator's command for a request; `None` if it names no member.
fn command(request: AgentRequest, seats: &[core::MemberStatus], now: u64) -> Option<Command> {
    let seat_id = |name: &str| seats.iter().find(|seat| seat.name == name).map(|seat| seat.seat_id);
    let tried =
        |dry_run, command| if dry_run { Command::DryRun(Box::new(command)) } else { command };
    Some(match request {
        AgentRequest::RestoreWithout { names, source, by, because, dry_run } => {
            let request = restore_request(false, source, by, because);
            tried(dry_run, Command::RestoreWithout { names, request })
        }
        AgentRequest::Join { replaces, because, dry_run } => {
            tried(dry_run, Command::Join { replaces, because })
        }
        AgentRequest::Remove { name, because, dry_run } => {
            tried(dry_run, Command::Remove { name, because })
        }
        AgentRequest::Attest { name, by, because } if seats.is_empty() => {
            Command::AttestNamed { name, by, because }
        }
        AgentRequest::Restore { rollback, source, by, because } => {
            Command::Restore(restore_request(rollback, source, by, because))
        }
        AgentRequest::Attest { name, by, because } => {
            Command::Attest { seat_id: seat_id(&name)?, by, because }
        }
        AgentRequest::Approve { attempt } => Command::Approve { attempt },
        AgentRequest::ApproveQuestion { attempt, question } => {
            Command::ApproveQuestion { attempt, question }
        }
        AgentRequest::Abort => Command::Abort,
        AgentRequest::Replace { name, because } => {
            Command::Replace { seat_id: seat_id(&name)?, because }
        }
        AgentRequest::Rename { old, new } => Command::Rename { old, new },
        AgentRequest::Save => Command::Save,
        AgentRequest::Adopt { sha256, inc, by, because, said } => {
            tracing::info!(sha256, by, because, "an operator requested adoption of a snapshot");
            Command::Adopt { sha256: Digest::parse(&sha256)?, inc, by, because, unix_time: said }
        }
        AgentRequest::Pause { because } => Command::Pause { because, until: None },
        AgentRequest::PauseFor { because, seconds } => {
            let until = now.saturating_add(seconds.min(u64::from(u32::MAX)));
            Command::Pause {
                because: format!("{because} (until {})", moment(until)),
                until: Some(until),
            }
        }
        AgentRequest::Resume => Command::Resume,
        AgentRequest::Status | AgentRequest::Preview { .. } => return None,
    })
}

#[cfg(test)]
mod tests;
