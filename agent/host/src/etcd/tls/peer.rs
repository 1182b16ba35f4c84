//! Checks etcd's peer certificate as the other members would, and all its certificates as its next start would.

use super::certificates::signing_key;
use agent_ports::limits;
use agent_tls::{verifier::Verifier, x509::X509};
use protocol::{checks::PeerTrust, cluster::Digest, url::MemberUrl};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime, pem::PemObject as _};
use std::{collections::BTreeSet, fs::File, io::ErrorKind, path::Path};

const CERTIFICATE: &str = "ETCD_PEER_CERT_FILE";
const KEY: &str = "ETCD_PEER_KEY_FILE";
const CLIENT_CERTIFICATE: &str = "ETCD_PEER_CLIENT_CERT_FILE";
const AUTHORITIES: &str = "ETCD_PEER_TRUSTED_CA_FILE";

/// The names in the peer certificate of an etcd with these variables.
pub(crate) fn peer_names(environment: &[(String, String)]) -> Option<Vec<String>> {
    X509::parse(&read(file(environment, CERTIFICATE)?).ok()?[0]).ok()?.names()
}

/// Whether a member that trusts the same authorities as this one would accept it at `peer_url`. `None` if the variables
/// name no certificate or no authorities for it.
pub fn verify(environment: &[(String, String)], peer_url: &str) -> Option<Result<(), String>> {
    let (own, trusted, name) = identity(environment, peer_url)?;
    Some(read(own).and_then(|chain| {
        Verifier::like_etcdctl(read(trusted)?)
            .verify(&chain[0], &chain[1..], &name, UnixTime::now())
            .map_err(|why| format!("{own} can't be verified with {trusted}: {why}"))?;
        // Perhaps only etcd's user can read the key.
        if let Some(key) = file(environment, KEY).map(Path::new)
            && let Ok(pem) = limits::read_pem(key)
        {
            signing_key((Path::new(own), &chain[0]), (key, &pem))?;
        }
        // A member that has authorities demands a certificate from each peer that connects to it.
        let client = file(environment, CLIENT_CERTIFICATE).unwrap_or(own);
        X509::parse(&read(client)?[0])
            .and_then(|it| it.check_client(UnixTime::now()))
            .map_err(|why| format!("{client}: {why}"))
    }))
}

/// The keys of the authorities in these variables, and those of which one is enough to accept the peer certificate.
pub fn trust(environment: &[(String, String)], peer_url: &str) -> Result<PeerTrust, String> {
    let Some((own, trusted, name)) = identity(environment, peer_url) else {
        return Ok(PeerTrust::default());
    };
    let (chain, trusted) = (read(own)?, read(trusted)?);
    let signers = chain.iter().chain(&trusted).filter(|it| {
        let verifier = Verifier::like_etcdctl(vec![(*it).clone()]);
        verifier.verify(&chain[0], &chain[1..], &name, UnixTime::now()).is_ok()
    });
    let fingerprint = |der: &CertificateDer<'_>| {
        let [a, b, c, d, ..] = Digest::of(&X509::parse(der).ok()?.public_key()?).0;
        Some(u32::from_be_bytes([a, b, c, d]))
    };
    let signers = BTreeSet::from_iter(signers.filter_map(fingerprint));
    Ok(PeerTrust::new(Vec::from_iter(signers), trusted.iter().filter_map(fingerprint).collect()))
}

/// The files of the peer certificate and of the authorities, and the name that the certificate must have.
fn identity<'a>(
    environment: &'a [(String, String)],
    peer_url: &str,
) -> Option<(&'a str, &'a str, ServerName<'static>)> {
    let url = Some(MemberUrl::new(peer_url)).filter(|url| url.is_secure())?;
    let name = url.ip().map(ServerName::from).or_else(|| url.name().to_owned().try_into().ok())?;
    Some((file(environment, CERTIFICATE)?, file(environment, AUTHORITIES)?, name))
}

/// Whether etcd could load the certificates, keys and authorities in these variables. `None` if they name none.
pub fn loads(environment: &[(String, String)]) -> Option<Result<(), String>> {
    let named = |variable| file(environment, variable).filter(|it| !it.is_empty());
    let pairs = [("ETCD_CERT_FILE", "ETCD_KEY_FILE"), (CERTIFICATE, KEY)].into_iter();
    let pairs = pairs.filter_map(|(own, key)| Some((named(own)?, Path::new(named(key)?))));
    let pairs = pairs.map(|(own, key)| {
        let chain = read(own)?;
        // Perhaps only etcd's user can read the key.
        if File::open(key).is_err_and(|why| why.kind() == ErrorKind::PermissionDenied) {
            return Ok(());
        }
        let pem = limits::read_pem(key).map_err(|why| format!("{}: {why}", key.display()))?;
        signing_key((Path::new(own), &chain[0]), (key, &pem)).map(drop)
    });
    let authorities = ["ETCD_TRUSTED_CA_FILE", AUTHORITIES].into_iter().filter_map(named);
    pairs.chain(authorities.map(|it| read(it).map(drop))).reduce(Result::and)
}

fn file<'a>(environment: &'a [(String, String)], variable: &str) -> Option<&'a str> {
    environment.iter().find(|(name, _)| name == variable).map(|(_, file)| &**file)
}

/// The certificates in a file: at least one.
fn read(file: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let text = limits::read_pem(Path::new(file)).map_err(|why| format!("{file}: {why}"))?;
    let all = Vec::from_iter(CertificateDer::pem_slice_iter(text.as_bytes()).flatten());
    if all.is_empty() { Err(format!("{file} contains no PEM certificate")) } else { Ok(all) }
}
