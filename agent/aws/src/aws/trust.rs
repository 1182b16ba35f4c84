//! Chooses the certificate authorities that a store's endpoint may use: those of `AWS_CA_BUNDLE`, as the AWS
//! command line reads it, or the machine's own.

use agent_ports::limits;
use agent_tls::verifier::Verifier;
use aws_smithy_http_client::tls::{TlsContext, TrustStore};
use rustls::{
    ClientConfig,
    pki_types::{CertificateDer, pem::PemObject as _},
};
use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

/// `AWS_CA_BUNDLE` can't be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("AWS_CA_BUNDLE {} can't be used: {why}", .file.display())]
pub struct BadBundle {
    /// The file.
    pub file: PathBuf,
    /// What is wrong with it.
    pub why: String,
}

/// The certificates of `AWS_CA_BUNDLE`, beside which no others are trusted.
#[derive(Clone, Debug)]
pub(crate) struct Bundle {
    pub(crate) file: PathBuf,
    pub(crate) tls: Arc<ClientConfig>,
}

impl Bundle {
    /// # Errors
    /// The bundle can't be read, or contains something that is not a certificate.
    pub(crate) fn read(file: &Path) -> Result<Self, BadBundle> {
        let bad = |why: String| BadBundle { file: file.to_owned(), why };
        let text = limits::read_pem(file).map_err(|why| bad(why.to_string()))?;
        let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
        let all = all.map_err(|_| bad("a PEM block in it is cut off or damaged".into()))?;
        if all.is_empty() && text.contains("BEGIN TRUSTED CERTIFICATE") {
            let why = "it has OpenSSL's own format, TRUSTED CERTIFICATE; `openssl x509 -in FILE` prints it as plain PEM";
            return Err(bad(why.into()));
        }
        if all.is_empty() {
            return Err(bad("it contains no PEM certificate".into()));
        }
        let tls = Verifier::like_curl(all).and_then(Verifier::config).map_err(bad)?;
        Ok(Self { file: file.to_owned(), tls: tls.with_no_client_auth().into() })
    }
}

/// The machine's own authorities, for the SDK's client. One without any can still use `http://` endpoints.
pub(crate) fn of_machine() -> TlsContext {
    let has_some = !rustls_native_certs::load_native_certs().certs.is_empty();
    let store = TrustStore::empty().with_native_roots(has_some);
    TlsContext::builder().with_trust_store(store).build().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bad_bundle_is_refused_and_named() {
        let dir = tempfile::tempdir().expect("a scratch directory");
        let file = dir.path().join("ca.pem");
        let refused = |named: &str| {
            let bad = Bundle::read(&file).expect_err(named);
            assert!(bad.to_string().contains("AWS_CA_BUNDLE"), "{bad}");
            assert!(bad.why.contains(named), "{bad}");
        };
        refused("No such file");
        std::fs::write(&file, "no certificate").expect("written");
        refused("no PEM certificate");
        let pem = |body: &str| {
            format!("-----BEGIN CERTIFICATE-----\n{body}\n-----END CERTIFICATE-----\n")
        };
        std::fs::write(&file, &pem("AAAA")[..40]).expect("written");
        refused("cut off");
        let trusted = pem("AAAA").replace("CERTIFICATE", "TRUSTED CERTIFICATE");
        std::fs::write(&file, trusted).expect("written");
        refused("openssl x509");
        std::fs::write(&file, pem("AAAA")).expect("written");
        assert!(Bundle::read(&file).is_err(), "no certificate in it");
        let own = rcgen::generate_simple_self_signed(vec!["store.internal".to_owned()]);
        std::fs::write(&file, own.expect("signed").cert.pem()).expect("written");
        assert!(Bundle::read(&file).is_ok());
    }
}
