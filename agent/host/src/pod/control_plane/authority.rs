//! Signs with the key of the cluster's certificate authority, because every kubeconfig has the public half.

use crate::pod::manifest::{items, yaml_as_json};
use agent_ports::limits;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use rustls::{
    ClientConfig, RootCertStore,
    SignatureScheme::{ECDSA_NISTP256_SHA256, ECDSA_NISTP384_SHA384, ED25519, RSA_PSS_SHA256},
    crypto::ring,
    pki_types::{CertificateDer, PrivateKeyDer, SubjectPublicKeyInfoDer, pem::PemObject as _},
};
use sha2::{Digest as _, Sha256};
use std::{path::Path, sync::Arc, time::Duration};
use tokio::{net::TcpStream, time::timeout};
use tokio_rustls::TlsConnector;
use webpki::RawPublicKeyEntity;
use x509_cert::{
    certificate::{CertificateInner, Raw},
    der::{Decode as _, Encode as _},
};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Precedes what is signed. No certificate begins like this, so neither kind of signature can pass for the other.
const PURPOSE: &[u8] = b"requorum.bundle/1\n";

/// The hash of a public key, as in `kubeadm join --discovery-token-ca-cert-hash`.
pub fn fingerprint(public_key: &[u8]) -> String {
    format!("sha256:{}", hex::encode(Sha256::digest(public_key)))
}

/// Returns the public key in DER, and the signature.
///
/// # Errors
/// Why this PEM file is no usable key.
pub fn sign(key: &[u8], message: &[u8]) -> Result<(Vec<u8>, Vec<u8>), String> {
    let signed = || {
        let key = ring::sign::any_supported_type(&PrivateKeyDer::from_pem_slice(key).ok()?).ok()?;
        let signer = key.choose_scheme(&[
            RSA_PSS_SHA256,
            ECDSA_NISTP256_SHA256,
            ECDSA_NISTP384_SHA384,
            ED25519,
        ])?;
        Some((key.public_key()?.to_vec(), signer.sign(&[PURPOSE, message].concat()).ok()?))
    };
    signed().ok_or_else(|| {
        "ca.key is not an RSA key of 2048 to 4096 bits, P-256, P-384 or Ed25519".into()
    })
}

/// Whether [`sign`] has returned these two for the message.
pub fn verify(public_key: &[u8], signature: &[u8], message: &[u8]) -> bool {
    let (key, message) = (SubjectPublicKeyInfoDer::from(public_key), [PURPOSE, message].concat());
    let algorithms = ring::default_provider().signature_verification_algorithms.all;
    RawPublicKeyEntity::try_from(&key).is_ok_and(|key| {
        algorithms.iter().any(|it| key.verify_signature(*it, &message, signature).is_ok())
    })
}

/// Whether an API server with a certificate of this authority answers at `HOST:PORT`. A load balancer accepts
/// connections without one. The server with the certificate in the file `except` does not count.
pub async fn is_served_at(certificate: &[u8], address: &str, except: Option<&Path>) -> bool {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(CertificateDer::pem_slice_iter(certificate).flatten());
    let handshake = async {
        let config = ClientConfig::builder_with_provider(ring::default_provider().into())
            .with_safe_default_protocol_versions()
            .ok()?;
        let tls = TlsConnector::from(Arc::new(
            config.with_root_certificates(roots).with_no_client_auth(),
        ));
        tls.connect("kubernetes".try_into().ok()?, TcpStream::connect(address).await.ok()?)
            .await
            .ok()
    };
    let Ok(Some(stream)) = timeout(HANDSHAKE_TIMEOUT, handshake).await else { return false };
    let except = except.and_then(|it| CertificateDer::from_pem_file(it).ok());
    stream.get_ref().1.peer_certificates().and_then(<[_]>::first) != except.as_ref()
}

/// The fingerprints of the authorities that a kubeconfig's current context trusts.
///
/// # Errors
/// What is wrong with the file.
pub fn trusted_by(kubeconfig: &Path) -> Result<Vec<String>, String> {
    let text = limits::read_text(kubeconfig).map_err(|why| why.to_string())?;
    trusted_in(&text, Some(&kubeconfig.with_file_name("")))
}

/// The same for the content of a kubeconfig. `dir`: where the files are that it names; `None`: it may name none.
///
/// # Errors
/// What is wrong with it.
pub fn trusted_in(kubeconfig: &str, dir: Option<&Path>) -> Result<Vec<String>, String> {
    let config = yaml_as_json(kubeconfig)?;
    let context =
        items(&config, "/contexts").iter().find(|it| it["name"] == config["current-context"]);
    let cluster = match items(&config, "/clusters") {
        [only] => Some(only),
        all => context
            .and_then(|context| all.iter().find(|it| it["name"] == context["context"]["cluster"])),
    };
    let cluster = &cluster.ok_or("it has no current cluster")?["cluster"];
    let pem = match (
        cluster["certificate-authority-data"].as_str(),
        cluster["certificate-authority"].as_str().zip(dir),
    ) {
        (Some(data), _) => {
            STANDARD.decode(String::from_iter(data.split_whitespace())).unwrap_or_default()
        }
        (None, Some((file, dir))) => {
            limits::read_pem(&dir.join(file)).map_err(|why| format!("{file}: {why}"))?.into()
        }
        (None, None) => Vec::new(),
    };
    Some(fingerprints(&pem))
        .filter(|found| !found.is_empty())
        .ok_or_else(|| "its cluster has no valid certificate authority".into())
}

/// The fingerprints of the certificates in a PEM file.
pub fn fingerprints(pem: &[u8]) -> Vec<String> {
    let keys = CertificateDer::pem_slice_iter(pem).filter_map(|it| {
        CertificateInner::<Raw>::from_der(&it.ok()?)
            .ok()?
            .tbs_certificate
            .subject_public_key_info
            .to_der()
            .ok()
    });
    keys.map(|it| fingerprint(&it)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_authority_of_a_kubeconfig_has_its_fingerprint() {
        let dir = tempfile::tempdir().expect("a directory");
        let [own, other] =
            [(); 2].map(|()| rcgen::generate_simple_self_signed([]).expect("a certificate"));
        std::fs::write(dir.path().join("ca.crt"), own.cert.pem()).expect("written");
        let config = format!(
            "current-context: b\ncontexts: [{{name: b, context: {{cluster: own}}}}]\nclusters:\n\
             - {{name: other, cluster: {{certificate-authority-data: {}}}}}\n\
             - {{name: own, cluster: {{certificate-authority: ca.crt}}}}",
            STANDARD.encode(other.cert.pem())
        );
        std::fs::write(dir.path().join("config"), config).expect("written");
        let [(key, signature), (other_key, forged)] = [own, other]
            .map(|it| sign(it.signing_key.serialize_pem().as_bytes(), b"files").expect("signed"));
        assert_eq!(trusted_by(&dir.path().join("config")), Ok(vec![fingerprint(&key)]));
        assert!(verify(&key, &signature, b"files") && verify(&other_key, &forged, b"files"));
        assert!(!verify(&key, &signature, b"other files") && !verify(&key, &forged, b"files"));
    }
}
