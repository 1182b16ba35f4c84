//! Chooses the certificate authorities that a store's endpoint may use: those of `AWS_CA_BUNDLE`, as the AWS
//! command line reads it, or the machine's own.
//!
//! The SDK panics on a bundle that it can't read, so the bundle is checked here first. A machine without any
//! certificates can still use `http://` endpoints.

use agent_ports::limits;
use aws_smithy_http_client::tls::{TlsContext, TrustStore};
use rustls::{
    RootCertStore,
    pki_types::{CertificateDer, pem::PemObject as _},
};
use std::path::{Path, PathBuf};

/// `AWS_CA_BUNDLE` can't be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("AWS_CA_BUNDLE {} can't be used: {why}", .file.display())]
pub struct BadBundle {
    /// The file.
    pub file: PathBuf,
    /// What is wrong with it.
    pub why: String,
}

/// The SDK's trust store: the bundle's certificates and no others, if there is a bundle; else the machine's
/// own.
///
/// # Errors
/// The bundle can't be read, or contains something that is not a certificate.
pub(crate) fn trusted(bundle: Option<&Path>) -> Result<TlsContext, BadBundle> {
    let store = match bundle {
        Some(file) => TrustStore::empty().with_pem_certificate(checked(file)?),
        None if rustls_native_certs::load_native_certs().certs.is_empty() => TrustStore::empty(),
        None => TrustStore::default(),
    };
    let file = || bundle.map(Path::to_owned).unwrap_or_default();
    let context = TlsContext::builder().with_trust_store(store).build();
    context.map_err(|why| BadBundle { file: file(), why: why.to_string() })
}

/// The bundle's bytes, after each certificate in them was parsed.
fn checked(file: &Path) -> Result<Vec<u8>, BadBundle> {
    let bad = |why: String| BadBundle { file: file.to_owned(), why };
    let bytes = limits::read_pem(file).map_err(|why| bad(why.to_string()))?.into_bytes();
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&bytes).collect();
    let certificates = certificates.map_err(|why| bad(why.to_string()))?;
    if certificates.is_empty() {
        return Err(bad("it contains no PEM certificate".into()));
    }
    let mut roots = RootCertStore::empty();
    for certificate in certificates {
        roots.add(certificate).map_err(|why| bad(why.to_string()))?;
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bad_bundle_is_refused_and_named() {
        let dir = tempfile::tempdir().expect("a scratch directory");
        let file = dir.path().join("ca.pem");
        let refused = |named: &str| {
            let bad = trusted(Some(&file)).expect_err(named);
            assert!(bad.to_string().contains("AWS_CA_BUNDLE"), "{bad}");
            assert!(bad.why.contains(named), "{bad}");
        };
        refused("No such file");
        std::fs::write(&file, "no certificate").expect("written");
        refused("no PEM certificate");
        let pem = |body: &str| {
            format!("-----BEGIN CERTIFICATE-----\n{body}\n-----END CERTIFICATE-----\n")
        };
        std::fs::write(&file, pem("AAAA")).expect("written");
        assert!(trusted(Some(&file)).is_err(), "no certificate in it");
        let own = rcgen::generate_simple_self_signed(vec!["store.internal".to_owned()]);
        std::fs::write(&file, own.expect("signed").cert.pem()).expect("written");
        assert!(trusted(Some(&file)).is_ok());
        assert!(trusted(None).is_ok());
    }
}
