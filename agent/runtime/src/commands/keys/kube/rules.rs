//! Decides which deleted objects are written back, and in which order (`docs/reference/kube.md#what-is-left-out`).

use super::{
    names::{DEFINITIONS, Path},
    object::{Object, Objects, Reference, Spec},
};
use crate::report::keys::escaped;
use std::collections::{BTreeMap, BTreeSet};

/// Written back, these would compete with the ones that their controller makes.
const DERIVED: [&str; 5] =
    ["pods", "endpointslices", "services/endpoints", "volumeattachments", "csistoragecapacities"];
/// Controllers create a namespace's service account at once, and would use an empty one for new pods.
const FIRST: [&str; 4] = [DEFINITIONS, "namespaces", "serviceaccounts", "persistentvolumes"];
/// These and custom resources start pods, and their controllers create empty claims and new Secrets for missing ones.
const WORKLOADS: [&str; 8] = [
    "deployments",
    "replicasets",
    "statefulsets",
    "daemonsets",
    "controllers",
    "jobs",
    "cronjobs",
    "pods",
];
const CLAIMS: &str = "persistentvolumeclaims";
/// The longest chain of owners that is put in order.
const DEPTH_MAX: usize = 16;
/// How many of the objects that delay a deletion are named.
const HOLDERS_MAX: usize = 5;

/// Why an object is left out: a word for programs, and a clause for operators.
pub(super) type Why = (&'static str, String);

/// An object as it was before its deletion began.
pub(super) struct Candidate {
    pub(super) object: Object,
    /// The operator has named it.
    pub(super) is_named: bool,
    pub(super) left_out: Option<Why>,
}

/// By key.
pub(super) type Candidates = BTreeMap<Box<str>, Candidate>;

/// The cluster once all candidates that are not left out are written.
struct Outcome<'a> {
    objects: BTreeMap<&'a str, &'a Object>,
    /// The uids of the objects that stay, or their names if they can't be read.
    owners: BTreeSet<&'a str>,
    /// The key of the Service that has each address.
    addresses: BTreeMap<&'a String, &'a str>,
}

/// Leaves out what would do harm or could not stay, and then what depends on that.
pub(super) fn leave_out(candidates: &mut Candidates, present: &Objects) {
    for (key, it) in &mut *candidates {
        it.left_out = by_itself(key, it, present).or_else(|| it.left_out.take());
    }
    let is_taken = |it: &Candidate| matches!(it.left_out, Some(("recreated" | "terminating", _)));
    if candidates.iter().any(|(key, it)| Path::of(key).folder == CLAIMS && is_taken(it)) {
        let why = "it can't be read, and may lose its storage because a claim is left out; if its own claim exists or its policy was Retain, undelete it alone";
        for (key, it) in &mut *candidates {
            if it.object.uid.is_empty() && needs_its_claim(key, &it.object) {
                it.left_out.get_or_insert_with(|| ("needs-another", why.into()));
            }
        }
    }
    loop {
        let outcome = Outcome::new(candidates, present);
        let unmet = planned(candidates)
            .filter_map(|(key, it)| Some((key.to_owned(), outcome.unmet(key, it)?)));
        let unmet = Vec::from_iter(unmet);
        if unmet.is_empty() {
            return;
        }
        for (key, why) in unmet {
            candidates.entry(key.into()).and_modify(|it| it.left_out = Some(why));
        }
    }
}

pub(super) fn planned(candidates: &Candidates) -> impl Iterator<Item = (&str, &Object)> + Clone {
    candidates.iter().filter(|(_, it)| it.left_out.is_none()).map(|(key, it)| (&**key, &it.object))
}

/// Whether writing this object before its claim may make Kubernetes delete a volume's storage.
pub(super) fn needs_its_claim(key: &str, object: &Object) -> bool {
    object.reclaimed_with().is_some()
        || (object.uid.is_empty() && Path::of(key).folder == "persistentvolumes")
}

/// How to keep the storage of each terminating claim that would take it along.
pub(super) fn rescues(present: &Objects) -> impl Iterator<Item = String> {
    present.iter().filter(|(_, it)| it.is_being_deleted).filter_map(|(key, claim)| {
        let Spec::Claim { volume } = claim.spec.as_deref()? else { return None };
        present.get(&*format!("persistentvolumes/{volume}"))?.reclaimed_with()?;
        let (label, volume) = (Path::of(key).label(claim), escaped(volume.as_bytes()));
        let patch = r#"{"spec":{"persistentVolumeReclaimPolicy":"Retain"}}"#;
        Some(format!(
            "{label} is terminating, and loses its data once no pod uses it; to keep that, first run \
             `kubectl patch pv {volume} -p '{patch}'`. Before you scale a StatefulSet down, do the same for its \
             other volumes, because it may delete their claims"
        ))
    })
}

/// The finalizers of a terminating object, and what is left of its content or of the dependents that it waits for.
fn what_holds(key: &str, object: &Object, present: &Objects) -> String {
    let finalizers = |it: &Object| match escaped(it.finalizers.join(", ").as_bytes()) {
        none if none.is_empty() => none,
        names => format!(" (finalizers: {names})"),
    };
    let waits = Path::of(key).is_container()
        || object.finalizers.iter().any(|it| it == "foregroundDeletion");
    let mut left = Vec::from_iter(present.iter().take_while(|_| waits).filter(|(other, it)| {
        Path::of(other).containers().any(|it| it == key)
            || it.owners.iter().any(|it| *it.uid == *object.uid)
    }));
    left.sort_by_key(|(_, it)| it.finalizers.is_empty());
    let named =
        left.iter().take(HOLDERS_MAX).map(|(key, it)| Path::of(key).label(it) + &finalizers(it));
    let more = left.len().checked_sub(HOLDERS_MAX + 1).map(|it| format!("{} more", it + 1));
    match Vec::from_iter(named.chain(more)).join(", ") {
        none if none.is_empty() => finalizers(object),
        named => format!("{}, and waits for {named}", finalizers(object)),
    }
}

fn by_itself(key: &str, candidate: &Candidate, present: &Objects) -> Option<Why> {
    let object = &candidate.object;
    // A pod that can't be read probably has a controller.
    let is_managed = object.is_managed || (object.uid.is_empty() && !candidate.is_named);
    let (word, clause) = match present.get(key) {
        _ if is_managed && DERIVED.contains(&Path::of(key).folder) => {
            ("made-by-controller", "its controller makes a new one if that is needed")
        }
        Some(now) if now.is_being_deleted => {
            let held = what_holds(key, now, present);
            let text = format!("it is still being deleted{held}; run this again once it is gone");
            return Some(("terminating", text));
        }
        Some(now) if now.is_same(object) => ("exists", "it exists"),
        Some(_) if Path::of(key).is_container() => {
            ("recreated", "it was created again; the new one gets the content")
        }
        Some(_) if object.uid.is_empty() => (
            "recreated",
            "it exists with another value, which can't be decrypted and may be the same object; check it with kubectl, and only if it is a new one, delete that first (for a claim that can erase its volume)",
        ),
        Some(_) if Path::of(key).folder == CLAIMS => (
            "recreated",
            "a new claim has its name; to get the old one back, scale its workload to 0 and delete that claim. Both can erase volumes: see docs/guides/undelete-kubernetes-objects.md",
        ),
        Some(_) => {
            ("recreated", "a new object has its name; to get the old one back, delete that first")
        }
        None if object.is_being_deleted => {
            ("deleted-separately", "its own deletion had begun before")
        }
        None if object.reclaimed_with().is_some() && !candidate.is_named => (
            "storage-deleted",
            "by its reclaim policy its storage was probably deleted; if that still exists, name it too",
        ),
        None => return None,
    };
    Some((word, clause.into()))
}

impl<'a> Outcome<'a> {
    fn new(candidates: &'a Candidates, present: &'a Objects) -> Self {
        // Of two Services with one address the later one in this list has it.
        let all = planned(candidates).chain(present.iter().map(|(key, it)| (&**key, &**it)));
        let staying = all.clone().filter(|(_, it)| !it.is_being_deleted);
        let id = |(key, it): (&'a str, &'a Object)| {
            if it.uid.is_empty() { Path::of(key).name } else { &*it.uid }
        };
        Self {
            addresses: all
                .flat_map(|(key, it)| it.addresses().map(move |address| (address, key)))
                .collect(),
            owners: staying.clone().map(id).collect(),
            objects: staying.collect(),
        }
    }

    fn unmet(&self, key: &str, object: &Object) -> Option<Why> {
        let exists =
            |it: &Reference| self.owners.contains(&*it.uid) || self.owners.contains(&*it.name);
        let taken = object.addresses().find(|it| self.addresses[it] != key);
        let (word, clause) = if let Some(missing) =
            Path::of(key).containers().find(|it| !self.objects.contains_key(&**it))
        {
            let kind = if missing.starts_with(DEFINITIONS) { "crd" } else { "namespace" };
            (
                "needs-another",
                format!(
                    "it needs {kind}/{}, which was deleted; name that too",
                    Path::of(&missing).name
                ),
            )
        } else if let Some(owner) =
            object.owners.first().filter(|_| !object.owners.iter().any(exists))
        {
            let (kind, name) = (owner.kind.to_lowercase(), &owner.name);
            let way = match kind == "pod" && Path::of(key).folder == CLAIMS {
                true => {
                    "if a scale-down deleted it, use `requorum keys restore` with --key and a revision from before that"
                }
                false => "undelete that, or read the value with `requorum keys get`",
            };
            let text = format!(
                "it would be deleted again without its owner, the former {kind}/{name}; {way}"
            );
            ("needs-another", text)
        } else if object.reclaimed_with().is_some_and(|claim| !self.owners.contains(claim)) {
            ("needs-another", "Kubernetes would delete its storage, because its claim is missing; name its claim too".into())
        } else if self.lacks_version(key, object) {
            let version = &object.version;
            (
                "version-gone",
                format!(
                    "its CRD no longer has version {version}, so listing its kind would fail; first add that again"
                ),
            )
        } else if let Some(address) = taken {
            (
                "address-in-use",
                format!("{} has {address} now", Path::of(self.addresses[address]).label(object)),
            )
        } else {
            ("volume-gone", self.why_lost(object)?)
        };
        Some((word, escaped(clause.as_bytes())))
    }

    fn lacks_version(&self, key: &str, object: &Object) -> bool {
        let spec =
            Path::of(key).definition().and_then(|it| self.objects.get(&*it)?.spec.as_deref());
        let Some(Spec::Definition { versions, .. }) = spec else { return false };
        !object.version.is_empty() && versions.iter().all(|it| **it != *object.version)
    }

    /// Why a claim would come back as `Lost`.
    fn why_lost(&self, claim: &Object) -> Option<String> {
        let Spec::Claim { volume } = claim.spec.as_deref()? else { return None };
        let state = match self
            .objects
            .get(&*format!("persistentvolumes/{volume}"))
            .map(|it| it.spec.as_deref())
        {
            None if !volume.is_empty() => {
                format!("was deleted (if its storage still exists, name pv/{volume} too)")
            }
            Some(Some(Spec::Volume { claim_uid, .. }))
                if !["", &claim.uid].contains(&&**claim_uid) =>
            {
                "belongs to another claim".into()
            }
            _ => return None,
        };
        Some(format!(
            "its volume pv/{volume} {state}; pods that use the claim stay Pending until it is created anew, which a \
             StatefulSet does with an empty volume"
        ))
    }
}

/// The keys to write, in groups that should each be one transaction. Dependents directly follow their owner: any
/// earlier the garbage collector would delete them, and any later the owner's controller would make new ones.
/// The volumes that need their claims are the last group.
pub(super) fn order(candidates: &Candidates) -> Vec<Vec<&str>> {
    let rank = |key| {
        let path = Path::of(key);
        let is_last = WORKLOADS.contains(&path.folder) || path.definition().is_some();
        (is_last, FIRST.iter().position(|it| *it == path.folder).unwrap_or(FIRST.len()), key)
    };
    let keys = BTreeMap::from_iter(planned(candidates).map(|(key, it)| (&*it.uid, key)));
    // The rank of each object's topmost owner, and how far below that it is.
    let mut places = BTreeMap::from_iter(planned(candidates).map(|(key, _)| (key, (rank(key), 0))));
    for _ in 0..DEPTH_MAX {
        for (key, it) in planned(candidates) {
            let owners = it.owners.iter().filter_map(|it| places.get(keys.get(&*it.uid)?));
            let place = owners.max().map(|(top, depth)| (key, (*top, depth + 1)));
            places.extend(place);
        }
    }
    let volumes = planned(candidates).filter(|(key, it)| needs_its_claim(key, it));
    let volumes = Vec::from_iter(volumes.filter_map(|(key, _)| places.remove(key).map(|_| key)));
    let owners = BTreeSet::from_iter(
        places.values().filter(|(top, depth)| top.0 && *depth > 0).map(|it| it.0),
    );
    let sorted = Vec::from_iter(BTreeSet::from_iter(
        places.into_iter().map(|(key, (top, depth))| (top, depth, key)),
    ));
    let groups = sorted.chunk_by(|one, next| one.0 == next.0 || !owners.contains(&next.0));
    groups.map(|group| group.iter().map(|it| it.2).collect()).chain([volumes]).collect()
}
