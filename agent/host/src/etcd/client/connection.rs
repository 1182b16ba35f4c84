//! Connects to a member.

use super::{
    errors::{CallError, at, late},
    token_channel::TokenChannel,
    user::{Session, User},
};
use crate::etcd::tls::certificates::Certificates;
use agent_ports::etcd::{EtcdError, MemberEndpoint};
use etcd_client::{Channel, Client};
use http::Uri;
use hyper_util::{client::legacy::connect::HttpConnector, rt::TokioIo};
use protocol::url::MemberUrl;
use rustls::pki_types::ServerName;
use std::{future::Future, io, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::UnixStream,
    time::timeout,
};
use tokio_rustls::TlsConnector;
use tonic::transport::Endpoint;
use tower::ServiceExt as _;

/// The client for any member.
#[derive(Clone, Debug)]
pub struct EtcdClient {
    connect: Duration,
    pub(super) call: Duration,
    pub(super) certificates: Option<Certificates>,
    pub(super) session: Option<Arc<Session>>,
}

impl EtcdClient {
    /// `connect`: how long connecting may take; `call`: how long an ordinary answer may take. Both are 2 s in
    /// production.
    pub const fn new(connect: Duration, call: Duration) -> Self {
        Self { connect, call, certificates: None, session: None }
    }

    /// The same, for members that use TLS.
    #[must_use]
    pub fn with_certificates(self, certificates: Option<Certificates>) -> Self {
        Self { certificates, ..self }
    }

    /// The same, for members that require a user with a password.
    #[must_use]
    pub fn with_user(self, user: Option<User>) -> Self {
        Self { session: user.map(|user| Arc::new(Session::new(user))), ..self }
    }

    pub(crate) async fn open(&self, address: &MemberEndpoint) -> Result<Client, CallError> {
        let connecting = async {
            let tls = self.tls(address).await;
            let tls =
                tls.map_err(|why| CallError::Refused(at(address, "TLS can't be used", &why)))?;
            // etcd ignores the authority of a unix socket, but HTTP needs one.
            let url = match address {
                MemberEndpoint::Client(url) => url,
                MemberEndpoint::Socket(_) if tls.is_some() => "https://localhost",
                MemberEndpoint::Socket(_) => "http://localhost",
            };
            let uri: Uri =
                url.parse().map_err(|error| CallError::of(address, "reading its URL", &error))?;
            // This URL is never dialed. With `https`, tonic would add its own TLS.
            let endpoint = Endpoint::from_static("http://localhost").origin(uri.clone());
            let target = address.clone();
            let connector =
                tower::service_fn(move |_| dial(target.clone(), uri.clone(), tls.clone()));
            let connected = endpoint.connect_with_connector(connector).await;
            connected.map_err(|error| CallError::of(address, "connect", &error))
        };
        let channel = in_time(address, "connect", self.connect, connecting).await?;
        let channel = match self.session.clone() {
            None => Channel::Tonic(channel),
            Some(session) => TokenChannel::open(session, address.clone(), channel, self.call).await,
        };
        // This makes no call, so it can't hang.
        let client = Client::from_channel(channel, None).await;
        client.map_err(|error| CallError::of(address, "connect", &error))
    }

    /// `None`: the member is reached without TLS.
    async fn tls(&self, address: &MemberEndpoint) -> Result<Option<Tls>, String> {
        let (certificates, name) = match (address, &self.certificates) {
            (MemberEndpoint::Client(url), _) if !MemberUrl::new(url).is_secure() => {
                return Ok(None);
            }
            (MemberEndpoint::Client(_), None) => return Err("ETCDCTL_CACERT is not set".into()),
            (MemberEndpoint::Client(url), Some(files)) => (files, MemberUrl::new(url).name()),
            (MemberEndpoint::Socket(_), Some(files)) => (files, files.host.as_str()),
            (MemberEndpoint::Socket(_), None) => return Ok(None),
        };
        Ok(Some(Tls {
            name: name.to_owned().try_into().map_err(|why| format!("{name}: {why}"))?,
            connector: certificates.connector().await?,
            certificates: certificates.clone(),
        }))
    }

    /// The first call after connecting. Only now does a member refuse the agent's certificate, after the
    /// agent has accepted the member's own. Often it just closes the connection.
    pub(crate) async fn first_call<T: Send>(
        &self,
        address: &MemberEndpoint,
        what: &str,
        request: impl Future<Output = Result<T, etcd_client::Error>>,
    ) -> Result<T, CallError> {
        let request = async {
            let answer = request.await.map_err(|error| CallError::of(address, what, &error));
            match (answer, &self.certificates) {
                (Err(CallError::NoAnswer(error) | CallError::Refused(error)), Some(files)) => {
                    let hint = files.client_hint().await;
                    Err(CallError::Refused(EtcdError(format!("{}; {hint}", error.0))))
                }
                (answer, _) => answer,
            }
        };
        in_time(address, what, self.call, request).await
    }
}

async fn in_time<T>(
    address: &MemberEndpoint,
    what: &str,
    limit: Duration,
    work: impl Future<Output = Result<T, CallError>>,
) -> Result<T, CallError> {
    let late = |_| CallError::NoAnswer(at(address, what, &late(limit)));
    timeout(limit, work).await.map_err(late)?
}

/// What one handshake needs.
#[derive(Clone)]
struct Tls {
    /// The name that the member's certificate must have.
    name: ServerName<'static>,
    connector: TlsConnector,
    certificates: Certificates,
}

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

async fn dial(
    address: MemberEndpoint,
    uri: Uri,
    tls: Option<Tls>,
) -> io::Result<TokioIo<Box<dyn Stream>>> {
    let stream: Box<dyn Stream> = match address {
        MemberEndpoint::Socket(path) => Box::new(UnixStream::connect(path).await?),
        MemberEndpoint::Client(_) => {
            let mut tcp = HttpConnector::new();
            tcp.enforce_http(false);
            tcp.set_nodelay(true);
            Box::new(tcp.oneshot(uri).await.map_err(io::Error::other)?.into_inner())
        }
    };
    let Some(tls) = tls else { return Ok(TokioIo::new(stream)) };
    match tls.connector.connect(tls.name, stream).await {
        Ok(secured) => Ok(TokioIo::new(Box::new(secured))),
        Err(error) => Err(tls.certificates.explain(error).await),
    }
}
