//! Names what an object may do, or fail to do, once it is back.

use super::{
    collector,
    names::Path,
    object::{Object, Objects, Spec},
    rules::{Candidates, needs_its_claim, planned},
};
use crate::report::keys::escaped;
use std::collections::BTreeSet;

const ADDRESSES: &str = "the API server may need 3 minutes to reserve a Service's addresses and node ports again; until \
                         then a new Service could get the same";

pub(super) fn of_plan(candidates: &Candidates, present: &Objects) -> BTreeSet<String> {
    let exists = |key: &str| {
        candidates.get(key).is_some_and(|it| it.left_out.is_none())
            || present.get(key).is_some_and(|it| !it.is_being_deleted)
    };
    let mut all = BTreeSet::new();
    for (key, it) in planned(candidates) {
        all.extend(of_storage(key, it, present));
        all.extend(of_kind(Path::of(key), it, exists));
    }
    all.extend(collector::may_delete(candidates).then(|| collector::NOTICE.into()));
    all
}

fn of_storage(key: &str, object: &Object, present: &Objects) -> Option<String> {
    let bound = match object.spec.as_deref() {
        Some(Spec::Claim { volume }) => present.get(&*format!("persistentvolumes/{volume}")),
        _ => None,
    };
    let label = Path::of(key).label(object);
    if bound.map_or(object, |it| it).reclaimed_with().is_some() {
        return Some(format!(
            "the storage of {label} may be gone, because its reclaim policy is not Retain"
        ));
    }
    needs_its_claim(key, object).then(|| {
        format!(
            "{label} can't be read; unless its reclaim policy is Retain, Kubernetes deletes its storage if its claim is missing"
        )
    })
}

fn of_kind(path: Path<'_>, object: &Object, exists: impl Fn(&str) -> bool) -> Option<String> {
    let (label, text) = (path.label(object), |it: &str| escaped(it.as_bytes()));
    Some(match object.spec.as_deref()? {
        Spec::Service { addresses } if !addresses.is_empty() => ADDRESSES.into(),
        Spec::Webhooks { services } => {
            let missing = services
                .iter()
                .filter(|(namespace, name)| !exists(&format!("services/specs/{namespace}/{name}")));
            let missing = missing.map(|(namespace, name)| format!("service/{name} -n {namespace}"));
            let missing = Vec::from_iter(missing).join(" and ");
            (!missing.is_empty()).then(|| {
                format!(
                    "{label} calls the missing {}. Unless its failurePolicy is Ignore, the API server refuses all that it \
                     guards, which may include its own pods; first undelete that Service and its workload",
                    text(&missing)
                )
            })?
        }
        Spec::Schedule(schedule) => format!(
            "{label} runs at once if it has missed a time of its schedule `{}`, unless its startingDeadlineSeconds have passed",
            text(schedule)
        ),
        Spec::UninstalledRelease { name, version } => format!(
            "the Helm release {0} stays `uninstalling`, and can't be upgraded; afterwards run `helm rollback {0} {version} -n {1}`",
            text(name),
            text(path.namespace?)
        ),
        Spec::Service { .. }
        | Spec::Claim { .. }
        | Spec::Volume { .. }
        | Spec::Definition { .. }
        | Spec::TimeToLive => return None,
    })
}
