//! An authority that signs certificates for the hosts of a drill, and for the drill's own clients.
//!
//! Each drill has its own authority. The hosts get certificates as files and settings with the names that
//! kube-aws uses. etcd accepts only clients with a certificate.

use etcd_client::{Certificate, Identity, TlsOptions};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    date_time_ymd,
};
use sim_stores::trouble::Trouble;

/// The directory in which kube-aws keeps certificates.
pub(super) const DIR: &str = "/etc/ssl/certs";

/// The settings of etcd.
pub(super) const OF_ETCD: &str = "\
    ETCD_CLIENT_CERT_AUTH=true\n\
    ETCD_TRUSTED_CA_FILE=/etc/ssl/certs/etcd-trusted-ca.pem\n\
    ETCD_CERT_FILE=/etc/ssl/certs/etcd.pem\n\
    ETCD_KEY_FILE=/etc/ssl/certs/etcd-key.pem\n\
    ETCD_PEER_CLIENT_CERT_AUTH=true\n\
    ETCD_PEER_TRUSTED_CA_FILE=/etc/ssl/certs/etcd-trusted-ca.pem\n\
    ETCD_PEER_CERT_FILE=/etc/ssl/certs/etcd.pem\n\
    ETCD_PEER_KEY_FILE=/etc/ssl/certs/etcd-key.pem\n";

/// The settings of etcd's clients on a host, such as the agent.
pub(super) const OF_CLIENTS: [(&str, &str); 3] = [
    ("ETCDCTL_CACERT", "/etc/ssl/certs/etcd-trusted-ca.pem"),
    ("ETCDCTL_CERT", "/etc/ssl/certs/etcd-client.pem"),
    ("ETCDCTL_KEY", "/etc/ssl/certs/etcd-client-key.pem"),
];

/// Signs certificates.
#[derive(Debug)]
pub(super) struct Authority {
    issuer: Issuer<'static, KeyPair>,
    certificate: String,
}

/// Whether a certificate is valid or has expired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Validity {
    Runs,
    RanOut,
}

impl Authority {
    /// Creates an authority with a new key.
    ///
    /// # Errors
    /// If no key can be generated.
    pub(super) fn new() -> Result<Self, Trouble> {
        let (mut params, key) = (params("authority", Vec::new())?, key()?);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let certificate = params.self_signed(&key).map_err(unsigned)?.pem();
        Ok(Self { issuer: Issuer::new(params, key), certificate })
    }

    /// The names and contents of all files in [`DIR`] for the host with this address.
    ///
    /// # Errors
    /// If no key can be generated.
    pub(super) fn files(
        &self,
        ip: &str,
        validity: Validity,
    ) -> Result<[(&'static str, String); 5], Trouble> {
        let (member, member_key) = self.issue("etcd", vec![ip.to_owned()], validity)?;
        let (client, client_key) = self.issue("etcd-client", Vec::new(), validity)?;
        Ok([
            ("etcd-trusted-ca.pem", self.certificate.clone()),
            ("etcd.pem", member),
            ("etcd-key.pem", member_key),
            ("etcd-client.pem", client),
            ("etcd-client-key.pem", client_key),
        ])
    }

    /// The files of a Secret for etcd's pods, which have these names.
    pub(super) fn secret(
        &self,
        names: Vec<String>,
    ) -> Result<[(&'static str, String); 3], Trouble> {
        let (certificate, key) = self.issue("etcd", names, Validity::Runs)?;
        Ok([("ca.crt", self.certificate.clone()), ("tls.crt", certificate), ("tls.key", key)])
    }

    /// Its own certificate and key, for kubeadm to sign with.
    pub(super) fn own_files(&self) -> [String; 2] {
        [self.certificate.clone(), self.issuer.key().serialize_pem()]
    }

    /// The certificate for the drill's own clients.
    ///
    /// # Errors
    /// If no key can be generated.
    pub(super) fn client(&self) -> Result<TlsOptions, Trouble> {
        let (certificate, key) = self.issue("drill", Vec::new(), Validity::Runs)?;
        let whom = Certificate::from_pem(&self.certificate);
        Ok(TlsOptions::new().ca_certificate(whom).identity(Identity::from_pem(certificate, key)))
    }

    /// Signs a certificate and returns it with its key. It is valid for servers and clients, because
    /// members connect to each other.
    fn issue(
        &self,
        name: &str,
        hosts: Vec<String>,
        validity: Validity,
    ) -> Result<(String, String), Trouble> {
        let (mut params, key) = (params(name, hosts)?, key()?);
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        if validity == Validity::RanOut {
            params.not_after = date_time_ymd(2020, 1, 1);
        }
        let certificate = params.signed_by(&key, &self.issuer).map_err(unsigned)?;
        Ok((certificate.pem(), key.serialize_pem()))
    }
}

fn params(name: &str, hosts: Vec<String>) -> Result<CertificateParams, Trouble> {
    let mut params = CertificateParams::new(hosts).map_err(unsigned)?;
    params.distinguished_name.push(DnType::CommonName, name);
    Ok(params)
}

fn key() -> Result<KeyPair, Trouble> {
    KeyPair::generate().map_err(unsigned)
}

fn unsigned(why: rcgen::Error) -> Trouble {
    Trouble::of("a certificate can't be created", why)
}
