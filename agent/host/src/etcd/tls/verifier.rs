//! Verifies a member's certificate as etcdctl does ([SRC] Go crypto/x509 `Verify`).
//!
//! webpki builds the chain and checks signatures and names, but differs from Go in three ways. It refuses a server
//! certificate with CA:TRUE, which `openssl req -x509` sets by default. It ignores the dates, usages and basic
//! constraints of a trusted CA. And it ignores policy constraints that are not critical.

use super::x509::{SERVER, X509};
use rustls::{
    CertificateError, DigitallySignedStruct, Error, OtherError, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, ServerName, UnixTime},
};
use std::{cell::Cell, io, sync::Arc};
use webpki::{EndEntityCert, KeyUsage, VerifiedPath, anchor_from_trusted_cert};

/// What the cryptography library supports for all uses.
pub(crate) const KEY_TYPES: &str =
    "RSA with 2048, 3072 or 4096 bits, ECDSA with P-256 or P-384, or Ed25519";

#[derive(Debug)]
pub(crate) struct Verifier {
    /// The certificates in the CA file.
    pub(crate) trusted: Vec<CertificateDer<'static>>,
    pub(crate) algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    fn verify(
        &self,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<(), String> {
        let fields = X509::parse(der)?;
        fields.check(SERVER, now)?;
        let leaf = EndEntityCert::try_from(der).map_err(|error| describe(&error))?;
        leaf.verify_is_valid_for_subject_name(name)
            .map_err(|_| format!("its subjectAltName does not include {}", name.to_str()))?;
        if self.trusted.iter().any(|trusted| trusted == der) {
            return Ok(());
        }
        // One at a time: the file may have an expired and a renewed CA with the same name and key.
        let mut flaw = None;
        for ca in &self.trusted {
            let Ok(anchor) = anchor_from_trusted_cert(ca) else { continue };
            let (anchors, rejected) = ([anchor], Cell::new(None));
            let check = |path: &VerifiedPath<'_>| {
                check_chain(
                    &fields,
                    path.intermediate_certificates().map(webpki::Cert::der),
                    ca,
                    now,
                )
                .map_err(|why| {
                    rejected.set(Some(why));
                    webpki::Error::UnknownIssuer
                })
            };
            let (all, usage) = (self.algorithms.all, KeyUsage::server_auth());
            let result = match leaf.verify_for_usage(
                all,
                &anchors,
                intermediates,
                now,
                usage,
                None,
                Some(&check),
            ) {
                Ok(_) => Some(Ok(())),
                Err(webpki::Error::UnknownIssuer) => rejected.take().map(Err),
                // Without intermediates and name constraints there is only one signature to check.
                Err(error @ webpki::Error::CaUsedAsEndEntity) => {
                    flaw.get_or_insert_with(|| describe(&error));
                    let issuer =
                        X509::parse(ca).ok().filter(|_| anchors[0].name_constraints.is_none());
                    issuer
                        .filter(|it| fields.is_signed_by(it, all))
                        .map(|_| check_chain(&fields, [], ca, now))
                }
                Err(error) => Some(Err(describe(&error))),
            };
            match result {
                Some(Ok(())) => return Ok(()),
                Some(Err(why)) => flaw = Some(why),
                None => {}
            }
        }
        Err(flaw.unwrap_or_else(|| "it is not signed by a CA in that file".into()))
    }
}

/// Checks what webpki leaves out.
fn check_chain<'a>(
    server: &X509,
    intermediates: impl IntoIterator<Item = CertificateDer<'a>>,
    ca: &[u8],
    now: UnixTime,
) -> Result<(), String> {
    let mut issuers =
        intermediates.into_iter().map(|der| X509::parse(&der)).collect::<Result<Vec<_>, _>>()?;
    server.check_policies(&issuers)?;
    issuers.push(X509::parse(ca)?);
    issuers.iter().enumerate().try_for_each(|(below, issuer)| issuer.check_issuer(below, now))
}

#[allow(clippy::wildcard_enum_match_arm, reason = "rare errors keep webpki's name")]
fn describe(error: &webpki::Error) -> String {
    use webpki::Error as E;
    match error {
        E::UnsupportedCertVersion => {
            "X.509 v1 has no subjectAltName or CA:TRUE; issue it with extensions".into()
        }
        E::CertExpired { .. } => "an intermediate CA has expired; renew it".into(),
        E::CaUsedAsEndEntity => {
            "it has CA:TRUE, is not in that file, and is not signed directly by a CA in it \
            that has no name constraints"
                .into()
        }
        E::InvalidSignatureForPublicKey => {
            "it is not signed by that CA's key, or the key is RSA with fewer than 2048 bits".into()
        }
        E::UnsupportedSignatureAlgorithmContext(_)
        | E::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => {
            format!("unsupported signature algorithm; sign with SHA-256 or SHA-384 and {KEY_TYPES}")
        }
        other => other.to_string(),
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify(leaf, intermediates, name, now)
            .map_err(|why| CertificateError::Other(OtherError(Arc::new(io::Error::other(why)))))?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, leaf, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, leaf, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
