//! Writes keys of a past state into the running cluster.
//!
//! Each write is conditional on the state that was shown, and keys that are as they were are not written. So the command
//! can be repeated after an interruption.

use super::{
    compare::{Difference, differences},
    kube::{encryption::key_name, object::Object},
    kubernetes,
    past::{Past, PastPoint, Sources},
    volumes,
    writer::{Planned, Writer, check_permission, record, stopped},
};
use crate::{
    commands::adoption::check_trusted,
    exit::{Code, Problem},
    report::keys::{KeyDocument, RestoredKeysDocument, escaped},
};
use agent_ports::keys::{KeySelection, KeyWrite};
use protocol::past_keys::why_skipped;
use std::collections::{BTreeMap, BTreeSet};

/// The keys that would be written, and those that are left out.
pub struct KeyRestorePlan {
    past: Past,
    writes: Vec<Planned>,
    document: RestoredKeysDocument,
}

impl KeyRestorePlan {
    /// Compares the state at `point` with the present one. `overwrite`: existing keys are changed too.
    pub async fn new(
        sources: &Sources<'_, '_>,
        point: &PastPoint,
        overwrite: bool,
    ) -> Result<Self, Problem> {
        let live = sources.live()?;
        let past = sources.find(point).await?;
        if let Some((manifest, _)) = &past.snapshot {
            check_trusted(sources.catalog().await?, manifest, true)?;
        }
        let present = sources.present().await?;
        let mut document = RestoredKeysDocument::new(past.revision, past.name());
        let mut writes = Vec::new();
        for difference in differences(&past, &present, &sources.keys).await? {
            let (then, now) = match difference {
                Difference::Created(_) => continue,
                Difference::Deleted(then) => (then, None),
                Difference::Changed { then, now } => (then, Some(now)),
            };
            match why_skipped(then.is_leased, now.as_ref().map(|it| it.is_leased), overwrite) {
                Some(reason) => document.skip(reason),
                None => writes.push((then, now.map_or(0, |it| it.modified))),
            }
        }
        let writes = for_kubernetes(writes, &past, &present, &mut document).await?;
        let writes = volumes::keep_bound_claims(writes, &past, &present, &mut document).await?;
        let writes = volumes::keep_owners(writes, &past, &present, &mut document).await?;
        let writes = volumes::require_claims(writes, &past, &present, &mut document).await?;
        if writes.is_empty() {
            check_empty_plan(&past, &sources.keys, &document).await?;
        }
        check_permission(&*live, &Vec::from_iter(writes.iter().map(|(it, _)| &it.key[..]))).await?;
        document.keys.extend(writes.iter().map(|(then, over)| KeyDocument {
            since: Some(if *over == 0 { "deleted" } else { "changed" }),
            ..KeyDocument::new(then, None)
        }));
        Ok(Self { past, writes, document })
    }

    /// The plan as it is shown.
    pub const fn document(&self) -> &RestoredKeysDocument {
        &self.document
    }

    /// Whether it changes existing keys. A snapshot must be saved before it is executed.
    pub fn overwrites(&self) -> bool {
        self.writes.iter().any(|(_, over)| *over != 0)
    }

    /// Writes the keys. Returns what was done, and the failure if some values were too large.
    pub async fn execute(
        self,
        sources: &Sources<'_, '_>,
        by: String,
        because: &str,
    ) -> Result<(RestoredKeysDocument, Option<Problem>), Problem> {
        let Self { past, writes, mut document } = self;
        let (count, which) = (document.keys.len(), selected(&sources.keys));
        let text =
            format!("restores {count} keys {which} from revision {}: {because}", past.revision);
        document.warnings.extend(record(sources, by, text).await.err());
        let read = async |(stored, over): &Planned| {
            Ok(KeyWrite { key: stored.key.clone(), value: past.value(stored).await?, over: *over })
        };
        let live = sources.live()?;
        let mut writer = Writer::new(&*live);
        let (last, first): (Vec<_>, Vec<_>) = writes.into_iter().partition(volumes::is_volume);
        writer.write(first.iter().map(&read)).await?;
        if !last.is_empty() {
            let checked =
                volumes::still_claimed(last, &first, &past, sources, &writer, &mut document);
            writer.write(checked.await.map_err(stopped)?.iter().map(&read)).await?;
        }
        document.written = writer.written;
        writer.too_large.iter().for_each(|_| document.skip("too-large"));
        writer.changed.iter().for_each(|_| document.skip("changed-meanwhile"));
        Ok((document, writer.finish(past.revision).err()))
    }
}

fn selected(keys: &KeySelection) -> String {
    match &keys.argument[..] {
        [] => format!("under \"{}\"", escaped(&keys.prefix)),
        key if key == keys.prefix => format!("named \"{}\"", escaped(key)),
        name => format!("of namespace {}", escaped(name)),
    }
}

/// Fails if there is nothing to write because the revision or the selection is wrong.
async fn check_empty_plan(
    past: &Past,
    keys: &KeySelection,
    document: &RestoredKeysDocument,
) -> Result<(), Problem> {
    let (which, revision) = (selected(keys), past.revision);
    let count = past.list(keys).await?.len();
    if count == 0 {
        let text =
            format!("nothing was written: there were no keys {which} at revision {revision}");
        return Err(Problem::new(Code::NoSnapshot, text)
            .next("`requorum keys log` shows when keys were deleted; for Kubernetes, use `requorum kube deleted`"));
    }
    let text = format!(
        "nothing was written: Kubernetes was already deleting all selected objects at revision {revision}"
    );
    match document.skipped.get("being-deleted") == Some(&count) {
        true => Err(Problem::new(Code::Refused, text)
            .next("name an earlier revision, or use `requorum kube undelete`")),
        false => Ok(()),
    }
}

/// Leaves out the objects that would do harm, and puts namespaces first and owned objects last. The garbage collector
/// deletes an object whose owner is missing.
async fn for_kubernetes(
    plan: Vec<Planned>,
    past: &Past,
    present: &Past,
    document: &mut RestoredKeysDocument,
) -> Result<Vec<Planned>, Problem> {
    let (mut ranked, mut namespaces, mut encryption) =
        (Vec::new(), BTreeSet::new(), BTreeSet::new());
    let mut in_use = Vec::new();
    if plan.iter().any(|(it, _)| it.key.starts_with(kubernetes::SERVICES.as_bytes())) {
        for service in present.list(&KeySelection::below(kubernetes::SERVICES.as_bytes())).await? {
            let object = Object::parse(&present.value(&service).await?);
            in_use.push((service.key, BTreeSet::from_iter(object.addresses().cloned())));
        }
    }
    for (stored, over) in plan {
        let value = if kubernetes::is_object(&stored.key) {
            past.value(&stored).await?
        } else {
            Vec::new()
        };
        let object = Object::parse(&value);
        let has_owner = !object.owners.is_empty();
        let namespace = kubernetes::namespace(&stored.key);
        let is_namespace = namespace.is_some_and(|it| kubernetes::namespace_key(it) == stored.key);
        namespaces.extend(namespace.map(String::from));
        let mut others = in_use.iter().filter(|(key, _)| *key != stored.key);
        let taken = others
            .find_map(|(key, it)| Some((key, object.addresses().find(|own| it.contains(*own))?)));
        if let Some((other, address)) = taken {
            let [key, other] = [&stored.key, other].map(|key| escaped(key));
            document
                .warnings
                .push(format!("{key} is not written, because {other} has {address} now"));
            document.skip("address-in-use");
        } else if has_owner && kubernetes::is_derived(&stored.key) {
            document.skip("made-by-controller");
        } else if object.is_being_deleted {
            document.skip("being-deleted");
        } else {
            encryption.extend(key_name(&value));
            ranked.push(((!is_namespace, has_owner), (stored, over)));
        }
    }
    ranked.sort_by_key(|(rank, _)| *rank);
    let plan = Vec::from_iter(ranked.into_iter().map(|(_, planned)| planned));
    let missing =
        BTreeSet::from_iter(plan.iter().filter(|(_, over)| *over == 0).map(|(it, _)| &it.key));
    namespaces.retain(|name| !missing.contains(&kubernetes::namespace_key(name)));
    check_namespaces(&namespaces, past, present).await?;
    document.warnings.extend(encryption.iter().map(|key| {
        format!("some objects are encrypted with {key}; if the API servers no longer have that key, listing their kind fails")
    }));
    Ok(plan)
}

/// Objects without their namespace can't be changed or deleted, and those in one that is being deleted are deleted again.
async fn check_namespaces(
    names: &BTreeSet<String>,
    past: &Past,
    present: &Past,
) -> Result<(), Problem> {
    let are_being_deleted = async |state: &Past| {
        let (keys, mut found) =
            (KeySelection::below(&kubernetes::namespace_key("")), BTreeMap::new());
        for it in state.list(&keys).await? {
            if let Some(name) = kubernetes::namespace(&it.key).and_then(|name| names.get(name)) {
                found.insert(name, Object::parse(&state.value(&it).await?).is_being_deleted);
            }
        }
        Ok::<_, Problem>(found)
    };
    if names.is_empty() {
        return Ok(());
    }
    let (now, then) = (are_being_deleted(present).await?, are_being_deleted(past).await?);
    for name in names {
        let (why, next) = match (now.get(name), then.get(name)) {
            (Some(false), _) | (None, None) => continue,
            (Some(true), _) => (
                "is being deleted",
                "run `requorum kube deleted` now, which says how to keep its volumes; then wait until it is gone",
            ),
            (None, Some(true)) => (
                "was already being deleted at that revision",
                "name an earlier revision; `requorum keys log --namespace NAME` shows when it began",
            ),
            (None, Some(false)) => ("does not exist", "restore it too, with --namespace NAME"),
        };
        let text = format!("nothing was written: the namespace {} {why}", escaped(name.as_bytes()));
        return Err(Problem::new(Code::Refused, text).next(next));
    }
    Ok(())
}
