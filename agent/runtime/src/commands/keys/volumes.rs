//! Keeps a command from parting a volume and its claim. Kubernetes then deletes the storage, unless it is retained.
//! A volume that can't be read may belong to any claim, and may not be retained.

use super::{
    kube::{object::Object, storage::Storage},
    kubernetes::{is_object, namespace},
    past::{Past, Sources},
    writer::{Planned, Writer, stopped},
};
use crate::{
    exit::Problem,
    report::keys::{RestoredKeysDocument, escaped},
};
use agent_ports::keys::KeySelection;
use std::collections::{BTreeMap, BTreeSet};

const CLAIMS: &str = "persistentvolumeclaims/";
const VOLUMES: &str = "persistentvolumes/";

type ByKey = BTreeMap<Vec<u8>, Object>;

/// `keys restore` knows neither another prefix nor the keys of the API server.
fn default_storage() -> Storage {
    Storage::new("registry", None)
}

fn is_in(folder: &str, (it, _): &Planned) -> bool {
    it.key.strip_prefix(b"/registry/").is_some_and(|it| it.starts_with(folder.as_bytes()))
}

pub(super) fn is_volume(planned: &Planned) -> bool {
    is_in(VOLUMES, planned)
}

async fn objects(state: &Past, storage: &Storage, folder: &str) -> Result<ByKey, Problem> {
    let (keys, mut found) =
        (KeySelection::below([&storage.prefix, folder].concat().as_bytes()), ByKey::new());
    for it in state.list(&keys).await? {
        found.insert(it.key.clone(), storage.parse(&it.key, &state.value(&it).await?));
    }
    Ok(found)
}

fn has_all(now: &ByKey, then: &ByKey) -> bool {
    then.iter()
        .all(|(key, it)| now.get(key).is_some_and(|now| now.is_same(it) && !now.is_being_deleted))
}

/// The claims that a volume finds when it is written.
pub(super) struct Claims {
    uids: BTreeSet<String>,
    /// All claims that an unreadable volume may need are there.
    are_complete: bool,
}

impl Claims {
    fn new(all: &ByKey, are_complete: bool) -> Self {
        let staying = all.values().filter(|it| !it.is_being_deleted);
        Self { uids: staying.map(|it| it.uid.to_string()).collect(), are_complete }
    }

    /// Reads them after `writer` has written the planned ones, because a claim may have been deleted or made anew since
    /// the plan. An unreadable volume may need those among the `planned` keys, and those that were `unchanged` then.
    pub(super) async fn read(
        sources: &Sources<'_, '_>,
        storage: &Storage,
        writer: &Writer<'_>,
        planned: impl Iterator<Item = &Vec<u8>>,
        unchanged: &ByKey,
    ) -> Result<Self, Problem> {
        let all = async { objects(&sources.present().await?, storage, CLAIMS).await };
        let all = all.await.map_err(stopped)?;
        // Values can't be compared, because controllers update a claim as soon as it is back.
        let are_back = planned
            .filter(|key| key[storage.prefix.len()..].starts_with(CLAIMS.as_bytes()))
            .all(|key| {
                all.get(key).is_some_and(|it| !it.is_being_deleted) && !writer.has_skipped(key)
            });
        Ok(Self::new(&all, are_back && has_all(&all, unchanged)))
    }

    /// Whether the storage of this volume stays.
    pub(super) fn keep(&self, volume: &Object) -> bool {
        match volume.reclaimed_with() {
            Some(claim) => self.uids.contains(claim),
            None => self.are_complete || !volume.kind.is_empty(),
        }
    }

    /// Leaves out the volumes whose storage does not stay.
    async fn filter(
        &self,
        volumes: Vec<Planned>,
        past: &Past,
        document: &mut RestoredKeysDocument,
    ) -> Result<Vec<Planned>, Problem> {
        let mut kept = Vec::new();
        for it in volumes {
            if self.keep(&Object::parse(&past.value(&it.0).await?)) {
                kept.push(it);
            } else {
                let why = "its storage without its claim; restore that first, or use `requorum kube undelete` if either is encrypted or the claim has an owner";
                skip(&it.0.key, why, document);
            }
        }
        Ok(kept)
    }
}

fn skip(key: &[u8], why: &str, document: &mut RestoredKeysDocument) {
    let text = format!("{} is not written, because Kubernetes could delete {why}", escaped(key));
    document.warnings.push(text);
    document.skip("storage-at-risk");
}

/// Leaves out each claim that may overwrite another one on which a volume's storage depends.
pub(super) async fn keep_bound_claims(
    mut plan: Vec<Planned>,
    past: &Past,
    present: &Past,
    document: &mut RestoredKeysDocument,
) -> Result<Vec<Planned>, Problem> {
    let overwrites = Vec::from_iter(plan.iter().filter(|it| is_in(CLAIMS, it) && it.1 != 0));
    if overwrites.is_empty() {
        return Ok(plan);
    }
    let claims = objects(present, &default_storage(), CLAIMS).await?;
    let volumes = objects(present, &default_storage(), VOLUMES).await?;
    let needed = BTreeSet::from_iter(volumes.values().filter_map(Object::reclaimed_with));
    let has_unreadable = volumes.values().any(|it| it.kind.is_empty());
    let mut kept = BTreeSet::new();
    for (it, _) in overwrites {
        let then = Object::parse(&past.value(it).await?);
        let Some(now) = claims.get(&it.key).filter(|now| !now.is_same(&then)) else { continue };
        let next = if has_unreadable || (now.uid.is_empty() && !needed.is_empty()) {
            ", then delete that claim and run this again, because encrypted objects can't be checked"
        } else if needed.contains(&*now.uid) {
            ""
        } else {
            continue;
        };
        let why =
            "the storage of the present claim; first set its volume's reclaim policy to Retain";
        skip(&it.key, &[why, next].concat(), document);
        kept.insert(it.key.clone());
    }
    plan.retain(|(it, _)| !kept.contains(&it.key));
    Ok(plan)
}

/// Leaves out each object that would overwrite another one beside an owned claim. The garbage collector deletes what the
/// present one owns, and any chain of owners may end in that claim.
pub(super) async fn keep_owners(
    plan: Vec<Planned>,
    past: &Past,
    present: &Past,
    document: &mut RestoredKeysDocument,
) -> Result<Vec<Planned>, Problem> {
    let may_own =
        |it: &Planned| it.1 != 0 && is_object(&it.0.key) && !is_in(CLAIMS, it) && !is_volume(it);
    if !plan.iter().any(may_own) {
        return Ok(plan);
    }
    let claims = objects(present, &default_storage(), CLAIMS).await?;
    let owned = claims.iter().filter(|(_, it)| !it.owners.is_empty());
    let (at_risk, mut kept) =
        (BTreeSet::from_iter(owned.filter_map(|(key, _)| namespace(key))), Vec::new());
    for it in plan {
        let is_near = namespace(&it.0.key).map_or(!at_risk.is_empty(), |it| at_risk.contains(it));
        if may_own(&it)
            && is_near
            && let Some(now) = present.list(&KeySelection::only(&it.0.key)).await?.pop()
            && Object::parse(&present.value(&now).await?).uid
                != Object::parse(&past.value(&it.0).await?).uid
        {
            let why = "the claims that the present object owns, which has another UID; choose a revision after its creation";
            skip(&it.0.key, why, document);
        } else {
            kept.push(it);
        }
    }
    Ok(kept)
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
    let then = objects(past, &default_storage(), CLAIMS).await?;
    let mut claims = objects(present, &default_storage(), CLAIMS).await?;
    // The garbage collector may delete an owned claim again, if it remembers an owner as missing.
    let planned =
        plan.iter().filter_map(|(it, _)| Some((it.key.clone(), then.get(&it.key)?.clone())));
    claims.extend(planned.filter(|(_, it)| it.owners.is_empty()));
    let are_complete = has_all(&claims, &then);
    plan.extend(Claims::new(&claims, are_complete).filter(volumes, past, document).await?);
    Ok(plan)
}

/// The planned volumes that may still be written, now that `writer` has written the `others`.
pub(super) async fn still_claimed(
    volumes: Vec<Planned>,
    others: &[Planned],
    past: &Past,
    sources: &Sources<'_, '_>,
    writer: &Writer<'_>,
    document: &mut RestoredKeysDocument,
) -> Result<Vec<Planned>, Problem> {
    let mut unchanged = objects(past, &default_storage(), CLAIMS).await?;
    let planned =
        ByKey::from_iter(others.iter().filter_map(|(it, _)| unchanged.remove_entry(&it.key)));
    let claims =
        Claims::read(sources, &default_storage(), writer, planned.keys(), &unchanged).await?;
    claims.filter(volumes, past, document).await
}
