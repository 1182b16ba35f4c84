//! An EC2 endpoint that sends given bytes and records the requests.

use std::{
    net::{Ipv4Addr, SocketAddr},
    sync::{Arc, Mutex},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
    task::JoinHandle,
};

/// The server. It stops when this is dropped.
pub(crate) struct FakeEc2 {
    at: SocketAddr,
    requests: Arc<Mutex<Vec<String>>>,
    task: JoinHandle<()>,
}

impl Drop for FakeEc2 {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// How it answers a request.
#[derive(Clone, Debug)]
pub(crate) enum Response {
    /// Sends these bytes and closes the connection.
    Bytes(Vec<u8>),
    /// Sends these bytes and keeps the connection open.
    Hangs(Vec<u8>),
}

impl Response {
    /// A complete HTTP response.
    pub(crate) fn whole(status: u16, body: &str) -> Self {
        Self::cut(status, body, body.len())
    }

    /// A response whose `content-length` may differ from the length of its body.
    pub(crate) fn cut(status: u16, body: &str, content_length: usize) -> Self {
        let head = format!(
            "HTTP/1.1 {status} .\r\ncontent-length: {content_length}\r\nconnection: close\r\n\r\n"
        );
        Self::Bytes((head + body).into_bytes())
    }
}

impl FakeEc2 {
    /// Answers each request with the next response. Later requests get none.
    pub(crate) async fn with_responses(responses: Vec<Response>) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a port");
        let at = listener.local_addr().expect("its address");
        let requests = Arc::<Mutex<Vec<String>>>::default();
        let recorded = requests.clone();
        let task = tokio::spawn(async move {
            let mut kept = Vec::new();
            for response in responses {
                let (stream, _) = listener.accept().await.expect("a call");
                let mut stream = BufReader::new(stream);
                let request = request(&mut stream).await;
                recorded.lock().expect("no panic").push(request);
                let (Response::Bytes(bytes) | Response::Hangs(bytes)) = &response;
                // the client may close the connection early
                let _ = stream.write_all(bytes).await;
                if matches!(response, Response::Hangs(_)) {
                    kept.push(stream);
                }
            }
            std::future::pending::<()>().await;
        });
        Self { at, requests, task }
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}", self.at)
    }

    /// All requests so far, with headers and bodies.
    pub(crate) fn requests(&self) -> Vec<String> {
        self.requests.lock().expect("no panic").clone()
    }
}

/// Reads a request with its body.
async fn request(stream: &mut BufReader<TcpStream>) -> String {
    let mut bytes = Vec::new();
    while !bytes.ends_with(b"\r\n\r\n") {
        bytes.push(stream.read_u8().await.expect("a whole request"));
    }
    let head = String::from_utf8(bytes).expect("text").to_lowercase();
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
    let length = length.and_then(|length| length.trim().parse().ok()).unwrap_or_default();
    let mut body = vec![0; length];
    stream.read_exact(&mut body).await.expect("a whole request");
    head + &String::from_utf8(body).expect("text")
}
