//! Serves `/metrics` and `/healthz` at the address of `--listen`, and nothing else.
//!
//! It only reads the status, as `requorum status` does. A connection serves one request, and their number and time
//! are limited, so that clients can't take the agent's memory or file descriptors.

use super::{documents::StatusDocument, server::StatusSource};
use http::{Method, Request, Response, StatusCode, header};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use std::{convert::Infallible, sync::Arc, time::Duration};
use tokio::{net::TcpListener, sync::Semaphore, time::timeout};

/// How long a connection may last.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the agent's loop may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// The most connections at the same time. Others wait in the kernel's queue.
const CONNECTIONS_MAX: usize = 32;
/// The longest head of a request in bytes.
const HEAD_MAX: usize = 16 << 10;

/// What the pages are made from.
#[derive(Clone)]
pub(crate) struct StatusPages {
    pub(crate) source: StatusSource,
    /// Makes the text of `/metrics`.
    pub(crate) metrics: fn(&StatusDocument) -> String,
}

impl StatusPages {
    /// Serves until the agent ends.
    pub(crate) async fn serve(self, listener: TcpListener) {
        let places = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        while let Ok(place) = Arc::clone(&places).acquire_owned().await {
            let Ok((stream, _)) = listener.accept().await else {
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            };
            let pages = self.clone();
            tokio::spawn(async move {
                let service = service_fn(|request| pages.answer(request));
                let served = http1::Builder::new()
                    .keep_alive(false)
                    .max_buf_size(HEAD_MAX)
                    .serve_connection(TokioIo::new(stream), service);
                drop(timeout(CONNECTION_TIMEOUT, served).await); // a client's mistake is not the agent's
                drop(place);
            });
        }
    }

    async fn answer(&self, request: Request<Incoming>) -> Result<Response<String>, Infallible> {
        let (code, text) = self.page(request.method(), request.uri().path()).await;
        let mut response = Response::new(text + "\n");
        *response.status_mut() = code;
        let headers = response.headers_mut();
        headers.insert(
            header::CONTENT_TYPE,
            header::HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8"),
        );
        headers.insert(header::ALLOW, header::HeaderValue::from_static("GET, HEAD"));
        Ok(response)
    }

    async fn page(&self, method: &Method, path: &str) -> (StatusCode, String) {
        if !matches!(path, "/metrics" | "/healthz") {
            return (StatusCode::NOT_FOUND, "not found; use /metrics or /healthz".into());
        }
        if !matches!(*method, Method::GET | Method::HEAD) {
            return (StatusCode::METHOD_NOT_ALLOWED, "only GET and HEAD are served".into());
        }
        match timeout(ANSWER_TIMEOUT, self.source.status()).await {
            Ok(Some(status)) if path == "/metrics" => (StatusCode::OK, (self.metrics)(&status)),
            Ok(Some(_)) => (StatusCode::OK, "ok".into()),
            Ok(None) | Err(_) => {
                (StatusCode::SERVICE_UNAVAILABLE, "the agent's main loop is not responding".into())
            }
        }
    }
}
