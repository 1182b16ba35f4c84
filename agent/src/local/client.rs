//! Sends a request to the agent at its socket and waits a limited time for the answer.
//!
//! "No agent runs" is distinguished from "the socket may not be opened" and from "no answer came". Only if no
//! agent runs may a verb go on without it.

use super::{AgentRequest, ReplyDocument, SignedRequest, server::SAVE_TIMEOUT};
use agent_runtime::exit::{Code, Problem};
use serde::de::DeserializeOwned;
use std::{io, io::ErrorKind, path::Path, time::Duration};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::UnixStream,
    time::timeout,
};

/// How long to wait for an answer. The agent's own limits are shorter, so that it can still report a timeout.
const TIMEOUT: Duration = Duration::from_secs(20);
/// The longest answer in bytes. The status of nine members takes a few KiB.
const ANSWER_MAX: u64 = 4 * 1024 * 1024;

/// Sends a request to the agent at `socket`.
///
/// # Errors
/// [`Code::NoAgent`]: no agent runs, or the socket may not be opened. [`Code::Failed`]: there was no valid
/// answer, and it is unknown whether the agent carried out the command.
pub async fn ask<T: DeserializeOwned>(socket: &Path, request: &AgentRequest) -> Result<T, Problem> {
    ask_if_there(socket, request).await?.ok_or_else(|| no_agent(socket))
}

/// The problem that no agent runs.
pub(crate) fn no_agent(socket: &Path) -> Problem {
    Problem::new(Code::NoAgent, "no agent is running on this machine")
        .because(format!("no process is listening on {}", socket.display()))
        .next("systemctl start requorum.service, or `requorum agent` in the foreground")
}

/// Whether an agent listens at `socket`.
///
/// # Errors
/// [`Code::NoAgent`]: the socket may not be opened.
pub(crate) async fn is_served(socket: &Path) -> Result<bool, Problem> {
    match UnixStream::connect(socket).await {
        Ok(_) => Ok(true),
        Err(error)
            if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::ConnectionRefused) =>
        {
            Ok(false)
        }
        Err(error) => Err(cannot_open(socket, &error)),
    }
}

/// Sends a request to the agent at `socket`; `None` if no agent runs.
///
/// # Errors
/// As [`ask`], except that no agent runs.
pub(crate) async fn ask_if_there<T: DeserializeOwned>(
    socket: &Path,
    request: &AgentRequest,
) -> Result<Option<T>, Problem> {
    send(socket, &SignedRequest::new(request)).await
}

pub(crate) async fn send<T: DeserializeOwned>(
    socket: &Path,
    request: &SignedRequest,
) -> Result<Option<T>, Problem> {
    let stream = match UnixStream::connect(socket).await {
        Ok(stream) => stream,
        Err(error)
            if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::ConnectionRefused) =>
        {
            return Ok(None);
        }
        Err(error) => return Err(cannot_open(socket, &error)),
    };
    let failed = |cause: String| {
        Problem::new(Code::Failed, "the agent did not answer, but may still carry out the request")
            .because(format!("{}: {cause}", socket.display()))
            .next("read the agent's log, and restart it if it hangs; then run `requorum status`")
    };
    let limit =
        if request.request == AgentRequest::Save { SAVE_TIMEOUT + TIMEOUT } else { TIMEOUT };
    let answer = timeout(limit, exchange(stream, request)).await;
    let answer = answer.map_err(|_| failed(format!("no answer within {} s", limit.as_secs())))?;
    let answer = answer.map_err(|error| failed(error.to_string()))?;
    parse_answer(&answer).map(Some)
}

async fn exchange(mut stream: UnixStream, request: &SignedRequest) -> io::Result<Vec<u8>> {
    let mut line = serde_json::to_vec(request)?;
    line.push(b'\n');
    stream.write_all(&line).await?;
    let mut answer = Vec::new();
    stream.take(ANSWER_MAX).read_to_end(&mut answer).await?;
    Ok(answer)
}

/// Parses an answer.
///
/// # Errors
/// [`Code::Failed`]: the agent refused the request, or the answer is not valid.
pub(crate) fn parse_answer<T: DeserializeOwned>(answer: &[u8]) -> Result<T, Problem> {
    serde_json::from_slice(answer).map_err(|error| invalid_answer(answer, &error))
}

/// The problem for an answer that is not the expected document: the agent's refusal, or an invalid answer.
fn invalid_answer(answer: &[u8], error: &serde_json::Error) -> Problem {
    match serde_json::from_slice::<ReplyDocument>(answer) {
        Ok(reply) => Problem::new(Code::Failed, reply.sentence).because(reply.code),
        Err(_) => {
            let sentence =
                "invalid response from the agent; its version may differ from this program's";
            Problem::new(Code::Failed, sentence).because(error).next("requorum --version")
        }
    }
}

fn cannot_open(socket: &Path, error: &io::Error) -> Problem {
    let problem = Problem::new(Code::NoAgent, "the agent's socket can't be opened")
        .because(format!("{}: {error}", socket.display()));
    if error.kind() == ErrorKind::PermissionDenied {
        return problem.next("run it as root: sudo requorum status");
    }
    problem.next("set REQUORUM_STATE_DIR (--state-dir) to the agent's state directory")
}
