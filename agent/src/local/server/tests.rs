//! Tests the agent's unix socket with valid and invalid requests. The test itself takes the place of the
//! agent's loop.

use crate::local::{AgentRequest, ReplyDocument, client, server};
use agent_runtime::driver::messages::{AgentMessage, AgentView};
use protocol::{
    coordinator as core,
    reason::{Reason, ReasonCode},
    received_votes::QuorumState,
    registry::Phase,
    turn::Command,
};
use std::{os::unix::fs::PermissionsExt, path::Path};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::UnixStream,
    sync::mpsc,
};

fn view_without_seats() -> AgentView {
    let status = core::ClusterStatus {
        pace: protocol::pace::AgentPace::Fast,
        uid: "u".into(),
        inc: 1,
        phase: Phase::Idle,
        attempt: 0,
        parked: None,
        paused: None,
        paused_until: None,
        version: 1,
        plan: None,
        save_period: protocol::time::Span(0),
        request: None,
        drift: None,
        alarms: Vec::new(),
        leader: None,
        leading: false,
        verdict: QuorumState::QuorumAlive,
        opened: true,
        members: Vec::new(),
        source: None,
        newest: None,
        adopted: Vec::new(),
        missing: Vec::new(),
    };
    AgentView {
        status: Ok(status),
        reasons: Vec::new(),
        outlook: None,
        overview: Default::default(),
        unpruned_since: None,
        unsaved_since: None,
    }
}

fn start(socket: &Path, messages: mpsc::Sender<AgentMessage>) {
    let source = server::StatusSource { messages, executor: None, newest: Default::default() };
    tokio::spawn(server::serve(server::bind(socket).expect("bound"), source));
}

/// Sends these bytes and reads the reply to its end.
async fn raw(socket: &Path, bytes: &[u8]) -> ReplyDocument {
    let mut stream = UnixStream::connect(socket).await.expect("a server");
    // the server may reply and close before it has read all of a line that is too long
    stream.write_all(bytes).await.ok();
    stream.shutdown().await.ok();
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).await.expect("an answer");
    assert!(answer.ends_with(b"\n"), "one line");
    serde_json::from_slice(&answer).expect("a refusal")
}

#[tokio::test]
async fn invalid_requests_are_refused_and_the_next_one_is_served() {
    let dir = tempfile::tempdir().expect("a scratch directory");
    let socket = dir.path().join("agent.sock");
    let (messages, mut received) = mpsc::channel(1);
    start(&socket, messages);
    for bytes in [&b"{}\n"[..], b"\xff\xfe\n", b"", b"{\"request\":\"status\"}", b"[1,2]\n"] {
        let reply_document = raw(&socket, bytes).await;
        assert!(
            !reply_document.accepted && reply_document.code == "BAD_REQUEST",
            "{bytes:?}: {reply_document:?}"
        );
    }
    let unknown = raw(&socket, b"{\"request\":\"approve\",\"attempt\":-1}\n").await;
    assert_eq!(unknown.code, "BAD_REQUEST");

    tokio::spawn(async move {
        while let Some(message) = received.recv().await {
            match message {
                AgentMessage::Status(reply) => drop(reply.send(view_without_seats())),
                AgentMessage::Preview(..) => panic!("nobody asks for a preview"),
                AgentMessage::Command(command, _, reply) => {
                    assert_eq!(command, Command::Save);
                    let note = Reason::new(ReasonCode::Saving, "a snapshot is being taken");
                    reply.send(protocol::turn::CommandReply::Accepted(note)).ok();
                }
            }
        }
    });
    let nobody =
        raw(&socket, b"{\"request\":\"replace\",\"name\":\"x\",\"because\":\"y\"}\n").await;
    assert_eq!(nobody.code, "NO_SEAT");
    let reply_document: ReplyDocument =
        client::ask(&socket, &AgentRequest::Save).await.expect("answered");
    assert!(reply_document.accepted, "{reply_document:?}");
}

#[tokio::test]
async fn a_line_without_an_end_is_refused() {
    let dir = tempfile::tempdir().expect("a scratch directory");
    let socket = dir.path().join("agent.sock");
    let (messages, _received) = mpsc::channel(1);
    start(&socket, messages);
    let reply_document = raw(&socket, &vec![b' '; 64 * 1024]).await;
    assert_eq!(reply_document.code, "BAD_REQUEST");
}

#[tokio::test]
async fn a_request_above_the_limit_is_refused_with_the_limit() {
    let dir = tempfile::tempdir().expect("a scratch directory");
    let socket = dir.path().join("agent.sock");
    let (messages, _received) = mpsc::channel(1);
    start(&socket, messages);
    let pause = |bytes| AgentRequest::Pause { because: "x".repeat(bytes) };
    // the first is read completely, the second is not, and the third is larger than any socket's buffer
    for (bytes, limit) in [(5_000, "4096 bytes"), (66_000, "64 KiB"), (5_000_000, "64 KiB")] {
        let reply_document: ReplyDocument =
            client::ask(&socket, &pause(bytes)).await.expect("answered");
        assert_eq!(reply_document.code, "BAD_REQUEST");
        assert!(
            !reply_document.accepted && reply_document.sentence.contains(limit),
            "{bytes}: {}",
            reply_document.sentence
        );
    }
}

#[tokio::test]
async fn an_ending_agent_reports_that() {
    let dir = tempfile::tempdir().expect("a scratch directory");
    let socket = dir.path().join("agent.sock");
    let (messages, received) = mpsc::channel(1);
    start(&socket, messages);
    drop(received);
    let reply_document: ReplyDocument =
        client::ask(&socket, &AgentRequest::Abort).await.expect("answered");
    assert_eq!(reply_document.code, "ENDING");
}

#[tokio::test]
async fn only_the_owner_may_use_the_socket_and_a_stale_one_counts_as_missing() {
    let dir = tempfile::tempdir().expect("a scratch directory");
    let socket = dir.path().join("agent.sock");
    let absent = client::ask_if_there::<ReplyDocument>(&socket, &AgentRequest::Save).await;
    assert_eq!(absent, Ok(None), "no socket");
    drop(server::bind(&socket).expect("bound"));
    let stale = client::ask_if_there::<ReplyDocument>(&socket, &AgentRequest::Save).await;
    assert_eq!(stale, Ok(None), "a socket that its agent left behind");
    let listener = server::bind(&socket).expect("bound over the stale one");
    let mode = std::fs::metadata(&socket).expect("there").permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    drop(listener);
}
