//! Reads the few fields that matter of a stored object. Built-in kinds are usually protobuf, custom ones JSON.

use prost::Message;
use serde::{
    Deserialize,
    de::{DeserializeOwned, IgnoredAny},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher},
};

/// By key. Boxed, because half of a tree that is filled in order stays empty.
pub(super) type Objects = BTreeMap<Box<str>, Box<Object>>;

/// One version of an object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Object {
    /// In lower case. Like all other fields it is empty if the object can't be read.
    pub(crate) kind: Box<str>,
    pub(super) group: Box<str>,
    pub(super) version: Box<str>,
    pub(crate) uid: Box<str>,
    /// Counts the changes of its spec; 0 for kinds such as Secrets.
    pub(super) generation: i64,
    /// If it can't be read, a hash of its value; otherwise 0.
    pub(super) hash: u64,
    /// Kubernetes deletes it once these are gone.
    pub(crate) owners: Box<[Reference]>,
    pub(crate) is_being_deleted: bool,
    /// A controller deletes it when it sees fit.
    pub(super) is_managed: bool,
    /// Boxed, because all objects of a cluster are in memory and few have one.
    pub(super) spec: Option<Box<Spec>>,
}

/// What matters of some kinds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Spec {
    Service { addresses: BTreeSet<String> },
    Claim { volume: String },
    Volume { claim_uid: String, is_reclaimed: bool },
    Definition { short_names: Vec<String>, versions: Vec<String> },
}

/// Defines a message of k8s.io/api or k8s.io/apimachinery that is read from protobuf and from JSON.
macro_rules! messages {
    ($($item:item)*) => {$(
        #[derive(Clone, PartialEq, Eq, Message, Deserialize)]
        #[serde(default, rename_all = "camelCase")]
        $item
    )*};
}

messages! {
    pub(crate) struct Reference {
        #[prost(string, tag = 1)]
        pub(super) kind: String,
        #[prost(string, tag = 3)]
        pub(super) name: String,
        #[prost(string, tag = 4)]
        pub(super) uid: String,
        #[prost(bool, tag = 6)]
        controller: bool,
    }
    struct TypeMeta {
        #[prost(string, tag = 1)]
        api_version: String,
        #[prost(string, tag = 2)]
        kind: String,
    }
    struct Head {
        #[prost(message, required, tag = 1)]
        metadata: Metadata,
    }
    struct Metadata {
        #[prost(string, tag = 5)]
        uid: String,
        #[prost(int64, tag = 7)]
        generation: i64,
        #[prost(message, optional, tag = 9)]
        deletion_timestamp: Option<Ignored>,
        #[prost(btree_map = "string, string", tag = 11)]
        labels: BTreeMap<String, String>,
        #[prost(btree_map = "string, string", tag = 12)]
        annotations: BTreeMap<String, String>,
        #[prost(message, repeated, tag = 13)]
        owner_references: Vec<Reference>,
    }
    struct ConfigMap {
        #[prost(btree_map = "string, string", tag = 2)]
        data: BTreeMap<String, String>,
    }
    struct ServiceSpec {
        #[prost(message, repeated, tag = 1)]
        ports: Vec<ServicePort>,
        #[prost(int32, tag = 12)]
        health_check_node_port: i32,
        #[prost(string, repeated, tag = 18)]
        #[serde(rename = "clusterIPs")]
        cluster_ips: Vec<String>,
    }
    struct ServicePort {
        #[prost(int32, tag = 5)]
        node_port: i32,
    }
    struct ClaimSpec {
        #[prost(string, tag = 3)]
        volume_name: String,
    }
    struct VolumeSpec {
        #[prost(message, required, tag = 4)]
        claim_ref: ClaimReference,
        #[prost(string, tag = 5)]
        persistent_volume_reclaim_policy: String,
    }
    struct ClaimReference {
        #[prost(string, tag = 4)]
        uid: String,
    }
    struct JobSpec {
        #[prost(int32, optional, tag = 8)]
        ttl_seconds_after_finished: Option<i32>,
    }
    struct DefinitionSpec {
        #[prost(message, required, tag = 3)]
        names: DefinitionNames,
        #[prost(message, repeated, tag = 7)]
        versions: Vec<DefinitionVersion>,
    }
    struct DefinitionVersion {
        #[prost(string, tag = 1)]
        name: String,
    }
    struct DefinitionNames {
        #[prost(string, repeated, tag = 3)]
        short_names: Vec<String>,
    }
}

#[derive(Clone, PartialEq, Eq, Message, Deserialize)]
#[serde(from = "IgnoredAny")]
struct Ignored {}

impl From<IgnoredAny> for Ignored {
    fn from(_: IgnoredAny) -> Self {
        Self {}
    }
}

/// The envelope of an object has its type and its body in these fields, and the body its metadata and its spec.
#[derive(Message)]
struct Pair {
    #[prost(bytes, tag = 1)]
    first: Vec<u8>,
    #[prost(bytes, tag = 2)]
    second: Vec<u8>,
}

#[derive(Deserialize)]
struct WithSpec<T> {
    spec: T,
}

enum Stored<'a> {
    Protobuf(Pair),
    Json(&'a [u8]),
}

pub(super) fn config_map_data(value: &[u8]) -> Option<BTreeMap<String, String>> {
    let parsed = match Stored::of(value) {
        Stored::Protobuf(it) => ConfigMap::decode(&*it.second).ok(),
        Stored::Json(it) => serde_json::from_slice(it).ok(),
    };
    parsed.map(|it| it.data)
}

impl<'a> Stored<'a> {
    fn of(value: &'a [u8]) -> Self {
        match value.strip_prefix(b"k8s\0") {
            Some(bytes) => Self::Protobuf(Pair::decode(bytes).unwrap_or_default()),
            None => Self::Json(value),
        }
    }

    fn head(&self) -> Option<(TypeMeta, Head)> {
        match self {
            Self::Protobuf(it) => {
                TypeMeta::decode(&*it.first).ok().zip(Head::decode(&*it.second).ok())
            }
            Self::Json(it) => serde_json::from_slice(it).ok().zip(serde_json::from_slice(it).ok()),
        }
    }

    fn spec<T: Message + Default + DeserializeOwned>(&self) -> Option<T> {
        match self {
            Self::Protobuf(it) => T::decode(&*Pair::decode(&*it.second).ok()?.second).ok(),
            Self::Json(it) => serde_json::from_slice::<WithSpec<T>>(it).ok().map(|it| it.spec),
        }
    }

    fn spec_of(&self, group: &str, kind: &str) -> Option<Spec> {
        Some(match (group, kind) {
            ("", "Service") => {
                let spec: ServiceSpec = self.spec()?;
                let ports =
                    spec.ports.iter().map(|it| it.node_port).chain([spec.health_check_node_port]);
                let ports = ports.filter(|port| *port != 0).map(|port| format!("node port {port}"));
                let ips = spec.cluster_ips.into_iter().filter(|ip| ip != "None");
                Spec::Service { addresses: ports.chain(ips).collect() }
            }
            ("", "PersistentVolumeClaim") => {
                Spec::Claim { volume: self.spec::<ClaimSpec>()?.volume_name }
            }
            ("", "PersistentVolume") => {
                let spec: VolumeSpec = self.spec()?;
                let is_reclaimed = spec.persistent_volume_reclaim_policy != "Retain";
                Spec::Volume { claim_uid: spec.claim_ref.uid, is_reclaimed }
            }
            ("apiextensions.k8s.io", _) => {
                let DefinitionSpec { names, versions } = self.spec()?;
                Spec::Definition {
                    short_names: names.short_names,
                    versions: versions.into_iter().map(|it| it.name).collect(),
                }
            }
            _ => return None,
        })
    }
}

impl Metadata {
    /// The token controller deletes a token with its service account.
    fn service_account(&self) -> Option<Reference> {
        let [name, uid] = ["name", "uid"].map(|it| {
            self.annotations.get(&format!("kubernetes.io/service-account.{it}")).cloned()
        });
        Some(Reference { kind: "ServiceAccount".into(), name: name?, uid: uid?, controller: false })
    }

    fn has_mark(&self, prefix: &str) -> bool {
        self.labels.keys().chain(self.annotations.keys()).any(|it| it.starts_with(prefix))
    }
}

impl Object {
    pub(crate) fn parse(value: &[u8]) -> Self {
        let stored = Stored::of(value);
        let (TypeMeta { api_version, kind }, Head { metadata }) = stored.head().unwrap_or_default();
        let (group, version) = api_version.split_once('/').unwrap_or(("", &api_version));
        let has_controller = metadata.owner_references.iter().any(|it| it.controller);
        let is_managed = match (group, &*kind) {
            ("", "Namespace" | "PersistentVolumeClaim") | ("apiextensions.k8s.io", _) => false,
            ("", "Endpoints") => metadata.has_mark("endpoints.kubernetes.io/"),
            ("apiregistration.k8s.io", _) => {
                metadata.has_mark("kube-aggregator.kubernetes.io/automanaged")
            }
            ("batch", "Job") => {
                has_controller
                    || stored
                        .spec()
                        .is_some_and(|it: JobSpec| it.ttl_seconds_after_finished.is_some())
            }
            ("storage.k8s.io", "VolumeAttachment" | "CSIStorageCapacity")
            | ("certificates.k8s.io", "CertificateSigningRequest") => true,
            _ => has_controller,
        };
        let account = metadata.service_account().filter(|_| kind == "Secret");
        Self {
            spec: stored.spec_of(group, &kind).map(Box::new),
            kind: kind.to_lowercase().into(),
            group: group.into(),
            version: version.into(),
            hash: if metadata.uid.is_empty() {
                BuildHasherDefault::<DefaultHasher>::new().hash_one(value)
            } else {
                0
            },
            uid: metadata.uid.into(),
            generation: metadata.generation,
            owners: metadata.owner_references.into_iter().chain(account).collect(),
            is_being_deleted: metadata.deletion_timestamp.is_some(),
            is_managed,
        }
    }

    /// Whether both are known to be versions of one object.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        (&self.uid, self.hash) == (&other.uid, other.hash)
    }

    /// The uid of the claim without which Kubernetes deletes this volume's storage.
    pub(crate) fn reclaimed_with(&self) -> Option<&str> {
        let Spec::Volume { is_reclaimed: true, claim_uid } = self.spec.as_deref()? else {
            return None;
        };
        Some(&**claim_uid).filter(|it| !it.is_empty())
    }

    /// The cluster IPs and node ports of a Service.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = &String> {
        let found = if let Some(Spec::Service { addresses }) = self.spec.as_deref() {
            Some(addresses)
        } else {
            None
        };
        found.into_iter().flatten()
    }
}
