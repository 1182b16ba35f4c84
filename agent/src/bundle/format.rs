//! The content of a bundle, and how it is signed and encrypted (docs/reference/bundle.md#format).

use age::x25519::{Identity, Recipient};
use agent_host::pod::{
    api_server::ApiServer,
    control_plane::{authority, placing},
};
use agent_ports::limits;
use agent_runtime::{
    commands::keys::kube::{encryption::Encryption, storage::Storage},
    exit::{Code, Problem},
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs::DirBuilder,
    io::{self, Write as _},
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
};

/// Where a cluster's bundles are, below its uid.
pub(super) const FOLDER: &str = "bundle/";
const SCHEMA: &str = "requorum.bundle/1";
/// The settings that a rebuilt cluster inherits. Those of the way to the stores may differ for it.
pub(crate) const INHERITED: [&str; 13] = [
    "REQUORUM_BUNDLE_RECIPIENTS",
    "REQUORUM_SNAPSHOT_RECIPIENTS",
    "REQUORUM_SNAPSHOT_EXPORT",
    "REQUORUM_SNAPSHOT_FORMAT",
    "REQUORUM_SNAPSHOT_INTERVAL",
    "REQUORUM_REHEARSAL_INTERVAL",
    "REQUORUM_PRUNE",
    "REQUORUM_MODE",
    "REQUORUM_MAX_LOSS",
    "REQUORUM_RESTORE",
    "REQUORUM_LOCK",
    "REQUORUM_TABLE",
    "REQUORUM_WEBHOOK_URL",
];

/// Bytes that JSON has in base64.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(super) struct Base64(pub(super) Vec<u8>);

impl From<Base64> for String {
    fn from(bytes: Base64) -> Self {
        STANDARD.encode(bytes.0)
    }
}

impl TryFrom<String> for Base64 {
    type Error = base64::DecodeError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        STANDARD.decode(text).map(Self)
    }
}

/// It has no `Debug`, because it is secret.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Bundle {
    pub(super) files: BTreeMap<PathBuf, Base64>,
    /// Paths that the control plane may need, and that are not saved.
    pub(super) others: BTreeSet<PathBuf>,
    /// The `ClusterConfiguration` and the `KubeletConfiguration`.
    pub(super) kubeadm: String,
    pub(super) etcd_patch: Vec<serde_json::Value>,
    pub(super) snapshot_identity: Option<String>,
    pub(crate) settings: BTreeMap<String, String>,
}

#[derive(Serialize, Deserialize)]
struct Envelope {
    schema: String,
    /// JSON as text, so that exactly these bytes are signed.
    bundle: String,
    public_key: Base64,
    signature: Base64,
}

/// Why a bundle is not used. The last one is the most telling.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rejection {
    Damaged,
    OtherIdentity,
    OtherSigner,
}

/// The name is signed too, so that an old version can't be passed off as a new one, or as that of another cluster.
fn message(uid: &str, name: &str, bundle: &str) -> Vec<u8> {
    format!("{uid}\n{name}\n{bundle}").into()
}

impl Bundle {
    pub(super) fn json(&self) -> Result<String, String> {
        serde_json::to_string(self).map_err(|why| why.to_string())
    }

    pub(super) fn encrypt(
        &self,
        (uid, name): (&str, &str),
        key: &[u8],
        recipients: &[Recipient],
    ) -> Result<Vec<u8>, String> {
        let bundle = self.json()?;
        let (public_key, signature) = authority::sign(key, &message(uid, name, &bundle))?;
        let envelope = Envelope {
            schema: SCHEMA.into(),
            bundle,
            public_key: Base64(public_key),
            signature: Base64(signature),
        };
        let encryptor = age::Encryptor::with_recipients(recipients.iter().map(|it| it as _))
            .map_err(|why| why.to_string())?;
        let encrypted = encryptor.wrap_output(Vec::new()).and_then(|mut writer| {
            writer.write_all(&serde_json::to_vec(&envelope)?)?;
            writer.finish()
        });
        encrypted.map_err(|why| why.to_string())
    }

    /// `trusted`: the fingerprints of the keys that may have signed it.
    pub(super) fn open(
        encrypted: &[u8],
        (uid, name): (&str, &str),
        identities: &[Identity],
        trusted: &[String],
    ) -> Result<Self, Rejection> {
        let decryptor = age::Decryptor::new_buffered(encrypted).map_err(|_| Rejection::Damaged)?;
        let plain = decryptor
            .decrypt(identities.iter().map(|it| it as _))
            .map_err(|_| Rejection::OtherIdentity)?;
        let Envelope { bundle, public_key, signature, .. } =
            serde_json::from_reader(plain).map_err(|_| Rejection::Damaged)?;
        if !trusted.contains(&authority::fingerprint(&public_key.0))
            || !authority::verify(&public_key.0, &signature.0, &message(uid, name, &bundle))
        {
            return Err(Rejection::OtherSigner);
        }
        serde_json::from_str(&bundle).map_err(|_| Rejection::Damaged)
    }

    /// The fingerprints of the certificates in `ca.crt`.
    pub(super) fn authorities(&self) -> Vec<String> {
        let is_own = |path: &&PathBuf| {
            path.ends_with("ca.crt") && self.files.contains_key(&path.with_file_name("sa.key"))
        };
        self.files
            .keys()
            .filter(is_own)
            .flat_map(|it| authority::fingerprints(&self.files[it].0))
            .collect()
    }

    /// Writes the files below a directory, and kubeadm's configuration beside them. Returns their number.
    pub(crate) fn extract(&self, dir: &Path) -> Result<usize, Problem> {
        let failed = |path: &Path, why: io::Error| {
            Problem::new(Code::Failed, format!("{path:?} can't be written"))
                .because(why)
                .next("name another directory")
        };
        let made = DirBuilder::new().recursive(true).mode(0o700).create(dir);
        let dir = made.and_then(|()| dir.canonicalize()).map_err(|why| failed(dir, why))?;
        let files =
            self.files.iter().map(|(path, it)| (path.strip_prefix("/").unwrap_or(path), &it.0[..]));
        for (path, content) in files.chain([("kubeadm.yaml".as_ref(), self.kubeadm.as_bytes())]) {
            let path = dir.join(path);
            let written = match placing::is_same(&path, content) {
                Ok(Some(false)) => Err(io::Error::other("it exists with other content")),
                Ok(_) | Err(_) => placing::create(&path, content),
            };
            written.map_err(|why| failed(&path, why))?;
        }
        Ok(self.files.len() + 1)
    }

    pub(super) fn api_server(&self) -> Result<ApiServer, String> {
        let file =
            self.files.iter().find(|(path, _)| path.ends_with("manifests/kube-apiserver.yaml"));
        ApiServer::parse(&limits::decode(
            &file.ok_or("there is no manifests/kube-apiserver.yaml")?.1.0,
        ))
    }

    /// The files that another node's bundle has with other content, apart from its address, or that only one has.
    pub(super) fn differences(&self, other: &Self) -> BTreeSet<PathBuf> {
        let [own, other] = [self, other].map(|bundle| {
            let server = bundle.api_server().ok();
            let text = |it: &Base64| {
                server.as_ref().map(|server| server.without_address(&limits::decode(&it.0)))
            };
            BTreeSet::from_iter(bundle.files.iter().map(|(path, it)| (path, text(it))))
        });
        own.symmetric_difference(&other).map(|it| it.0.clone()).collect()
    }

    pub(super) fn storage(&self) -> Result<Storage, String> {
        let server = self.api_server()?;
        let encryption = server.encryption_file().map(|path| {
            let read = self.files.get(&path).ok_or_else(|| "it is not on a hostPath volume".into());
            let read = read.and_then(|it| {
                Encryption::parse(&ApiServer::parse_config(&limits::decode(&it.0))?)
            });
            read.map_err(|why| format!("{}: {why}", path.display()))
        });
        Ok(Storage::new(
            server.etcd_prefix().unwrap_or("/registry"),
            Some(encryption.transpose()?.unwrap_or_default()),
        ))
    }
}

/// The identities in a file as `age-keygen` writes it.
pub(super) fn identities(text: &str) -> Vec<Identity> {
    text.lines().filter_map(|it| it.trim().parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bundles_of_two_nodes_do_not_differ_by_their_addresses() {
        let [first, second, third] = [(1, "policy"), (2, "policy"), (1, "other")].map(|(host, file)| {
            let pod = format!("spec: {{containers: [{{command: [kube-apiserver, --advertise-address=192.0.2.{host}]}}]}}");
            let files = ["manifests/kube-apiserver.yaml", file].map(|it| (it.into(), Base64(pod.clone().into())));
            Bundle { files: files.into(), ..Bundle::default() }
        });
        assert!(first.differences(&second).is_empty());
        assert_eq!(first.differences(&third), ["other".into(), "policy".into()].into());
    }

    #[test]
    fn a_bundle_opens_only_whole_under_its_name_and_from_its_authority() {
        let [key, other_key] = [(); 2]
            .map(|()| rcgen::KeyPair::generate().expect("a key").serialize_pem().into_bytes());
        let trusted = [authority::fingerprint(&authority::sign(&key, b"").expect("signed").0)];
        let (own, other, name) = ([Identity::generate()], [Identity::generate()], ("uid", "cp1/1"));
        let bundle =
            Bundle { files: [("/ca.key".into(), Base64(key.clone()))].into(), ..Bundle::default() };
        assert!(bundle.encrypt(name, &key, &[]).is_err());
        let [encrypted, forged] = [key, other_key]
            .map(|key| bundle.encrypt(name, &key, &[own[0].to_public()]).expect("encrypted"));
        assert!(Bundle::open(&encrypted, name, &own, &trusted) == Ok(bundle));
        for (bytes, name, identities, why) in [
            (&encrypted[..], name, &other, Rejection::OtherIdentity),
            (&forged, name, &own, Rejection::OtherSigner),
            (&encrypted, ("uid", "cp1/2"), &own, Rejection::OtherSigner),
            (&encrypted, ("other", "cp1/1"), &own, Rejection::OtherSigner),
            (&encrypted[..encrypted.len() - 1], name, &own, Rejection::Damaged),
        ] {
            assert_eq!(Bundle::open(bytes, name, identities, &trusted).err(), Some(why));
        }
    }
}
