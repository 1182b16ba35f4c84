//! The certificates for connections to etcd, as etcdctl takes them. The files are read for each connection,
//! and each call has its own: a rotated certificate is used at once, and an unreadable one fails only that
//! call.

use agent_ports::limits;
use agent_tls::{
    verifier::{self, KEY_TYPES, Verifier},
    x509::X509,
};
use rustls::{
    AlertDescription, Error,
    crypto::ring,
    pki_types::{CertificateDer, PrivateKeyDer, UnixTime, pem::PemObject as _},
    sign::{CertifiedKey, SigningKey, SingleCertAndKey},
};
use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};
use tokio_rustls::TlsConnector;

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
    /// Reads the files. An error names the file and the cause.
    pub(crate) async fn connector(&self) -> Result<TlsConnector, String> {
        let builder = Verifier::like_etcdctl(read_certificates(&self.ca).await?).config()?;
        let mut config = match &self.own {
            Some((certificate, key)) => {
                builder.with_client_cert_resolver(Arc::new(identity(certificate, key).await?))
            }
            None => builder.with_no_client_auth(),
        };
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Arc::new(config).into())
    }

    /// Adds the file and the cause to the error of a handshake. Its kind stays: it tells a refusal from silence.
    pub(crate) async fn explain(&self, error: io::Error) -> io::Error {
        let text = match error.get_ref().and_then(|inner| inner.downcast_ref()) {
            Some(refusal) if let Some(why) = verifier::flaw(refusal) => {
                format!(
                    "etcd's certificate (--cert-file) can't be verified with {}: {why}",
                    self.ca.display()
                )
            }
            Some(
                Error::InvalidCertificate(_)
                | Error::AlertReceived(AlertDescription::HandshakeFailure),
            ) => format!(
                "{error}; etcd's --key-file must be {KEY_TYPES}, and any --cipher-suites must include ECDHE with GCM; {}",
                self.client_hint().await
            ),
            Some(Error::AlertReceived(_)) => format!("{error}; {}", self.client_hint().await),
            Some(_) | None => return error,
        };
        io::Error::new(error.kind(), text)
    }

    /// The common name in the client certificate, if there is one.
    pub(crate) async fn common_name(&self) -> Result<Option<String>, String> {
        let Some((file, _)) = &self.own else { return Ok(None) };
        Ok(X509::parse(&read_certificates(file).await?[0])?.common_name())
    }

    /// Why etcd may have rejected the client. Often it closes the connection without saying.
    pub(crate) async fn client_hint(&self) -> String {
        let Some((file, _)) = &self.own else {
            return "no client certificate is set (ETCDCTL_CERT, ETCDCTL_KEY)".into();
        };
        let check = |chain: Vec<CertificateDer<'_>>| {
            let checked = X509::parse(&chain[0]).and_then(|own| own.check_client(UnixTime::now()));
            checked.map_err(|why| format!("{}: {why}", file.display()))
        };
        read_certificates(file).await.and_then(check).err().unwrap_or_else(|| {
            format!("check that {} is signed by a CA in etcd's --trusted-ca-file, and that etcd was restarted after that file changed", file.display())
        })
    }
}

/// The client certificate with its key. Whether it is valid is for etcd to decide; rustls would refuse X.509 v1.
async fn identity(certificate: &Path, key: &Path) -> Result<SingleCertAndKey, String> {
    let chain = read_certificates(certificate).await?;
    let key = signing_key((certificate, &chain[0]), (key, &read(key).await?))?;
    Ok(CertifiedKey::new(chain, key).into())
}

/// The private key of a certificate. Each is given as its file and its content.
pub(super) fn signing_key(
    (certificate, der): (&Path, &[u8]),
    (file, pem): (&Path, &str),
) -> Result<Arc<dyn SigningKey>, String> {
    let name = file.display();
    let key = PrivateKeyDer::from_pem_slice(pem.as_bytes())
        .map_err(|_| format!("{name} contains no unencrypted PEM private key"))?;
    let key = ring::sign::any_supported_type(&key)
        .map_err(|_| format!("{name}: unsupported private key; use {KEY_TYPES}"))?;
    let certified = X509::parse(der).ok().and_then(|own| own.public_key());
    if certified.zip(key.public_key()).is_some_and(|(certified, own)| certified != own) {
        return Err(format!(
            "{name} does not match the first certificate in {}",
            certificate.display()
        ));
    }
    Ok(key)
}

/// The certificates in a file: at least one. Like Go, it skips invalid PEM blocks.
async fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let text = read(path).await?;
    let all: Vec<_> = CertificateDer::pem_slice_iter(text.as_bytes()).flatten().collect();
    if all.is_empty() {
        return Err(format!("{} contains no PEM certificate", path.display()));
    }
    Ok(all)
}

async fn read(path: &Path) -> Result<String, String> {
    let file = path.to_owned();
    let read = tokio::task::spawn_blocking(move || limits::read_pem(&file)).await;
    read.map_err(io::Error::other).flatten().map_err(|error| format!("{}: {error}", path.display()))
}
