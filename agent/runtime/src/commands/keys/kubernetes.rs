//! What `keys` has to know about the objects of Kubernetes (docs/reference/keys.md#kubernetes).

use super::kube::names::namespace_of;
use agent_ports::keys::KeySelection;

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

pub(super) fn namespace(key: &[u8]) -> Option<&str> {
    namespace_of(str::from_utf8(key).ok()?.strip_prefix(REGISTRY)?)
}

/// Whether its owner's controller makes such an object again. Written back, it would compete with the new one.
pub(super) fn is_derived(key: &[u8]) -> bool {
    DERIVED.iter().any(|it| key.starts_with(format!("{REGISTRY}{it}/").as_bytes()))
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
