//! `kube undelete`: writes objects back as they were before their deletion began. It never changes an existing one,
//! so it can be repeated after an interruption.

use super::{
    causes::Causes,
    deletions::Deletions,
    encryption::key_name,
    listing::document,
    names::{ObjectName, Path, namespace_of},
    object::{Object, Objects, Spec},
    rules::{self, Candidate, Candidates, Why},
    storage::Storage,
};
use crate::{
    commands::keys::{
        past::{Past, Sources, problem},
        volumes::Claims,
        writer::{Writer, check_permission, record},
    },
    exit::{Code, Problem},
    report::{
        keys::escaped,
        kube::{LeftOutDocument, PlannedDocument, UndeleteDocument},
        units::moment,
    },
};
use agent_ports::keys::{KeySelection, KeyWrite, StoredKey};
use protocol::cluster::Digest;
use std::collections::{BTreeMap, BTreeSet};

/// What an operator asks for.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct UndeleteRequest {
    /// The objects.
    pub names: Vec<ObjectName>,
    /// The namespace of those that have one.
    pub namespace: String,
    /// How far back to look, in seconds since 1970. Each time is tried until all objects are found.
    pub since: Vec<u64>,
    /// Deletions that began after this revision are ignored.
    pub revision: Option<u64>,
}

/// Where the value of an object is.
struct Place {
    source: usize,
    revision: u64,
    stored: StoredKey,
}

/// The objects that would be written, and those that are left out.
#[derive(Default)]
pub struct UndeletePlan {
    named: Vec<String>,
    sources: Vec<Past>,
    candidates: Candidates,
    places: BTreeMap<Box<str>, Place>,
    warnings: BTreeSet<String>,
    /// The existing objects that the plan was made for, and their revision.
    basis: (Objects, u64),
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
            let sentence = format!("{} since {}", missing.sentence, moment(*since));
            *missing = Problem { sentence, ..missing.clone() }
                .next("`requorum kube deleted` lists the deletions; to look further back, add --since, or after a rebuild --snapshots with the old prefix");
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
        let named = named.collect::<Result<BTreeSet<(u64, usize)>, Problem>>()?;
        for &(revision, at) in &named {
            if plan.sources.last().is_none_or(|it| !it.revisions.contains(&revision)) {
                plan.sources.push(sources.replayed(&found.replay, revision).await?);
            }
            plan.add(found, &causes, at, revision).await?;
        }
        for &(_, at) in &named {
            plan.candidates.entry(found.all[at].key.clone()).and_modify(|it| it.is_named = true);
            plan.mention_others(found, &causes, at);
        }
        rules::leave_out(&mut plan.candidates, &found.objects);
        plan.warn_of_kinds(found);
        Ok(plan)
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
        let missing = |text: String| Problem::new(Code::NoSnapshot, text);
        let mut all = found.find(name, &request.namespace)?;
        all.retain(|at| request.revision.is_none_or(|last| root(*at).began <= last));
        let last = all.pop().ok_or_else(|| {
            missing(format!("no deletion of {name} up to that revision was found"))
        })?;
        // A controller may have made the object again while its namespace or owner was being deleted.
        let at =
            all.iter().copied().find(|at| causes.roots[*at] == causes.roots[last]).unwrap_or(last);
        let label = Path::of(&found.all[at].key).label(&found.all[at].object);
        if found.all[at].object.uid.is_empty() && Path::of(&found.all[at].key).is_container() {
            let text =
                format!("{label} can't be decrypted, so it is not known when its deletion began");
            return Err(Problem::new(Code::Refused, text)
                .next("put its key into the API server's encryption configuration, and name that with --encryption-provider-config; with a KMS, use `requorum keys log` and `requorum keys restore`"));
        }
        let before = root(at).before.or(found.all[at].before);
        let before = before.ok_or_else(|| {
            missing(format!("{label} was already being deleted in the oldest revision"))
        })?;
        if let Some(earlier) = all.iter().rfind(|it| **it < at) {
            let revision = root(*earlier).began;
            self.warnings.insert(format!(
                "{label} was deleted before; --revision {revision} undoes that deletion instead"
            ));
        }
        if before + 1 < root(at).began {
            self.warnings.insert(format!(
                "{label} vanished in a gap of the history, so any change after revision {before} is missing"
            ));
        }
        self.named.push(label);
        Ok((before, at))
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
            {
                Some(("deleted-separately", "it was deleted again after it had come back".into()))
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

    fn warn_of_kinds(&mut self, found: &Deletions<'_>) {
        for (key, it) in self.candidates.iter().filter(|(_, it)| it.left_out.is_none()) {
            if it.object.addresses().next().is_some() {
                let text = "the API server may need 3 minutes to reserve a Service's addresses and node ports again; until \
                            then a new Service could get the same";
                self.warnings.insert(text.into());
            }
            let bound = match it.object.spec.as_deref() {
                Some(Spec::Claim { volume }) => {
                    found.objects.get(&*format!("persistentvolumes/{volume}"))
                }
                _ => None,
            };
            let label = Path::of(key).label(&it.object);
            if bound.map_or(&it.object, |it| it).reclaimed_with().is_some() {
                self.warnings.insert(format!(
                    "the storage of {label} may be gone, because its reclaim policy is not Retain"
                ));
            } else if rules::needs_its_claim(key, &it.object) {
                self.warnings.insert(format!(
                    "{label} can't be read; unless its reclaim policy is Retain, Kubernetes deletes its storage if its claim is missing"
                ));
            }
        }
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

    /// Applies the rules again, because a download or the prompt may have taken long. Returns what they now leave out.
    async fn revise(
        &mut self,
        sources: &Sources<'_, '_>,
        storage: &Storage,
    ) -> Result<Vec<LeftOutDocument>, Problem> {
        self.basis.0 =
            Deletions::catch_up(sources, storage, std::mem::take(&mut self.basis)).await?;
        self.candidates.retain(|_, it| it.left_out.is_none());
        rules::leave_out(&mut self.candidates, &self.basis.0);
        self.check().map(|()| self.document(false).left_out)
    }

    /// Writes the objects. Returns what was done, and the failure if some could not be written.
    pub async fn execute(
        mut self,
        sources: &Sources<'_, '_>,
        storage: &Storage,
        by: String,
        because: &str,
    ) -> Result<(UndeleteDocument, Option<Problem>), Problem> {
        let (mut done, live) = (self.document(false), sources.live()?);
        done.left_out.extend(self.revise(sources, storage).await?);
        let text = format!("undeletes {}: {because}", self.named.join(", "));
        done.warnings.extend(record(sources, by, text).await.err());
        let mut writer = Writer::new(&*live);
        let mut unclaimed = BTreeSet::new();
        for mut group in rules::order(&self.candidates) {
            let object = |key: &str| &self.candidates[key].object;
            if group.iter().any(|key| rules::needs_its_claim(key, object(key))) {
                let planned = self.candidates.keys().map(|key| &self.places[key].stored.key);
                let claims =
                    Claims::read(sources, storage, &writer, planned, &BTreeMap::new()).await?;
                unclaimed.extend(group.extract_if(.., |key| !claims.keep(object(key))));
            }
            writer.write(group.into_iter().map(|key| self.read(key))).await?;
        }
        let mut failure = None;
        for (key, Place { stored, revision, .. }) in &self.places {
            let (reason, why) = if writer.changed.contains(&stored.key) {
                ("created-meanwhile", "an object with its name was created meanwhile")
            } else if writer.too_large.contains(&stored.key) {
                failure = writer.finish(*revision).err();
                ("too-large", "it is too large for a conditional write")
            } else if unclaimed.contains(&**key) {
                (
                    "needs-another",
                    "Kubernetes could delete its storage, because a claim did not come back",
                )
            } else {
                continue;
            };
            let it = &self.candidates[key];
            if it.is_named && !Path::of(key).is_container() {
                let text = format!("{} was not brought back", Path::of(key).label(&it.object));
                failure.get_or_insert_with(|| {
                    Problem::new(Code::PartlyWritten, text)
                        .because(why)
                        .next("run the command again")
                });
            }
            done.left_out.push(LeftOutDocument {
                object: document(key, &it.object),
                reason,
                why: why.into(),
            });
        }
        Ok((UndeleteDocument { written: writer.written, ..done }, failure))
    }

    async fn read(&self, key: &str) -> Result<KeyWrite, Problem> {
        let Place { source, revision, stored } = &self.places[key];
        let value =
            self.sources[*source].history.value(stored, *revision).await.map_err(problem)?;
        Ok(KeyWrite { key: stored.key.clone(), value, over: 0 })
    }
}

/// Exactly these keys below a prefix. A selection's argument is bytes, so it has their sorted digests.
fn selection<'a>(prefix: &str, keys: impl Iterator<Item = &'a str>) -> KeySelection {
    let digests =
        BTreeSet::from_iter(keys.map(|key| Digest::of([prefix, key].concat().as_bytes()).0));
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
