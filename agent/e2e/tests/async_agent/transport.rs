//! Carries the AWS SDK's requests over turmoil's TCP, with the HTTP client that the SDK uses itself.
//!
//! Each store call passes here, so this is also where [faults](super::world::CallOutcome) happen to it.

use super::{
    NAMES,
    world::{CallOutcome, Shared, Store},
};
use agent_aws::aws::{self, Transport};
use aws_sdk_s3::primitives::SdkBody;
use aws_smithy_async::time::TimeSource;
use aws_smithy_runtime_api::{
    client::{
        http::{
            HttpClient, HttpConnector, HttpConnectorFuture, HttpConnectorSettings,
            SharedHttpClient, SharedHttpConnector,
        },
        orchestrator::{HttpRequest, HttpResponse},
        result::ConnectorError,
        runtime_components::RuntimeComponents,
    },
    shared::IntoShared,
};
use futures::stream::{FuturesUnordered, StreamExt};
use hyper::{
    Uri,
    rt::{Executor, Read, ReadBufCursor, Write},
};
use hyper_util::{
    client::legacy::{
        Client,
        connect::{Connected, Connection},
    },
    rt::TokioIo,
};
use std::{
    fmt,
    future::Future,
    io,
    pin::Pin,
    task::{Context, Poll},
    time::{Duration, SystemTime},
};
use tokio::sync::mpsc;
use turmoil::net::TcpStream;

/// Makes the transport for the agent on machine `at`. The future carries its connections and has to run
/// beside the agent.
pub(crate) fn transport(shared: &Shared, at: usize) -> (Transport, impl Future<Output = ()>) {
    let (connections, opened) = mpsc::unbounded_channel();
    // a timeout would use the real clock
    let client = Client::builder(OneTask(connections))
        .pool_idle_timeout(None::<Duration>)
        .retry_canceled_requests(false)
        .build(Connector);
    let http: SharedHttpClient = FaultyHttp { shared: shared.clone(), at, client }.into_shared();
    (Transport { http, time: SimulatedTime.into_shared() }, run_connections(opened))
}

type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Runs all connections of a client in one task. As separate tasks they would be dropped in the order of
/// their ids when the host crashes. tokio counts these for the whole process, so the order of the last
/// packets would depend on earlier runs.
#[derive(Clone)]
struct OneTask(mpsc::UnboundedSender<Task>);

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for OneTask {
    fn execute(&self, task: F) {
        drop(self.0.send(Box::pin(task))); // fails only after the host was stopped
    }
}

async fn run_connections(mut opened: mpsc::UnboundedReceiver<Task>) {
    let mut all = FuturesUnordered::new();
    loop {
        tokio::select! {
            biased;
            Some(task) = opened.recv() => all.push(task),
            Some(()) = all.next(), if !all.is_empty() => {}
            else => return,
        }
    }
}

/// The simulated clock, for signatures.
#[derive(Debug)]
struct SimulatedTime;

impl TimeSource for SimulatedTime {
    fn now(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + turmoil::since_epoch().unwrap_or_default()
    }
}

#[derive(Clone)]
struct FaultyHttp {
    shared: Shared,
    at: usize,
    client: Client<Connector, SdkBody>,
}

impl fmt::Debug for FaultyHttp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Wire({})", self.at)
    }
}

impl HttpClient for FaultyHttp {
    fn http_connector(
        &self,
        _: &HttpConnectorSettings,
        _: &RuntimeComponents,
    ) -> SharedHttpConnector {
        SharedHttpConnector::new(self.clone())
    }
}

impl HttpConnector for FaultyHttp {
    fn call(&self, request: HttpRequest) -> HttpConnectorFuture {
        let http = self.clone();
        HttpConnectorFuture::new(async move {
            let (store, request_name) = match request.headers().get("x-amz-target") {
                Some(target) => (Store::Table, target.rsplit('.').next().unwrap_or(target).into()),
                None => (
                    Store::Bucket,
                    format!("{} {}", verb(&request), path_without_ids(request.uri())),
                ),
            };
            let outcome = http.shared.lock().begin_call(http.at, store, &request_name);
            if outcome == CallOutcome::CrashBefore {
                http.shared.lock().crash(http.at);
                return std::future::pending().await;
            }
            if outcome == CallOutcome::Late {
                turmoil::hold(NAMES[http.at], store.host());
            }
            if outcome == CallOutcome::NoAnswers {
                turmoil::partition_oneway(store.host(), NAMES[http.at]);
            }
            let answer = http.send(request).await;
            if outcome == CallOutcome::Lost {
                return Err(ConnectorError::io("the answer is lost".into()));
            }
            if outcome == CallOutcome::CrashAfter {
                http.shared.lock().crash(http.at);
                return std::future::pending().await;
            }
            answer
        })
    }
}

impl FaultyHttp {
    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, ConnectorError> {
        let request =
            request.try_into_http1x().map_err(|error| ConnectorError::user(error.into()))?;
        let answer =
            self.client.request(request).await.map_err(|error| ConnectorError::io(error.into()))?;
        HttpResponse::try_from(answer.map(SdkBody::from_body_1_x))
            .map_err(|error| ConnectorError::other(error.into(), None))
    }
}

/// The request's method, or `COMPLETE` for the POST that completes an upload. Another POST begins it.
fn verb(request: &HttpRequest) -> &str {
    let completes = request.method() == "POST" && request.uri().contains("uploadId=");
    if completes { "COMPLETE" } else { request.method() }
}

/// The path of a request without what differs between two runs of a seed: host, query, ids and digests.
fn path_without_ids(uri: &str) -> String {
    let path = uri.split_once("://").map_or(uri, |(_, rest)| rest);
    let path = path.split('?').next().unwrap_or(path);
    let random = |word: &str| word.split(['-', '.']).any(|part| part.len() >= 12);
    let end = |word: &str| match word.rsplit_once('.') {
        Some((name, end)) if name.get(8..14) == Some("-0000-") => format!("*-0000-*.{end}"), // a chain's base
        Some((_, end)) => format!("*.{end}"),
        None => "*".to_owned(),
    };
    let words = path.split('/').skip(2);
    let words = words.map(|word| if random(word) { end(word) } else { word.to_owned() });
    words.collect::<Vec<_>>().join("/")
}

/// Opens simulated connections.
#[derive(Clone)]
struct Connector;

impl tower::Service<Uri> for Connector {
    type Response = Tcp;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Tcp>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        Box::pin(async move {
            let host = uri.host().unwrap_or_default().to_owned();
            let opened = TcpStream::connect((host, uri.port_u16().unwrap_or(80)));
            let opened = tokio::time::timeout(aws::CONNECT, opened).await;
            Ok(Tcp(TokioIo::new(opened.map_err(|_| io::ErrorKind::TimedOut)??)))
        })
    }
}

/// A simulated connection for hyper.
struct Tcp(TokioIo<TcpStream>);

impl Connection for Tcp {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

impl Read for Tcp {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, into)
    }
}

impl Write for Tcp {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}
