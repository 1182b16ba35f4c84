//! Keeps `keys restore` from parting a volume and its claim. Kubernetes then deletes the storage, unless it is retained.

use super::{kube::object::Object, past::Past, writer::Planned};
use crate::{
    exit::Problem,
    report::keys::{RestoredKeysDocument, escaped},
};
use agent_ports::keys::KeySelection;
use std::collections::{BTreeMap, BTreeSet};

const CLAIMS: &[u8] = b"/registry/persistentvolumeclaims/";
const VOLUMES: &[u8] = b"/registry/persistentvolumes/";
const UNREADABLE: &str = "some volumes or claims are encrypted, and can't be checked: Kubernetes deletes the storage of \
    a volume whose claim is missing or another one, unless its reclaim policy is Retain";

pub(super) fn is_volume((it, _): &Planned) -> bool {
    it.key.starts_with(VOLUMES)
}

fn is_claim((it, _): &Planned) -> bool {
    it.key.starts_with(CLAIMS)
}

async fn objects(state: &Past, prefix: &[u8]) -> Result<BTreeMap<Vec<u8>, Object>, Problem> {
    let mut found = BTreeMap::new();
    for it in state.list(&KeySelection::below(prefix)).await? {
        found.insert(it.key.clone(), Object::parse(&state.value(&it).await?));
    }
    Ok(found)
}

fn warn_if_unreadable(object: &Object, document: &mut RestoredKeysDocument) {
    if object.kind.is_empty() && document.warnings.iter().all(|it| it != UNREADABLE) {
        document.warnings.push(UNREADABLE.into());
    }
}

/// Leaves out each claim that would overwrite another one on which a volume's storage depends.
pub(super) async fn keep_bound_claims(
    mut plan: Vec<Planned>,
    past: &Past,
    present: &Past,
    document: &mut RestoredKeysDocument,
) -> Result<Vec<Planned>, Problem> {
    let overwrites = Vec::from_iter(plan.iter().filter(|it| is_claim(it) && it.1 != 0));
    if overwrites.is_empty() {
        return Ok(plan);
    }
    let (claims, volumes) = (objects(present, CLAIMS).await?, objects(present, VOLUMES).await?);
    claims.values().chain(volumes.values()).for_each(|it| warn_if_unreadable(it, document));
    let (needed, mut kept) =
        (BTreeSet::from_iter(volumes.values().filter_map(Object::reclaimed_with)), BTreeSet::new());
    for (it, _) in overwrites {
        let then = Object::parse(&past.value(it).await?);
        if claims.get(&it.key).is_some_and(|now| now.uid != then.uid && needed.contains(&*now.uid))
        {
            document.warnings.push(format!(
                "{} is not written, because Kubernetes would delete the storage of the present claim; first set its \
                 volume's reclaim policy to Retain",
                escaped(&it.key)
            ));
            document.skip("storage-at-risk");
            kept.insert(it.key.clone());
        }
    }
    plan.retain(|(it, _)| !kept.contains(&it.key));
    Ok(plan)
}

/// Puts the volumes last, without those whose storage depends on a claim that neither exists nor is planned.
pub(super) async fn require_claims(
    plan: Vec<Planned>,
    past: &Past,
    present: &Past,
    document: &mut RestoredKeysDocument,
) -> Result<Vec<Planned>, Problem> {
    let (volumes, mut plan): (Vec<_>, Vec<_>) = plan.into_iter().partition(is_volume);
    if volumes.is_empty() {
        return Ok(plan);
    }
    let mut claims = objects(present, CLAIMS).await?;
    for (it, _) in plan.iter().filter(|it| is_claim(it)) {
        claims.insert(it.key.clone(), Object::parse(&past.value(it).await?));
    }
    let uids =
        BTreeSet::from_iter(claims.values().filter(|it| !it.is_being_deleted).map(|it| &*it.uid));
    for (it, over) in volumes {
        let volume = Object::parse(&past.value(&it).await?);
        warn_if_unreadable(&volume, document);
        if volume.reclaimed_with().is_none_or(|claim| uids.contains(claim)) {
            plan.push((it, over));
        } else {
            document.warnings.push(format!(
                "{} is not written, because Kubernetes would delete its storage without its claim; restore that first, \
                 or use `requorum kube undelete` if it is encrypted",
                escaped(&it.key)
            ));
            document.skip("storage-at-risk");
        }
    }
    Ok(plan)
}
