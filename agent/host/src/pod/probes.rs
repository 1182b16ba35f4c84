//! Answers the kubelet's probes at etcd's metrics port while the gate holds etcd back. Otherwise the kubelet would
//! kill the gate, and start the next one up to five minutes later.

use protocol::url::MemberUrl;
use std::{convert::Infallible, io, time::Duration};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::{TcpListener, TcpStream},
    time::{sleep, timeout},
};

/// kubeadm gives the startup probe the path of the readiness probe. The gate tells the two apart by this parameter,
/// which etcd ignores.
const STARTUP_MARK: &str = "requorum";
/// For one request, and between two attempts to open the port.
const PATIENCE: Duration = Duration::from_secs(1);

/// The path of a startup probe with the mark. The rest stays, because not every etcd serves every path.
pub(super) fn marked(path: &str) -> String {
    let path = unmarked(path);
    format!("{path}{}{STARTUP_MARK}", if path.contains('?') { '&' } else { '?' })
}

/// The same without the mark.
pub(super) fn unmarked(path: &str) -> &str {
    path.strip_suffix(STARTUP_MARK).and_then(|rest| rest.strip_suffix(['?', '&'])).unwrap_or(path)
}

/// Answers until it is dropped. `urls`: the value of `--listen-metrics-urls`.
pub(super) async fn answer(urls: &str) -> Infallible {
    let Some(url) = urls.split(',').map(MemberUrl::new).find(|url| url.scheme == "http") else {
        return std::future::pending().await;
    };
    let address = MemberUrl { scheme: "", ..url }.to_string();
    loop {
        if let Ok(listener) = TcpListener::bind(&address).await {
            while let Ok((kubelet, _)) = listener.accept().await {
                drop(timeout(PATIENCE, reply(kubelet)).await); // the kubelet probes again
            }
        }
        sleep(PATIENCE).await;
    }
}

async fn reply(mut kubelet: TcpStream) -> io::Result<()> {
    let mut lines = BufReader::new((&mut kubelet).take(8192)).lines();
    let request = lines.next_line().await?.unwrap_or_default();
    while lines.next_line().await?.is_some_and(|header| !header.is_empty()) {}
    let path = request.split(' ').nth(1).unwrap_or_default();
    // `/health` without a query is what load balancers ask
    let passes =
        path != unmarked(path) || path.starts_with("/livez") || path.starts_with("/health?");
    let status = if passes { "200 OK" } else { "503 Service Unavailable" };
    let reply = format!("HTTP/1.1 {status}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
    kubelet.write_all(reply.as_bytes()).await
}
