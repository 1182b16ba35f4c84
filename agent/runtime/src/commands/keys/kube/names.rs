//! Translates between the keys of objects and the names that kubectl uses.

use super::object::Object;
use crate::report::keys::escaped;
use std::fmt;

pub(super) const DEFINITIONS: &str = "apiextensions.k8s.io/customresourcedefinitions";
/// The folders that are not named after their resource.
const RENAMED: [(&str, &str); 4] = [
    ("minions", "nodes"),
    ("services/specs", "services"),
    ("controllers", "replicationcontrollers"),
    ("ingress", "ingresses"),
];
/// The folders of what expires, and of the API server's own records.
const IGNORED: [&str; 7] = [
    "events",
    "leases",
    "leasecandidates",
    "masterleases",
    "peerserverleases",
    "ranges",
    "ipaddresses",
];
/// The short names of built-in resources, as `kubectl api-resources` prints them.
const SHORT_NAMES: &str = "cm=configmaps ep=endpoints limits=limitranges ns=namespaces no=nodes \
    pvc=persistentvolumeclaims pv=persistentvolumes po=pods rc=replicationcontrollers quota=resourcequotas \
    sa=serviceaccounts svc=services crd=customresourcedefinitions crds=customresourcedefinitions ds=daemonsets \
    deploy=deployments rs=replicasets sts=statefulsets hpa=horizontalpodautoscalers cj=cronjobs \
    csr=certificatesigningrequests ing=ingresses netpol=networkpolicies pdb=poddisruptionbudgets pc=priorityclasses \
    sc=storageclasses vac=volumeattributesclasses";

/// The parts of an object's key after the API server's prefix.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Path<'a> {
    /// That of a custom resource begins with its group.
    pub(super) folder: &'a str,
    pub(super) namespace: Option<&'a str>,
    pub(super) name: &'a str,
}

/// The namespace that an object is, or is in.
pub(in crate::commands::keys) fn namespace_of(key: &str) -> Option<&str> {
    let path = Path::split(key)?;
    path.namespace.or_else(|| (path.folder == "namespaces").then_some(path.name))
}

impl<'a> Path<'a> {
    /// `None`: the key is not that of an object which is worth following.
    pub(super) fn parse(key: &'a str) -> Option<Self> {
        Self::split(key).filter(|it| !IGNORED.contains(&it.folder))
    }

    fn split(key: &'a str) -> Option<Self> {
        let (first, rest) = key.split_once('/')?;
        let is_nested = first.contains('.') || first == "services";
        let rest = if is_nested { rest.split_once('/')?.1 } else { rest };
        let (namespace, name) =
            rest.split_once('/').map_or((None, rest), |(it, name)| (Some(it), name));
        let folder = &key[..key.len() - rest.len() - 1];
        (!name.contains('/')).then_some(Self { folder, namespace, name })
    }

    /// For a key that [`Self::parse`] has accepted.
    pub(super) fn of(key: &'a str) -> Self {
        Self::parse(key).unwrap_or_default()
    }

    pub(super) fn plural(self) -> &'a str {
        let renamed = RENAMED.iter().find(|(folder, _)| *folder == self.folder);
        renamed.map_or_else(|| self.folder.rsplit('/').next().unwrap_or_default(), |it| it.1)
    }

    fn group(self, object: &'a Object) -> &'a str {
        self.folder
            .split_once('/')
            .map(|it| it.0)
            .filter(|it| it.contains('.'))
            .unwrap_or(&object.group)
    }

    /// The key of a custom resource's definition.
    pub(super) fn definition(self) -> Option<String> {
        let (group, plural) = self.folder.split_once('/')?;
        let is_custom =
            !["services", "apiextensions.k8s.io", "apiregistration.k8s.io"].contains(&group);
        is_custom.then(|| format!("{DEFINITIONS}/{plural}.{group}"))
    }

    /// The keys of the objects that this one can't exist without.
    pub(super) fn containers(self) -> impl Iterator<Item = String> {
        self.definition().into_iter().chain(self.namespace.map(|it| format!("namespaces/{it}")))
    }

    pub(super) fn is_container(self) -> bool {
        [DEFINITIONS, "namespaces"].contains(&self.folder)
    }

    /// Such as `deployment.apps`; in the plural if the object can't be read.
    pub(super) fn kind(self, object: &Object) -> String {
        let kind = if object.kind.is_empty() { self.plural() } else { &object.kind };
        escaped(format!("{kind}.{}", self.group(object)).trim_end_matches('.').as_bytes())
    }

    /// The object as an argument of kubectl.
    pub(super) fn label(self, object: &Object) -> String {
        let namespace = self.namespace.map(|it| format!(" -n {it}")).unwrap_or_default();
        self.kind(object) + &escaped(format!("/{}{namespace}", self.name).as_bytes())
    }
}

/// An object that an operator has named.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectName {
    kind: String,
    name: String,
}

impl ObjectName {
    /// Parses `TYPE/NAME...` or `TYPE NAME...`.
    pub fn parse_all(words: &[String]) -> Option<Vec<Self>> {
        let new = |(kind, name): (&str, &str)| {
            let is_valid = !kind.is_empty() && !name.is_empty() && !name.contains('/');
            is_valid.then(|| Self { kind: kind.to_lowercase(), name: name.into() })
        };
        match words {
            [kind, names @ ..] if !kind.contains('/') && !names.is_empty() => {
                names.iter().map(|name| new((kind, name))).collect()
            }
            _ => words.iter().map(|word| new(word.split_once('/')?)).collect(),
        }
    }

    /// Whether it is this object, in any namespace. `has_short_name` asks the definition of a custom resource.
    pub(super) fn names(
        &self,
        path: Path<'_>,
        object: &Object,
        has_short_name: impl Fn(&str) -> bool,
    ) -> bool {
        if path.name != self.name {
            return false;
        }
        let (word, group) = self.kind.split_once('.').unwrap_or((&self.kind, ""));
        let (first, rest) = group.split_once('.').unwrap_or((group, ""));
        let is_version = first.strip_prefix('v').is_some_and(|it| it.starts_with(char::is_numeric));
        let is_built_in = path.definition().is_none();
        let is_of_group = group.is_empty()
            || path.group(object) == group
            || (is_version && path.group(object) == rest)
            || (is_built_in && object.kind.is_empty());
        let is_short =
            || SHORT_NAMES.split(' ').any(|it| it.split_once('=') == Some((word, path.plural())));
        is_of_group
            && (*object.kind == *word
                || matches!(path.plural().strip_prefix(word), Some("" | "s" | "es"))
                || if is_built_in { is_short() } else { has_short_name(word) })
    }
}

impl fmt::Display for ObjectName {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str(&escaped(format!("{}/{}", self.kind, self.name).as_bytes()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn objects_have_the_names_that_kubectl_accepts() {
        let deployment = ("deployments/shop/web", "deployment", "apps");
        let custom = ("serving.example.com/services/shop/web", "service", "serving.example.com");
        for ((key, kind, group), line, is_it) in [
            (deployment, "deploy/web", true),
            (deployment, "Deployment web", true),
            (deployment, "deployments.v1.apps/web", true),
            (deployment, "deployment.batch/web", false),
            (deployment, "deploy/we", false),
            (custom, "ksvc/web", true),
            (custom, "svc/web", false),
            (custom, "service.example.com/web", false),
            (("services/specs/shop/web", "service", ""), "svc/web", true),
            (("services/endpoints/shop/web", "endpoints", ""), "service/web", false),
            (("minions/web", "node", ""), "no/web", true),
            (("secrets/shop/web", "", ""), "secret/web", true),
        ] {
            let object = Object { kind: kind.into(), group: group.into(), ..Object::default() };
            let named = ObjectName::parse_all(&Vec::from_iter(line.split(' ').map(String::from)))
                .expect(line);
            assert_eq!(named[0].names(Path::of(key), &object, |it| it == "ksvc"), is_it, "{line}");
        }
    }
}
