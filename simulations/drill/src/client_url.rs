//! The client URL of an etcd member, with the certificates that etcd may ask for. The load and the checks
//! use it like any other client.

use etcd_client::TlsOptions;
use std::fmt;

/// A client URL.
#[derive(Clone, Debug)]
pub struct ClientUrl {
    /// Scheme, host and port.
    pub url: String,
    /// The authority that the client trusts, and the client's own certificate; `None`: no TLS.
    pub tls: Option<TlsOptions>,
}

impl ClientUrl {
    /// A URL without TLS.
    pub const fn plain(url: String) -> Self {
        Self { url, tls: None }
    }
}

impl fmt::Display for ClientUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.url)
    }
}
