//! `kube undelete`: plans to write objects back as they were before their deletion began. It never changes an existing
//! one, so it can be repeated after an interruption.

pub use super::request::UndeleteRequest;
use super::{
    causes::Causes,
    deletions::Deletions,
    encryption::key_name,
    listing::document,
    names::{ObjectName, Path, namespace_of},
    object::{Object, Objects, protobuf},
    rules::{self, Candidate, Candidates, Why},
    service,
    storage::Storage,
    warnings,
};
use crate::{
    commands::keys::{
        past::{Past, Sources, problem},
        writer::check_permission,
    },
    exit::{Code, Problem},
    report::{
        keys::escaped,
        kube::{LeftOutDocument, PlannedDocument, UndeleteDocument},
        units::moment,
    },
};
use agent_ports::keys::{KeySelection, StoredKey};
use protocol::cluster::Digest;
use std::collections::{BTreeMap, BTreeSet};

const LOOK_FURTHER: &str = "`requorum kube deleted` lists the deletions; to look further back, add --since, or after a \
                            rebuild --snapshots with the old prefix";

/// Where the value of an object is.
pub(super) struct Place {
    pub(super) source: usize,
    pub(super) revision: u64,
    pub(super) stored: StoredKey,
}

/// The objects that would be written, and those that are left out.
#[derive(Default)]
pub struct UndeletePlan {
    pub(super) named: Vec<String>,
    pub(super) sources: Vec<Past>,
    pub(super) candidates: Candidates,
    pub(super) places: BTreeMap<Box<str>, Place>,
    warnings: BTreeSet<String>,
    /// The existing objects that the plan was made for, and their revision.
    pub(super) basis: (Objects, u64),
}

impl UndeletePlan {
    /// Finds the deletions, and compares their objects with the present ones.
    pub async fn new(
        sources: &Sources<'_, '_>,
        storage: &Storage,
        request: &UndeleteRequest,
    ) -> Result<Self, Problem> {
        let live = sources.live()?;
        let mut result = Ok(Self::default());
        for since in &request.since {
            let found = Deletions::read(sources, storage, *since).await?;
            result = Self::of(sources, &found, request).await;
            result = result.map(|it| Self { basis: (found.objects, found.replay.reached), ..it });
            let Some(missing) = result.as_mut().err().filter(|it| it.code == Code::NoSnapshot)
            else {
                break;
            };
            if let Some(why) = found.bucket_failure {
                return Err(why);
            }
            missing.sentence += &format!(" since {}", moment(*since));
            missing.next.get_or_insert_with(|| LOOK_FURTHER.into());
        }
        let plan = result?;
        let keys = rules::order(&plan.candidates)
            .concat()
            .into_iter()
            .map(|key| &plan.places[key].stored.key[..]);
        check_permission(&*live, &Vec::from_iter(keys)).await?;
        Ok(plan)
    }

    async fn of(
        sources: &Sources<'_, '_>,
        found: &Deletions<'_>,
        request: &UndeleteRequest,
    ) -> Result<Self, Problem> {
        let causes = Causes::of(&found.all);
        let mut plan =
            Self { warnings: found.warnings(sources).into_iter().collect(), ..Self::default() };
        let named = request.names.iter().map(|name| plan.choose(found, &causes, name, request));
        let mut named = named.collect::<Result<BTreeSet<(u64, usize)>, Problem>>()?;
        if request.names.is_empty() {
            named = plan.select(found, &causes, request)?;
        }
        for &(revision, at) in &named {
            if plan.sources.last().is_none_or(|it| !it.revisions.contains(&revision)) {
                plan.sources.push(sources.replayed(&found.replay, revision).await?);
            }
            plan.add(found, &causes, at, revision).await?;
        }
        for &(_, at) in &named {
            let key = found.all[at].key.clone();
            plan.candidates.entry(key).and_modify(|it| it.is_named = !request.names.is_empty());
            plan.mention_others(found, &causes, at);
        }
        rules::leave_out(&mut plan.candidates, &found.objects);
        plan.offer_services(found).await?;
        plan.warnings.extend(warnings::of_plan(&plan.candidates, &found.objects));
        for (key, it) in plan.candidates.iter().filter(|(_, it)| it.is_named) {
            if matches!(it.left_out, Some(("exists", _))) && !Path::of(key).is_container() {
                let label = Path::of(key).label(&it.object);
                plan.warnings
                    .insert(format!("{label} is back already; {}", found.how_to_revert(key)));
            }
        }
        Ok(plan)
    }

    /// As [`Self::choose`], for all deletions that the flags select. One that can't be undone does not stop the others.
    fn select(
        &mut self,
        found: &Deletions<'_>,
        causes: &Causes<'_>,
        request: &UndeleteRequest,
    ) -> Result<BTreeSet<(u64, usize)>, Problem> {
        if let Some(first) = request.since_revision.filter(|it| *it <= found.replay.known) {
            let text = format!("revision {first} is not in the history");
            return Err(Problem::new(Code::NoSnapshot, text));
        }
        let (all, mut chosen) = (found.select(causes, request), BTreeSet::new());
        if all.is_empty() {
            return Err(Problem::new(Code::NoSnapshot, "no such deletion was found"));
        }
        for at in all {
            match self.revision_before(found, causes, at) {
                Ok(before) => chosen.insert((before, at)),
                Err(why) => self.warnings.insert(format!("left out: {}", why.clause())),
            };
        }
        self.named = vec![format!("{} selected deletions", chosen.len())];
        Ok(chosen)
    }

    /// The revision before an object's deletion was caused, and the index of that deletion.
    fn choose(
        &mut self,
        found: &Deletions<'_>,
        causes: &Causes<'_>,
        name: &ObjectName,
        request: &UndeleteRequest,
    ) -> Result<(u64, usize), Problem> {
        let root = |at: usize| &found.all[causes.roots[at]];
        let mut all = found.find(name, &request.namespace)?;
        all.retain(|at| request.revision.is_none_or(|last| root(*at).began <= last));
        let last = all.pop().ok_or_else(|| {
            let text = format!("no deletion of {name} up to that revision was found");
            Problem::new(Code::NoSnapshot, text)
        })?;
        // A controller may have made the object again while its namespace or owner was being deleted.
        let at =
            all.iter().copied().find(|at| causes.roots[*at] == causes.roots[last]).unwrap_or(last);
        let label = Path::of(&found.all[at].key).label(&found.all[at].object);
        if let Some(earlier) = all.iter().rfind(|it| **it < at) {
            let revision = root(*earlier).began;
            self.warnings.insert(format!(
                "{label} was deleted before; --revision {revision} undoes that deletion instead"
            ));
        }
        self.named.push(label);
        Ok((self.revision_before(found, causes, at)?, at))
    }

    fn revision_before(
        &mut self,
        found: &Deletions<'_>,
        causes: &Causes<'_>,
        at: usize,
    ) -> Result<u64, Problem> {
        let root = &found.all[causes.roots[at]];
        let label = Path::of(&found.all[at].key).label(&found.all[at].object);
        if found.all[at].object.uid.is_empty() && Path::of(&found.all[at].key).is_container() {
            let text =
                format!("{label} can't be decrypted, so it is not known when its deletion began");
            return Err(Problem::new(Code::Refused, text)
                .next("put its key into the API server's encryption configuration, and name that with --encryption-provider-config; with a KMS, use `requorum keys log` and `requorum keys restore`"));
        }
        let before = root.before.or(found.all[at].before).ok_or_else(|| {
            let text = format!("{label} was already being deleted in the oldest revision");
            Problem::new(Code::NoSnapshot, text)
        })?;
        if before + 1 < root.began {
            self.warnings.insert(format!(
                "{label} vanished in a gap of the history, so any change after revision {before} is missing"
            ));
        }
        Ok(before)
    }

    /// Reads what a deletion took along from the last source.
    async fn add(
        &mut self,
        found: &Deletions<'_>,
        causes: &Causes<'_>,
        named: usize,
        revision: u64,
    ) -> Result<(), Problem> {
        let (storage, source, family) =
            (found.storage, self.sources.len() - 1, causes.taken_along(named));
        let deletions = family.iter().map(|at| &found.all[*at]);
        let keys = selection(&storage.prefix, deletions.clone().map(|it| &*it.key));
        let history = self.sources[source].history.clone();
        let is_repeated = found.all[named].is_undone && found.last[&found.all[named].key] == named;
        for stored in history.list(&keys, revision).await.map_err(problem)? {
            let key: Box<str> = storage.relative(&stored.key).into();
            let value = history.value(&stored, revision).await.map_err(problem)?;
            let object = storage.parse(&stored.key, &value);
            let last = found.last[&key];
            let left_out = if !storage.can_read(&stored.key, &value) {
                Some(unreadable(&value))
            } else if stored.is_leased {
                Some(("leased", "it has an etcd lease".into()))
            } else if is_repeated
                && !family.contains(&last)
                && found.all[last].object.uid == object.uid
                // The garbage collector may have deleted an owned one. Any other was probably unwanted.
                && (object.owners.is_empty() || found.all[last].object.is_edited_since(&object))
            {
                let why =
                    "it was deleted again after it had come back; to bring it back, name it too";
                Some(("deleted-separately", why.into()))
            } else {
                self.warnings.extend(object.uid.is_empty().then(|| opaque(storage, &value)));
                None
            };
            self.candidates.insert(key.clone(), Candidate { object, is_named: false, left_out });
            self.places.insert(key, Place { source, revision, stored });
        }
        for it in deletions {
            let path = Path::of(&it.key);
            if let Some(written) =
                it.written.filter(|_| !it.object.is_managed && !path.is_container())
            {
                let (label, key) = (
                    path.label(&it.object),
                    escaped([&*storage.prefix, &it.key].concat().as_bytes()),
                );
                self.warnings.insert(format!(
                    "what was written to {label} while it was terminating does not come back; `requorum keys get` has \
                     it as {key} at revision {written}"
                ));
            }
            let left_out =
                Some(("created-later", "it was created after the deletion had begun".into()));
            self.candidates.entry(it.key.clone()).or_insert_with(|| Candidate {
                object: it.object.clone(),
                is_named: false,
                left_out,
            });
        }
        Ok(())
    }

    /// Names what the operator may miss too. `kubectl delete -f` can delete objects just before their namespace.
    fn mention_others(&mut self, found: &Deletions<'_>, causes: &Causes<'_>, named: usize) {
        let separate = causes
            .dependents(named)
            .map(|at| (&found.all[at], "deleted-separately", "it went with another deletion"));
        let (began, namespace) = (found.all[named].began, namespace_of(&found.all[named].key));
        let unread = found.all.iter().filter(|it| it.object.uid.is_empty() && it.began >= began);
        let unread =
            unread.filter(|it| namespace.is_none() || Path::of(&it.key).namespace == namespace);
        let unread = unread.map(|it| {
            (it, "owner-unknown", "it was deleted afterwards, and its owner can't be read")
        });
        for (it, word, why) in separate.chain(unread) {
            if !it.object.is_managed && !found.objects.contains_key(&it.key) {
                let left_out = Some((word, format!("{why}; to bring it back, name it too")));
                let object = Object { is_being_deleted: false, ..it.object.clone() };
                self.candidates.entry(it.key.clone()).or_insert(Candidate {
                    object,
                    is_named: false,
                    left_out,
                });
            }
        }
    }

    /// Adds the manifest to each Service that is left out for its address.
    async fn offer_services(&mut self, found: &Deletions<'_>) -> Result<(), Problem> {
        let taken = BTreeSet::from_iter(found.objects.values().flat_map(|it| it.addresses()));
        let is_blocked = |it: &Candidate| matches!(it.left_out, Some(("address-in-use", _)));
        let blocked = self.candidates.iter().filter(|(_, it)| is_blocked(it));
        for key in Vec::from_iter(blocked.map(|(key, _)| key.clone())) {
            let stored = self.read(&key).await?;
            let manifest = protobuf(&found.storage.plain(&stored.key, &stored.value))
                .and_then(|it| service::manifest(&it, |it| taken.contains(&it.to_owned())));
            let why = self.candidates.get_mut(&key).and_then(|it| it.left_out.as_mut());
            if let Some(((_, why), manifest)) = why.zip(manifest) {
                *why += &format!(
                    "; to create it anew without that, pass this to `kubectl create -f -`: {manifest}"
                );
            }
        }
        Ok(())
    }

    /// The plan as it is shown.
    pub fn document(&self, dry_run: bool) -> UndeleteDocument {
        let planned = |key: &str| PlannedDocument {
            object: document(key, &self.candidates[key].object),
            revision: self.places[key].revision,
        };
        let left_out = self.candidates.iter().filter_map(|(key, it)| {
            let (reason, why) = it.left_out.clone()?;
            Some(LeftOutDocument { object: document(key, &it.object), reason, why })
        });
        UndeleteDocument {
            schema: "requorum.kube-undelete/1",
            dry_run,
            objects: rules::order(&self.candidates).concat().into_iter().map(planned).collect(),
            written: 0,
            left_out: left_out.collect(),
            warnings: self.warnings.iter().cloned().collect(),
        }
    }

    /// Fails if a named object can't come back. A new namespace or definition can take the content of the old one.
    pub fn check(&self) -> Result<(), Problem> {
        let refusal = self.candidates.iter().filter(|(_, it)| it.is_named).find_map(|(key, it)| {
            let ((reason, why), path) = (it.left_out.as_ref()?, Path::of(key));
            let text =
                format!("nothing was written: {} can't be brought back", path.label(&it.object));
            let is_there = *reason == "exists" || (*reason == "recreated" && path.is_container());
            (!is_there).then(|| Problem::new(Code::Refused, text).because(why.clone()))
        });
        let Some(refusal) = refusal else { return Ok(()) };
        let rescues = Vec::from_iter(rules::rescues(&self.basis.0));
        Err(if rescues.is_empty() { refusal } else { refusal.next(rescues.join("; ")) })
    }
}

/// Exactly these keys below a prefix. A selection's argument is bytes, so it has their sorted digests.
fn selection<'a>(prefix: &str, keys: impl Iterator<Item = &'a str>) -> KeySelection {
    let keys = Vec::from_iter(keys.map(|key| [prefix, key].concat().into_bytes()));
    let digests = BTreeSet::from_iter(keys.iter().map(|key| Digest::of(key).0));
    // Most deletions took nothing along, and then only one key is read.
    let prefix = if let [only] = &keys[..] { only } else { prefix.as_bytes() };
    let test = |key: &[u8], digests: &[u8]| {
        digests.as_chunks().0.binary_search(&Digest::of(key).0).is_ok()
    };
    KeySelection { prefix: prefix.into(), test, argument: digests.into_iter().flatten().collect() }
}

fn unreadable(value: &[u8]) -> Why {
    let needed = key_name(value).map_or_else(
        || "the provider identity".into(),
        |it| format!("the key {it} with its old secret"),
    );
    let clause = format!(
        "the API server could not read it, and listing its kind would fail; first put {needed} back into the \
         encryption configuration of all API servers, and restart them"
    );
    ("key-missing", clause)
}

fn opaque(storage: &Storage, value: &[u8]) -> String {
    let Some(key) = key_name(value) else {
        return "some objects have an unknown format, and are not checked".into();
    };
    let hint = if storage.encryption.is_none() {
        "; pass --encryption-provider-config to check that"
    } else {
        ""
    };
    format!(
        "some objects are encrypted with {key}, so their owners and finalizers are not known. If the API servers no \
         longer have that key, listing their kind fails{hint}"
    )
}
