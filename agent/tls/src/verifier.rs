//! Verifies a server's certificate as etcdctl does ([SRC] Go crypto/x509 `Verify`), or as curl does.
//!
//! webpki builds the chain and checks signatures and names, but differs from Go in three ways. It refuses a server
//! certificate with CA:TRUE, which `openssl req -x509` sets by default. It ignores the dates, usages and basic
//! constraints of a trusted CA. And it ignores policy constraints that are not critical.

use super::x509::{SERVER, X509};
use rustls::{
    CertificateError, ClientConfig, ConfigBuilder, DigitallySignedStruct, Error, OtherError,
    RootCertStore, SignatureScheme,
    client::{
        WantsClientCert, WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    crypto::{WebPkiSupportedAlgorithms, ring, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, ServerName, UnixTime},
};
use std::{cell::Cell, io, sync::Arc};
use webpki::{EndEntityCert, KeyUsage, VerifiedPath, anchor_from_trusted_cert};

/// What the cryptography library supports for all uses.
pub const KEY_TYPES: &str =
    "RSA with 2048, 3072 or 4096 bits, ECDSA with P-256 or P-384, or Ed25519";

/// Decides which servers a client trusts.
#[derive(Debug)]
pub struct Verifier {
    /// The certificates in the CA file.
    trusted: Vec<CertificateDer<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
    /// rustls' own verifier, if what that accepts is accepted too.
    usual: Option<Arc<WebPkiServerVerifier>>,
    /// A certificate that is in the file itself, and has no subjectAltName, is valid for its common name.
    takes_common_name: bool,
}

impl Verifier {
    /// For etcd. `trusted`: its authorities, or its own certificate.
    pub fn like_etcdctl(trusted: Vec<CertificateDer<'static>>) -> Self {
        let algorithms = ring::default_provider().signature_verification_algorithms;
        Self { trusted, algorithms, usual: None, takes_common_name: false }
    }

    /// For a store. The error says why one of `trusted` can't be used.
    pub fn like_curl(trusted: Vec<CertificateDer<'static>>) -> Result<Self, String> {
        let (mut roots, provider) = (RootCertStore::empty(), ring::default_provider());
        trusted.iter().try_for_each(|it| roots.add(it.clone())).map_err(|why| why.to_string())?;
        let usual = WebPkiServerVerifier::builder_with_provider(roots.into(), provider.into());
        let usual = Some(usual.build().map_err(|why| why.to_string())?);
        Ok(Self { usual, takes_common_name: true, ..Self::like_etcdctl(trusted) })
    }

    /// The settings of a client with this verifier.
    pub fn config(self) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, String> {
        let builder = ClientConfig::builder_with_provider(ring::default_provider().into());
        let builder =
            builder.with_safe_default_protocol_versions().map_err(|why| why.to_string())?;
        Ok(builder.dangerous().with_custom_certificate_verifier(Arc::new(self)))
    }

    /// Why a client would refuse a server with this certificate and these intermediates.
    pub fn verify(
        &self,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<(), String> {
        let fields = X509::parse(der)?;
        fields.check(SERVER, now)?;
        let leaf = EndEntityCert::try_from(der).map_err(|error| describe(&error))?;
        let is_trusted = self.trusted.iter().any(|trusted| trusted == der);
        let has_common_name = is_trusted
            && self.takes_common_name
            && fields.names().is_some_and(|names| names.is_empty())
            && fields.common_name().is_some_and(|it| it.eq_ignore_ascii_case(&name.to_str()));
        if !has_common_name && leaf.verify_is_valid_for_subject_name(name).is_err() {
            return Err(format!("its subjectAltName does not include {}", name.to_str()));
        }
        if is_trusted {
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

/// What is wrong with the certificate, if a [`Verifier`] has ended a handshake with this error.
pub fn flaw(error: &Error) -> Option<String> {
    let Error::InvalidCertificate(CertificateError::Other(why)) = error else { return None };
    Some(why.to_string())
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
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if let Some(usual) = &self.usual
            && let Ok(verified) = usual.verify_server_cert(leaf, intermediates, name, ocsp, now)
        {
            return Ok(verified);
        }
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
