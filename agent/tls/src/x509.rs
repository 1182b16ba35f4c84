//! Reads one certificate of any X.509 version, and checks it by the rules of Go, in which etcd and etcdctl are
//! written ([SRC] Go crypto/x509 `isValid`, `CheckSignatureFrom`, `checkChainForKeyUsage`).

use rustls::pki_types::{SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, UnixTime};
use std::net::IpAddr;
use webpki::RawPublicKeyEntity;
use x509_cert::{
    Version,
    certificate::{CertificateInner, Raw},
    der::{
        Decode, Encode as _,
        oid::{
            AssociatedOid, ObjectIdentifier,
            db::{rfc4519, rfc5280 as oid},
        },
    },
    ext::pkix::{
        BasicConstraints, CertificatePolicies, ExtendedKeyUsage, KeyUsage, NameConstraints,
        PolicyConstraints, SubjectAltName, name::GeneralName,
    },
};

/// An extended key usage, and openssl's name for it.
type Purpose = (ObjectIdentifier, &'static str);
pub(crate) const SERVER: Purpose = (oid::ID_KP_SERVER_AUTH, "serverAuth");
const CLIENT: Purpose = (oid::ID_KP_CLIENT_AUTH, "clientAuth");

const ANY_POLICY: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.29.32.0");

/// Extensions that may be critical.
const KNOWN: [ObjectIdentifier; 7] = [
    oid::ID_CE_BASIC_CONSTRAINTS,
    oid::ID_CE_CERTIFICATE_POLICIES,
    oid::ID_CE_CRL_DISTRIBUTION_POINTS,
    oid::ID_CE_EXT_KEY_USAGE,
    oid::ID_CE_KEY_USAGE,
    oid::ID_CE_NAME_CONSTRAINTS,
    oid::ID_CE_SUBJECT_ALT_NAME,
];

/// A parsed certificate. Errors name its subject.
pub struct X509(CertificateInner<Raw>);

impl X509 {
    /// The error says why it is no certificate.
    pub fn parse(der: &[u8]) -> Result<Self, String> {
        CertificateInner::from_der(der)
            .map(Self)
            .map_err(|why| format!("invalid certificate: {why}"))
    }

    /// When it expires, in seconds since 1970.
    pub fn not_after(&self) -> u64 {
        self.0.tbs_certificate.validity.not_after.to_unix_duration().as_secs()
    }

    /// The name that etcd takes for the client's user.
    pub fn common_name(&self) -> Option<String> {
        let parts = self.0.tbs_certificate.subject.0.iter().flat_map(|part| part.0.as_slice());
        let name = parts.rev().find(|part| part.oid == rfc4519::COMMON_NAME)?;
        String::from_utf8(name.value.value().to_vec()).ok()
    }

    /// The host names and addresses that it is for. Go ignores the common name.
    pub fn names(&self) -> Option<Vec<String>> {
        let names = self.extension::<SubjectAltName>().ok()?.map(|all| all.0).unwrap_or_default();
        let text = |name: GeneralName| {
            if let GeneralName::DnsName(name) = name {
                return Some(name.to_string());
            }
            let GeneralName::IpAddress(bytes) = name else { return None };
            let short = <[u8; 4]>::try_from(bytes.as_bytes()).map(IpAddr::from);
            let ip = short.or_else(|_| <[u8; 16]>::try_from(bytes.as_bytes()).map(IpAddr::from));
            Some(ip.ok()?.to_canonical().to_string())
        };
        Some(names.into_iter().filter_map(text).collect())
    }

    /// The key that it certifies.
    pub fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'static>> {
        self.0.tbs_certificate.subject_public_key_info.to_der().ok().map(Into::into)
    }

    /// Checks the dates, usages and extensions of a client's certificate.
    pub fn check_client(&self, now: UnixTime) -> Result<(), String> {
        self.check(CLIENT, now)
    }

    /// Checks what every certificate of a chain needs.
    pub(crate) fn check(&self, (purpose, name): Purpose, now: UnixTime) -> Result<(), String> {
        let fields = &self.0.tbs_certificate;
        let (from, until) = (fields.validity.not_before, fields.validity.not_after);
        if now.as_secs() < from.to_unix_duration().as_secs() {
            return Err(self.flaw(&format!("is not valid before {from}; check the clock")));
        }
        if now.as_secs() >= self.not_after() {
            return Err(self.flaw(&format!("expired at {until}; renew it")));
        }
        let mut extensions = fields.extensions.iter().flatten();
        if let Some(found) = extensions.find(|it| it.critical && !KNOWN.contains(&it.extn_id)) {
            return Err(
                self.flaw(&format!("has the unsupported critical extension {}", found.extn_id))
            );
        }
        self.check_name_constraints()?;
        let allows = |usage| [purpose, oid::ANY_EXTENDED_KEY_USAGE].contains(&usage);
        if self.extension::<ExtendedKeyUsage>()?.is_some_and(|all| !all.0.into_iter().any(allows)) {
            return Err(self.flaw(&format!("lacks {name} in its extendedKeyUsage")));
        }
        Ok(())
    }

    /// Critical name constraints must all be of the kinds that Go evaluates. webpki skips the others.
    fn check_name_constraints(&self) -> Result<(), String> {
        let mut extensions = self.0.tbs_certificate.extensions.iter().flatten();
        if !extensions.any(|it| it.critical && it.extn_id == NameConstraints::OID) {
            return Ok(());
        }
        let constraints = self.extension::<NameConstraints>().ok().flatten();
        let lists = constraints.map(|it| [it.permitted_subtrees, it.excluded_subtrees]);
        let is_known = |name: &GeneralName| {
            use GeneralName::{DnsName, IpAddress, Rfc822Name, UniformResourceIdentifier};
            matches!(name, DnsName(_) | IpAddress(_) | Rfc822Name(_) | UniformResourceIdentifier(_))
        };
        if lists.is_some_and(|it| it.iter().flatten().flatten().all(|it| is_known(&it.base))) {
            return Ok(());
        }
        Err(self.flaw("has a critical name constraint that is no valid DNS, IP, email or URI"))
    }

    /// Checks a CA in a server's chain. `below`: the number of intermediate CAs below it.
    pub(crate) fn check_issuer(&self, below: usize, now: UnixTime) -> Result<(), String> {
        self.check(SERVER, now)?;
        let constraints = self.extension::<BasicConstraints>()?;
        let is_old = self.0.tbs_certificate.version != Version::V3;
        if !constraints.as_ref().map_or(is_old, |it| it.ca) {
            return Err(self.flaw("is used as a CA, but lacks CA:TRUE"));
        }
        if constraints.and_then(|it| it.path_len_constraint).is_some_and(|most| below > most.into())
        {
            return Err(self.flaw("has more intermediate CAs than its pathlen allows"));
        }
        if self.extension::<KeyUsage>()?.is_some_and(|usage| !usage.key_cert_sign()) {
            return Err(self.flaw("is used as a CA, but lacks keyCertSign in its keyUsage"));
        }
        Ok(())
    }

    /// Checks `requireExplicitPolicy`, which Go enforces even if it is not critical (RFC 5280, 6.1). `self` is the server's
    /// certificate, and `intermediates` begin with its issuer.
    pub(crate) fn check_policies(&self, intermediates: &[Self]) -> Result<(), String> {
        let chain = Vec::from_iter(std::iter::once(self).chain(intermediates));
        for (below, certificate) in chain.iter().enumerate() {
            let constraints = certificate.extension::<PolicyConstraints>()?;
            let skipped = constraints.and_then(|it| it.require_explicit_policy);
            if skipped.is_some_and(|skipped| skipped as usize <= below)
                && !Self::share_a_policy(&chain)?
            {
                return Err(certificate
                    .flaw("has requireExplicitPolicy, but the chain has no common policy"));
            }
        }
        Ok(())
    }

    fn share_a_policy(chain: &[&Self]) -> Result<bool, String> {
        let mut lists = Vec::new();
        for certificate in chain {
            let mut extensions = certificate.0.tbs_certificate.extensions.iter().flatten();
            if extensions.any(|it| {
                [oid::ID_CE_POLICY_MAPPINGS, oid::ID_CE_INHIBIT_ANY_POLICY].contains(&it.extn_id)
            }) {
                return Err(certificate.flaw("has policyMappings or inhibitAnyPolicy, which are not supported with requireExplicitPolicy"));
            }
            let policies =
                certificate.extension::<CertificatePolicies>()?.into_iter().flat_map(|it| it.0);
            lists.push(Vec::from_iter(policies.map(|it| it.policy_identifier)));
        }
        let is_in_all =
            |policy| lists.iter().all(|it| it.contains(policy) || it.contains(&ANY_POLICY));
        Ok(lists.iter().flatten().any(is_in_all))
    }

    pub(crate) fn is_signed_by(
        &self,
        issuer: &Self,
        algorithms: &[&dyn SignatureVerificationAlgorithm],
    ) -> bool {
        let verified = || {
            let (message, key) = (self.0.tbs_certificate.to_der().ok()?, issuer.public_key()?);
            let (key, signature) =
                (RawPublicKeyEntity::try_from(&key).ok()?, self.0.signature.as_bytes()?);
            algorithms.iter().find_map(|it| key.verify_signature(*it, &message, signature).ok())
        };
        self.0.tbs_certificate.issuer == issuer.0.tbs_certificate.subject && verified().is_some()
    }

    fn extension<'a, T: Decode<'a> + AssociatedOid>(&'a self) -> Result<Option<T>, String> {
        let found = self.0.tbs_certificate.get::<T>();
        let found = found
            .map_err(|why| self.flaw(&format!("has an invalid extension {}: {why}", T::OID)))?;
        Ok(found.map(|(_critical, extension)| extension))
    }

    fn flaw(&self, what: &str) -> String {
        format!("{}: certificate {what}", self.0.tbs_certificate.subject)
    }
}
