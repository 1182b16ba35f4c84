//! Reads the few fields that matter of a stored object. Built-in kinds are usually protobuf, custom ones JSON.

use super::selector::Selector;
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
    /// Empty unless it is being deleted.
    pub(super) finalizers: Box<[String]>,
    /// Its labels are known to match the operator's selector, or there is none.
    pub(super) is_selected: bool,
    /// A controller deletes it when it sees fit.
    pub(super) is_managed: bool,
    /// Boxed, because all objects of a cluster are in memory and few have one.
    pub(super) spec: Option<Box<Spec>>,
}

/// What matters of some kinds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Spec {
    Service {
        addresses: BTreeSet<String>,
    },
    Claim {
        volume: String,
    },
    Volume {
        claim_uid: String,
        is_reclaimed: bool,
    },
    Definition {
        short_names: Vec<String>,
        versions: Vec<String>,
    },
    /// The namespace and name of each Service that they call.
    Webhooks {
        services: BTreeSet<(String, String)>,
    },
    /// That of a CronJob which is not suspended.
    Schedule(String),
    /// A Job that is deleted some time after it has finished.
    TimeToLive,
    /// The record of Helm, as `helm uninstall` left it.
    UninstalledRelease {
        name: String,
        version: u32,
    },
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
        #[prost(string, repeated, tag = 14)]
        finalizers: Vec<String>,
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
    struct NodeSpec {
        #[prost(message, repeated, tag = 5)]
        taints: Vec<Taint>,
    }
    struct Taint {
        #[prost(string, tag = 1)]
        key: String,
        #[prost(string, tag = 2)]
        value: String,
        #[prost(string, tag = 3)]
        effect: String,
    }
    struct CronJobSpec {
        #[prost(string, tag = 1)]
        schedule: String,
        #[prost(bool, tag = 4)]
        suspend: bool,
    }
    struct WebhookConfiguration {
        #[prost(message, repeated, tag = 2)]
        webhooks: Vec<Webhook>,
    }
    struct Webhook {
        #[prost(message, required, tag = 2)]
        client_config: WebhookClient,
    }
    struct WebhookClient {
        #[prost(message, optional, tag = 1)]
        service: Option<ServiceReference>,
    }
    struct ServiceReference {
        #[prost(string, tag = 1)]
        namespace: String,
        #[prost(string, tag = 2)]
        name: String,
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
    Stored::of(value).body().map(|it: ConfigMap| it.data)
}

/// The key, value and effect of each taint of a Node.
pub(super) fn taints(value: &[u8]) -> Option<Vec<[String; 3]>> {
    let spec: NodeSpec = Stored::of(value).spec()?;
    Some(spec.taints.into_iter().map(|it| [it.key, it.value, it.effect]).collect())
}

/// An object without its envelope; `None` unless it is stored as protobuf.
pub(super) fn protobuf(value: &[u8]) -> Option<Vec<u8>> {
    if let Stored::Protobuf(it) = Stored::of(value) { Some(it.second) } else { None }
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

    fn body<T: Message + Default + DeserializeOwned>(&self) -> Option<T> {
        match self {
            Self::Protobuf(it) => T::decode(&*it.second).ok(),
            Self::Json(it) => serde_json::from_slice(it).ok(),
        }
    }

    fn spec<T: Message + Default + DeserializeOwned>(&self) -> Option<T> {
        match self {
            Self::Protobuf(it) => T::decode(&*Pair::decode(&*it.second).ok()?.second).ok(),
            Self::Json(it) => serde_json::from_slice::<WithSpec<T>>(it).ok().map(|it| it.spec),
        }
    }

    fn spec_of(&self, group: &str, kind: &str, metadata: &Metadata) -> Option<Spec> {
        Some(match (group, kind) {
            ("", "Secret" | "ConfigMap") => metadata.uninstalled_release()?,
            ("batch", "Job") => {
                self.spec::<JobSpec>()?.ttl_seconds_after_finished.map(|_| Spec::TimeToLive)?
            }
            ("batch", "CronJob") => {
                Spec::Schedule(self.spec().filter(|it: &CronJobSpec| !it.suspend)?.schedule)
            }
            ("admissionregistration.k8s.io", _) if kind.ends_with("WebhookConfiguration") => {
                let all = self.body::<WebhookConfiguration>()?.webhooks.into_iter();
                let services = all.filter_map(|it| it.client_config.service);
                Spec::Webhooks { services: services.map(|it| (it.namespace, it.name)).collect() }
            }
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

    fn uninstalled_release(&self) -> Option<Spec> {
        let label = |name| self.labels.get(name).map(String::as_str);
        (label("owner")? == "helm" && label("status")? == "uninstalling").then_some(())?;
        let (name, version) = (label("name")?.into(), label("version")?.parse().ok()?);
        Some(Spec::UninstalledRelease { name, version })
    }

    fn has_mark(&self, prefix: &str) -> bool {
        self.labels.keys().chain(self.annotations.keys()).any(|it| it.starts_with(prefix))
    }
}

impl Object {
    pub(crate) fn parse(value: &[u8]) -> Self {
        Self::selected_by(value, None)
    }

    /// The labels are compared here and not kept, because all objects of a cluster are in memory.
    pub(super) fn selected_by(value: &[u8], selector: Option<&Selector>) -> Self {
        let stored = Stored::of(value);
        let (TypeMeta { api_version, kind }, Head { metadata }) = stored.head().unwrap_or_default();
        let (group, version) = api_version.split_once('/').unwrap_or(("", &api_version));
        let has_controller = metadata.owner_references.iter().any(|it| it.controller);
        let spec = stored.spec_of(group, &kind, &metadata);
        let is_managed = match (group, &*kind) {
            ("", "Namespace" | "PersistentVolumeClaim") | ("apiextensions.k8s.io", _) => false,
            ("", "Endpoints") => metadata.has_mark("endpoints.kubernetes.io/"),
            ("apiregistration.k8s.io", _) => {
                metadata.has_mark("kube-aggregator.kubernetes.io/automanaged")
            }
            ("storage.k8s.io", "VolumeAttachment" | "CSIStorageCapacity")
            | ("certificates.k8s.io", "CertificateSigningRequest") => true,
            _ => has_controller || spec == Some(Spec::TimeToLive),
        };
        let account = metadata.service_account().filter(|_| kind == "Secret");
        let is_being_deleted = metadata.deletion_timestamp.is_some();
        Self {
            spec: spec.map(Box::new),
            is_selected: selector
                .is_none_or(|it| !metadata.uid.is_empty() && it.selects(&metadata.labels)),
            finalizers: if is_being_deleted { metadata.finalizers.into() } else { [].into() },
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
            is_being_deleted,
            is_managed,
        }
    }

    /// Whether both are known to be versions of one object.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        (&self.uid, self.hash) == (&other.uid, other.hash)
    }

    /// Whether its spec is known to have changed. The beginning of a deletion counts as a generation too.
    pub(super) fn is_edited_since(&self, earlier: &Self) -> bool {
        self.generation > earlier.generation + i64::from(self.is_being_deleted)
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
