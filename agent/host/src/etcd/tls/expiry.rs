//! Reads the certificates of etcd and of its agent, to tell when they expire.

use agent_ports::{certificates::CertificateFiles, limits};
use agent_tls::x509::X509;
use rustls::pki_types::{CertificateDer, pem::PemObject as _};
use std::path::PathBuf;

/// Files in PEM.
#[derive(Clone, Debug, Default)]
pub struct PemFiles {
    /// Each has a certificate and the chain that signed it: it expires with the first one in the file.
    pub chains: Vec<PathBuf>,
    /// Each has authorities, of which one is enough: it expires with the last of them.
    pub authorities: Vec<PathBuf>,
}

impl CertificateFiles for PemFiles {
    fn expiries(&self) -> Vec<(PathBuf, u64)> {
        let ends = |file: &PathBuf| {
            let text = limits::read_pem(file).unwrap_or_default();
            let all = CertificateDer::pem_slice_iter(text.as_bytes()).flatten();
            all.filter_map(|der| Some(X509::parse(&der).ok()?.not_after()))
                .collect::<Vec<u64>>()
                .into_iter()
        };
        let chains = self.chains.iter().filter_map(|file| Some((file.clone(), ends(file).next()?)));
        let authorities =
            self.authorities.iter().filter_map(|file| Some((file.clone(), ends(file).max()?)));
        let mut all: Vec<_> = chains.chain(authorities).collect();
        all.sort();
        all.dedup();
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair, date_time_ymd};

    fn pem(year: i32, is_ca: IsCa) -> String {
        let mut params = CertificateParams::new(["etcd".to_owned()]).expect("a name");
        (params.not_after, params.is_ca) = (date_time_ymd(year, 1, 1), is_ca);
        params.self_signed(&KeyPair::generate().expect("a key")).expect("signed").pem()
    }

    #[test]
    fn a_chain_expires_with_its_first_certificate_and_a_bundle_with_its_latest() {
        let dir = tempfile::tempdir().expect("a directory");
        let [chain, bundle, other] = ["a", "b", "c"].map(|name| dir.path().join(name));
        let authority = |year| pem(year, IsCa::Ca(BasicConstraints::Unconstrained));
        let text = format!("\u{feff}{}{}", pem(2020, IsCa::NoCa), authority(2030));
        std::fs::write(&chain, text.replace('\n', "\r\n")).expect("written");
        std::fs::write(&bundle, authority(2020) + &authority(2030)).expect("written");
        std::fs::write(&other, "no certificate").expect("written");
        let files =
            PemFiles { chains: vec![chain.clone(), other], authorities: vec![bundle.clone()] };
        assert_eq!(files.expiries(), [(chain, 1_577_836_800), (bundle, 1_893_456_000)]);
    }
}
