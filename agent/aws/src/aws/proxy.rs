//! Connects to `https://` endpoints through a proxy.
//!
//! Plain `http://` never goes through it. The instance's metadata and a container's credentials are at such URLs, and
//! through a proxy they would be those of the proxy's machine.

use aws_smithy_http_client::{
    Builder, Connector,
    proxy::ProxyConfig,
    tls::{Provider, TlsContext, rustls_provider::CryptoMode},
};
use aws_types::sdk_config::SharedHttpClient;
use http::Uri;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use std::fmt;

const TLS: Provider = Provider::Rustls(CryptoMode::Ring);

/// A proxy, and the hosts that are reached without it.
#[derive(Clone, PartialEq, Eq)]
pub struct Proxy {
    /// It may contain a password.
    url: String,
    exceptions: String,
}

impl Proxy {
    /// Reads both values as curl does: the scheme is `http` if the URL has none. `None`: it is no HTTP proxy.
    pub fn new(url: &str, exceptions: &str) -> Option<Self> {
        let url = if url.contains("://") { url.to_owned() } else { format!("http://{url}") };
        // to the SDK, `*` means only all names
        let is_all = exceptions.split(',').any(|exception| exception.trim() == "*");
        let exceptions = if is_all { "*,0.0.0.0/0,::/0" } else { exceptions };
        let proxy = Self { url, exceptions: exceptions.to_owned() };
        proxy.config().map(|_| proxy)
    }

    /// The proxy's URL and login, unless `to` is an exception. The SDK decides that with the same matcher.
    pub(super) fn way_to(&self, to: &Uri) -> Option<Intercept> {
        Matcher::builder().https(&self.url).no(&self.exceptions).build().intercept(to)
    }

    fn config(&self) -> Option<ProxyConfig> {
        Some(ProxyConfig::https(self.url.as_str()).ok()?.no_proxy(&self.exceptions))
    }
}

/// Host and port, without user and password.
impl fmt::Display for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (_, rest) = self.url.split_once("://").unwrap_or_default();
        f.write_str(rest.rsplit('@').next().unwrap_or_default().trim_end_matches('/'))
    }
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Proxy({self})")
    }
}

/// The SDK's HTTP client.
pub(super) fn http_client(trusted: TlsContext, proxy: Option<&Proxy>) -> SharedHttpClient {
    let Some(proxy) = proxy.and_then(Proxy::config) else {
        return Builder::new().tls_provider(TLS).tls_context(trusted).build_https();
    };
    // as the SDK builds its default client; the simpler builder takes no proxy
    Builder::new().build_with_connector_fn(move |settings, components| {
        let mut connector = Connector::builder().tls_provider(TLS).tls_context(trusted.clone());
        connector.set_connector_settings(settings.cloned());
        connector.set_sleep_impl(components.and_then(|components| components.sleep_impl()));
        connector.proxy_config(proxy.clone()).build()
    })
}

/// A connector with the same ways, for calls that are not the SDK's.
pub(crate) fn connector(trusted: TlsContext, proxy: Option<&Proxy>) -> Connector {
    let proxy = proxy.and_then(Proxy::config).unwrap_or_else(ProxyConfig::disabled);
    Connector::builder().tls_provider(TLS).tls_context(trusted).proxy_config(proxy).build()
}
