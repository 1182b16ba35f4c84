//! Writes keys of a past state into the running cluster.
//!
//! Each write is conditional on the state that was shown, and keys that are as they were are not written. So the command
//! can be repeated after an interruption.

use super::{
    compare::{Difference, differences},
    kubernetes::{self, Object},
    past::{Past, PastPoint, Sources, problem},
};
use crate::{
    commands::adoption::check_trusted,
    exit::{Code, Problem},
    report::keys::{KeyDocument, RestoredKeysDocument, escaped},
};
use agent_ports::keys::{KeySelection, KeyWrite, KeysError, LiveKeys, StoredKey, WRITES_MAX};
use futures_util::{StreamExt as _, stream};
use protocol::past_keys::why_skipped;
use std::collections::{BTreeMap, BTreeSet};

/// The most bytes in one transaction. etcd accepts 1.5 MiB by default.
const BYTES_MAX: usize = 1 << 20;
/// How many values are read at the same time.
const READS_AT_ONCE: usize = 16;

/// A key to write, and the revision of its present value; 0 if it is missing.
type Planned = (StoredKey, u64);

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
        check_permission(&*live, &writes).await?;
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
        if let Err(warning) = record(sources, &document, by, because).await {
            document.warnings.push(warning);
        }
        let mut writer = Writer { live: &*sources.live()?, written: 0, too_large: Vec::new() };
        writer.write(&past, &writes).await.map_err(|problem| {
            let next = "some keys may be written: fix the cause, and run the same command again";
            Problem { code: Code::PartlyWritten, ..problem }.next(next)
        })?;
        document.written = writer.written;
        writer.too_large.iter().for_each(|_| document.skip("too-large"));
        (writer.written + writer.too_large.len()..writes.len())
            .for_each(|_| document.skip("changed-meanwhile"));
        Ok((document, writer.finish(past.revision).err()))
    }
}

async fn check_permission(live: &dyn LiveKeys, writes: &[Planned]) -> Result<(), Problem> {
    let mut open = Vec::from_iter(writes.chunks(WRITES_MAX));
    while let Some(part) = open.pop() {
        let keys = Vec::from_iter(part.iter().map(|(it, _)| it.key.as_slice()));
        let refusal = match live.write_refusal(&keys).await {
            Err(KeysError::TooLarge(_)) => {
                // A single key that is too large is reported when it is written.
                open.extend(part.chunks(part.len().div_ceil(2)).filter(|_| part.len() > 1));
                continue;
            }
            answer => answer.map_err(problem)?,
        };
        if let Some(why) = refusal {
            let text = "nothing was written: this etcd user may not write all of these keys";
            return Err(Problem::new(Code::Failed, text)
                .because(why)
                .next("set ETCDCTL_USER to a user who may"));
        }
    }
    Ok(())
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
            let addresses = Object::parse(&service.key, &present.value(&service).await?).addresses;
            in_use.push((service.key, addresses));
        }
    }
    for (stored, over) in plan {
        let object = match kubernetes::is_object(&stored.key) {
            true => Object::parse(&stored.key, &past.value(&stored).await?),
            false => Object::default(),
        };
        let namespace = kubernetes::namespace(&stored.key);
        let is_namespace = namespace.is_some_and(|it| kubernetes::namespace_key(it) == stored.key);
        namespaces.extend(namespace.map(String::from));
        let mut others = in_use.iter().filter(|(key, _)| *key != stored.key);
        let taken =
            others.find_map(|(key, it)| Some((key, it.intersection(&object.addresses).next()?)));
        if let Some((other, address)) = taken {
            let [key, other] = [&stored.key, other].map(|key| escaped(key));
            document
                .warnings
                .push(format!("{key} is not written, because {other} has {address} now"));
            document.skip("address-in-use");
        } else if object.is_derived {
            document.skip("made-by-controller");
        } else if object.is_being_deleted {
            document.skip("being-deleted");
        } else {
            encryption.extend(object.encryption);
            ranked.push(((!is_namespace, object.has_owner), (stored, over)));
        }
    }
    ranked.sort_by_key(|(rank, _)| *rank);
    let plan = Vec::from_iter(ranked.into_iter().map(|(_, planned)| planned));
    let missing =
        BTreeSet::from_iter(plan.iter().filter(|(_, over)| *over == 0).map(|(it, _)| &it.key));
    namespaces.retain(|name| !missing.contains(&kubernetes::namespace_key(name)));
    check_namespaces(&namespaces, past, present).await?;
    document.warnings.extend(encryption.iter().map(|key| {
        let key = escaped(key.as_bytes());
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
                found.insert(
                    name,
                    Object::parse(&it.key, &state.value(&it).await?).is_being_deleted,
                );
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
            (Some(true), _) => ("is being deleted", "wait until it is gone"),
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

/// Adds the command to the history, before its first write. It goes on if the stores are down.
async fn record(
    sources: &Sources<'_, '_>,
    document: &RestoredKeysDocument,
    by: String,
    because: &str,
) -> Result<(), String> {
    let unrecorded = |why: String| format!("the command was not recorded in the history: {why}");
    let catalog = sources.catalog().await.map_err(|why| unrecorded(why.clause()))?;
    let which = match &sources.keys.argument[..] {
        [] => format!("under \"{}\"", escaped(&sources.keys.prefix)),
        name => format!("of namespace {}", escaped(name)),
    };
    let (count, revision) = (document.keys.len(), document.revision);
    let text = format!("restores {count} keys {which} from revision {revision}: {because}");
    let recorded = catalog.executor.record_command(&catalog.ctrl, "keys", by, text);
    recorded.await.map_err(|why| unrecorded(why.to_string()))
}

struct Writer<'a> {
    live: &'a dyn LiveKeys,
    written: usize,
    /// The keys whose conditional write etcd has refused as too large.
    too_large: Vec<String>,
}

impl Writer<'_> {
    async fn write(&mut self, past: &Past, plan: &[Planned]) -> Result<(), Problem> {
        let read = async |(stored, over): &Planned| {
            let value = past.value(stored).await?;
            Ok::<_, Problem>(KeyWrite { key: stored.key.clone(), value, over: *over })
        };
        let mut writes = stream::iter(plan).map(read).buffered(READS_AT_ONCE);
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while let Some(next) = writes.next().await.transpose()? {
            let size = 2 * next.key.len() + next.value.len();
            if batch.len() == WRITES_MAX || bytes + size > BYTES_MAX {
                self.write_batch(&std::mem::take(&mut batch)).await?;
                bytes = 0;
            }
            bytes += size;
            batch.push(next);
        }
        self.write_batch(&batch).await
    }

    /// Halves a transaction if one of its keys has changed, or if this etcd has lower limits.
    async fn write_batch(&mut self, batch: &[KeyWrite]) -> Result<(), Problem> {
        let mut open = vec![batch];
        while let Some(part) = open.pop().filter(|part| !part.is_empty()) {
            match self.live.write(part).await {
                Ok(true) => self.written += part.len(),
                Ok(false) | Err(KeysError::TooLarge(_)) if part.len() > 1 => {
                    let (first, second) = part.split_at(part.len() / 2);
                    open.extend([second, first]);
                }
                Ok(false) => {}
                Err(KeysError::TooLarge(_)) => self.too_large.push(escaped(&part[0].key)),
                Err(error) => {
                    let sentence = format!("writing stopped at {}", escaped(&part[0].key));
                    return Err(Problem { sentence, ..problem(error) });
                }
            }
        }
        Ok(())
    }

    fn finish(self, revision: u64) -> Result<(), Problem> {
        if self.too_large.is_empty() {
            return Ok(());
        }
        Err(Problem::new(Code::PartlyWritten, "some values were too large to write")
            .because(format!("etcd's --max-request-bytes does not allow a conditional write of {}", self.too_large.join(", ")))
            .next(format!("raise that limit, or pipe `requorum keys get KEY --revision {revision}` into `etcdctl put KEY`, which has no condition")))
    }
}
