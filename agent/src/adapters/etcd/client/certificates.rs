//! The certificates for connections to etcd, as etcdctl takes them. The files are read for each connection,
//! and each call has its own: a rotated certificate is used at once, and an unreadable one fails only that
//! call.

use crate::limits;
use std::path::{Path, PathBuf};
use tonic::transport::{Certificate, ClientTlsConfig, Identity};

/// Where the certificates of etcd's clients are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificates {
    /// `ETCDCTL_CACERT`: the authorities that may have signed a member's certificate.
    pub ca: PathBuf,
    /// `ETCDCTL_CERT` and `ETCDCTL_KEY`: the agent's certificate, if etcd requires one.
    pub own: Option<(PathBuf, PathBuf)>,
    /// The host in this member's client URL: the name that its certificate must have if it is reached by its
    /// socket.
    pub host: String,
}

impl Certificates {
    /// `host`: the name that the member's certificate must have; `None`: the one in the URL.
    pub(crate) async fn tls(&self, host: Option<&str>) -> Result<ClientTlsConfig, String> {
        let mut tls =
            ClientTlsConfig::new().ca_certificate(Certificate::from_pem(read(&self.ca).await?));
        if let Some((certificate, key)) = &self.own {
            tls = tls.identity(Identity::from_pem(read(certificate).await?, read(key).await?));
        }
        Ok(match host {
            Some(host) => tls.domain_name(host),
            None => tls,
        })
    }
}

async fn read(path: &Path) -> Result<String, String> {
    let file = path.to_owned();
    let read = tokio::task::spawn_blocking(move || limits::read_pem(&file)).await;
    read.map_err(std::io::Error::other)
        .flatten()
        .map_err(|error| format!("{}: {error}", path.display()))
}
