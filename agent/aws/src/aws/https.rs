//! Connects to `https://` endpoints if `AWS_CA_BUNDLE` is set.
//!
//! The SDK's HTTP client takes no verifier, and its own refuses a server certificate with CA:TRUE, which
//! `openssl req -x509` sets by default. This one speaks only HTTP/1.1, as S3 does. So a request that timed out takes its
//! connection with it, and the next try gets another.

use super::{proxy::Proxy, trust::Bundle};
use agent_tls::verifier;
use aws_smithy_runtime_api::{
    box_error::BoxError,
    client::{
        http::{
            HttpClient as _, HttpConnector, HttpConnectorFuture, SharedHttpClient,
            SharedHttpConnector, http_client_fn,
        },
        orchestrator::{HttpRequest, HttpResponse},
        result::ConnectorError,
    },
};
use aws_smithy_types::body::SdkBody;
use http::Uri;
use hyper_rustls::{HttpsConnector, MaybeHttpsStream};
use hyper_util::{
    client::legacy::{
        Client,
        connect::{HttpConnector as Tcp, proxy::Tunnel},
    },
    rt::{TokioExecutor, TokioIo, TokioTimer},
};
use std::{error::Error, io, path::Path, sync::Arc, time::Duration};
use tokio::{net::TcpStream, time::timeout};
use tower::{Service, ServiceExt as _, service_fn, util::BoxCloneSyncService};

/// A connection to the endpoint or through the proxy. Only a proxy at an `https://` URL adds TLS to it.
type Way = MaybeHttpsStream<TokioIo<TcpStream>>;
type Dialer = BoxCloneSyncService<Uri, MaybeHttpsStream<Way>, BoxError>;

/// A client that leaves `http://` to `plain`. `limit`: the longest time to open a connection.
pub(super) fn client(
    plain: SharedHttpClient,
    bundle: Bundle,
    proxy: Option<Proxy>,
    limit: Duration,
) -> SharedHttpClient {
    let dialer = service_fn(move |uri: Uri| {
        let (dialing, file) = (dial(uri, &bundle, proxy.as_ref()), bundle.file.clone());
        async move {
            let Ok(dialed) = timeout(limit, dialing).await else {
                return Err(BoxError::from("connecting timed out"));
            };
            dialed.map_err(|error| explained(&*error, &file).map_or(error, BoxError::from))
        }
    });
    let secure = Client::builder(TokioExecutor::new())
        .pool_timer(TokioTimer::new())
        .build(Dialer::new(dialer));
    http_client_fn(move |settings, components| {
        let plain = plain.http_connector(settings, components);
        SharedHttpConnector::new(ByScheme { plain, secure: secure.clone() })
    })
}

fn dial(uri: Uri, bundle: &Bundle, proxy: Option<&Proxy>) -> <Dialer as Service<Uri>>::Future {
    let mut tcp = Tcp::new();
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    let way = match proxy.and_then(|proxy| proxy.way_to(&uri)) {
        None => BoxCloneSyncService::<Uri, Way, BoxError>::new(
            tcp.map_response(Way::Http).map_err(BoxError::from),
        ),
        Some(proxy) => {
            let to_proxy = HttpsConnector::from((tcp, Arc::clone(&bundle.tls)));
            let mut tunnel = Tunnel::new(proxy.uri().clone(), to_proxy);
            if let Some(login) = proxy.basic_auth() {
                tunnel = tunnel.with_auth(login.clone());
            }
            BoxCloneSyncService::new(tunnel.map_err(BoxError::from))
        }
    };
    Box::pin(HttpsConnector::from((way, Arc::clone(&bundle.tls))).oneshot(uri))
}

/// Names the bundle and the cause if the certificate was refused.
fn explained(mut error: &(dyn Error + 'static), bundle: &Path) -> Option<String> {
    while let Some(inner) = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
        error = inner;
    }
    let why = verifier::flaw(error.downcast_ref()?)?;
    Some(format!(
        "its certificate can't be verified with AWS_CA_BUNDLE {}: {why}",
        bundle.display()
    ))
}

#[derive(Debug)]
struct ByScheme {
    plain: SharedHttpConnector,
    secure: Client<Dialer, SdkBody>,
}

impl HttpConnector for ByScheme {
    fn call(&self, request: HttpRequest) -> HttpConnectorFuture {
        if request.uri().get(..5).is_some_and(|scheme| scheme.eq_ignore_ascii_case("http:")) {
            return self.plain.call(request);
        }
        let client = self.secure.clone();
        HttpConnectorFuture::new(async move {
            let request =
                request.try_into_http1x().map_err(|why| ConnectorError::user(why.into()))?;
            let answer =
                client.request(request).await.map_err(|why| ConnectorError::io(why.into()))?;
            HttpResponse::try_from(answer.map(SdkBody::from_body_1_x))
                .map_err(|why| ConnectorError::other(why.into(), None))
        })
    }
}
