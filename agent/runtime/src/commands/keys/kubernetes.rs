//! What `keys` has to know about the objects of Kubernetes (docs/reference/keys.md#kubernetes).

use agent_ports::keys::KeySelection;
use prost::Message;
use serde_json::Value;
use std::collections::BTreeSet;

const REGISTRY: &str = "/registry/";
pub(super) const SERVICES: &str = "/registry/services/specs/";
/// The resources whose objects a controller makes again if they have an owner.
const DERIVED: [&str; 4] = ["pods", "replicasets", "controllerrevisions", "endpointslices"];

/// A namespace and all objects in it.
pub fn selection(name: &str) -> KeySelection {
    let test = |key: &[u8], name: &[u8]| namespace(key).map(str::as_bytes) == Some(name);
    KeySelection { prefix: REGISTRY.into(), test, argument: name.into() }
}

pub(super) fn is_object(key: &[u8]) -> bool {
    key.starts_with(REGISTRY.as_bytes())
}

pub(super) fn namespace_key(name: &str) -> Vec<u8> {
    format!("{REGISTRY}namespaces/{name}").into()
}

/// The namespace that an object is, or is in. The keys of custom resources begin with their group, which has a dot.
pub(super) fn namespace(key: &[u8]) -> Option<&str> {
    let path = Vec::from_iter(str::from_utf8(key).ok()?.strip_prefix(REGISTRY)?.split('/'));
    let is_nested = path[0].contains('.') || path[0] == "services";
    match path[usize::from(is_nested)..] {
        ["namespaces", name] if !is_nested => Some(name),
        [_, name, _] => Some(name),
        _ => None,
    }
}

/// What matters of one object.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Object {
    pub(super) has_owner: bool,
    /// Its owner's controller makes it again. Written back, it would compete with the new one.
    pub(super) is_derived: bool,
    pub(super) is_being_deleted: bool,
    /// The provider and key with which it is encrypted. Nothing else is known then.
    pub(super) encryption: Option<String>,
    /// The cluster IPs and node ports of a Service.
    pub(super) addresses: BTreeSet<String>,
}

// The fields that are read of k8s.io/apimachinery's `Unknown` and `ObjectMeta`, and of k8s.io/api's `Service`.

#[derive(Message)]
struct Envelope {
    #[prost(message, required, tag = 2)]
    object: Body,
}

#[derive(Message)]
struct Body {
    #[prost(message, required, tag = 1)]
    metadata: Metadata,
}

#[derive(Message)]
struct Metadata {
    #[prost(bytes, optional, tag = 9)]
    deletion_timestamp: Option<Vec<u8>>,
    #[prost(bytes, repeated, tag = 13)]
    owner_references: Vec<Vec<u8>>,
}

#[derive(Message)]
struct ServiceEnvelope {
    #[prost(message, required, tag = 2)]
    service: Service,
}

#[derive(Message)]
struct Service {
    #[prost(message, required, tag = 2)]
    spec: ServiceSpec,
}

#[derive(Message)]
struct ServiceSpec {
    #[prost(message, repeated, tag = 1)]
    ports: Vec<ServicePort>,
    #[prost(string, repeated, tag = 18)]
    cluster_ips: Vec<String>,
}

#[derive(Message)]
struct ServicePort {
    #[prost(int32, tag = 5)]
    node_port: i32,
}

impl Object {
    /// Built-in objects are stored as protobuf, custom ones as JSON.
    pub(super) fn parse(key: &[u8], value: &[u8]) -> Self {
        let mut object = Self::default();
        if let Some(rest) = value.strip_prefix(b"k8s:enc:") {
            let words = rest.split(|byte| *byte == b':').take(3).map(String::from_utf8_lossy);
            object.encryption = Some(Vec::from_iter(words).join(":"));
        } else if let Some(bytes) = value.strip_prefix(b"k8s\0") {
            let metadata = Envelope::decode(bytes).unwrap_or_default().object.metadata;
            object.has_owner = !metadata.owner_references.is_empty();
            object.is_being_deleted = metadata.deletion_timestamp.is_some();
            if key.starts_with(SERVICES.as_bytes()) {
                let spec = ServiceEnvelope::decode(bytes).unwrap_or_default().service.spec;
                let ports = spec.ports.iter().map(|it| it.node_port).filter(|port| *port != 0);
                object.addresses.extend(ports.map(|port| format!("node port {port}")));
                object.addresses.extend(spec.cluster_ips.into_iter().filter(|ip| ip != "None"));
            }
        } else if let Ok(json) = serde_json::from_slice::<Value>(value) {
            object.has_owner = json["metadata"]["ownerReferences"][0].is_object();
            object.is_being_deleted = json["metadata"]["deletionTimestamp"].is_string();
        }
        let is_of = |resource| key.starts_with(format!("{REGISTRY}{resource}/").as_bytes());
        object.is_derived = object.has_owner && DERIVED.iter().any(is_of);
        object
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_namespace_has_no_cluster_scoped_object_and_nothing_of_another() {
        for (key, is_in) in [
            ("namespaces/shop", true),
            ("secrets/shop/token", true),
            ("services/specs/shop/web", true),
            ("example.com/widgets/shop/one", true),
            ("namespaces/shop-2", false),
            ("secrets/other/shop", false),
            ("clusterroles/shop", false),
            ("example.com/shop/one", false),
            ("example.com/namespaces/shop", false),
            ("example.com/widgets/other/shop", false),
            ("", false),
        ] {
            assert_eq!(
                selection("shop").has(format!("{REGISTRY}{key}").as_bytes()),
                is_in,
                "{key}"
            );
        }
    }
}
