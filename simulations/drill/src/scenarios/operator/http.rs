//! Just enough HTTP for the drills: one request to a server, and a receiver for the webhook.

use serde_json::Value;
use sim_stores::trouble::Trouble;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    task::JoinHandle,
};

/// Sends a request such as `GET /metrics`, and returns the status and the body.
pub(super) async fn request(address: &str, line: &str) -> Result<(u16, String), Trouble> {
    let exchange = async {
        let mut stream = TcpStream::connect(address).await?;
        stream.write_all(format!("{line} HTTP/1.0\r\n\r\n").as_bytes()).await?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.map(|_| answer)
    };
    let answer = exchange.await.map_err(|error| Trouble::of(address, error))?;
    let (head, body) = answer.split_once("\r\n\r\n").unwrap_or_default();
    Ok((head.split(' ').nth(1).and_then(|code| code.parse().ok()).unwrap_or(0), body.to_owned()))
}

/// Takes the webhook's calls. It never answers the first one.
pub(super) struct SlowReceiver {
    pub(super) url: String,
    bodies: Arc<Mutex<Vec<Value>>>,
    task: JoinHandle<()>,
}

impl SlowReceiver {
    pub(super) async fn start() -> Result<Self, Trouble> {
        let failed = |error| Trouble::of("the webhook's receiver", error);
        let listener = TcpListener::bind("127.0.0.1:0").await.map_err(failed)?;
        let url = format!("http://{}/hook", listener.local_addr().map_err(failed)?);
        let bodies: Arc<Mutex<Vec<Value>>> = Arc::default();
        let shared = Arc::clone(&bodies);
        let task = tokio::spawn(async move {
            let mut unanswered = None;
            while let Ok((mut stream, _)) = listener.accept().await {
                let Some(body) = read_body(&mut stream).await else { continue };
                shared.lock().unwrap_or_else(PoisonError::into_inner).push(body);
                if unanswered.is_none() {
                    unanswered = Some(stream);
                } else {
                    drop(stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").await);
                }
            }
        });
        Ok(Self { url, bodies, task })
    }

    /// The bodies of all calls so far.
    pub(super) fn bodies(&self) -> Vec<Value> {
        self.bodies.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl Drop for SlowReceiver {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn read_body(stream: &mut TcpStream) -> Option<Value> {
    let mut bytes = Vec::new();
    while stream.read_buf(&mut bytes).await.ok()? > 0 {
        let text = String::from_utf8_lossy(&bytes);
        let body = text.split_once("\r\n\r\n").filter(|(head, _)| head.starts_with("POST /hook "));
        if let Some(body) = body.and_then(|(_, body)| serde_json::from_str(body).ok()) {
            return Some(body);
        }
    }
    None
}
