//! `snapshot prune`: deletes the snapshots that retention no longer needs (`protocol/src/retention.rs`).
//!
//! It deletes manifests first, and then the data that no remaining manifest needs. So if it is killed, it
//! leaves unused data, but never a snapshot without its data. If anything can't be read, nothing more is
//! deleted. Objects that the store refuses to delete, for example because of a bucket policy, are reported and
//! kept with all that they need.

use crate::{
    cli::{
        Context,
        snapshot::{PruneOptions, SnapshotCatalog},
        without_agent::{read_votes, unless_failed},
    },
    driver::{perform, snapshot::catalogue::AT_ONCE},
    exit::{Code, Problem},
    local::snapshots::{PruneDocument, PrunedSnapshotDocument, RefusedDeletion},
    ports::object_store::StoreError,
    render,
};
use futures_util::future::join_all;
use protocol::{
    effect::{DataEffect, Effect},
    event::Outcome,
    manifest::{Manifest, SnapshotTrigger},
    registry::adoption,
    retention::{self, DataObject, ManifestDecision, ManifestEntry, Protected, RetentionPolicy},
    snapshot_checks,
    wire::Keys,
};
use std::collections::{BTreeMap, BTreeSet};

pub(crate) async fn prune(context: &Context<'_>, what: &PruneOptions) -> Result<(), Problem> {
    let dry_run = what.dry_run;
    let policy = RetentionPolicy {
        all: what.all_for,
        hourly_for: what.hourly_for,
        daily_for: what.daily_for,
        least: what.least,
        most: what.most,
    };
    if !policy.is_consistent() {
        let text = "--least must be at least 1, --most not less than --least, and --all-for, --hourly-for, --daily-for must not decrease";
        return Err(Problem::new(Code::Usage, text).next("requorum snapshot prune --help"));
    }
    let mut catalog = SnapshotCatalog::open(context).await?;
    // the data is listed first, so that data of a snapshot that is being saved does not look unused
    let data = listed(&catalog, Keys::data_folder).await?;
    let data: Vec<DataObject> =
        data.into_iter().map(|(key, age)| DataObject { key, age }).collect();
    let (manifests, unreadable) = all_manifests(&catalog).await?;
    // the records are read last, so that they refer to all that is needed of what was listed
    catalog.reload().await?;
    if !retention::may_begin(&catalog.ctrl) {
        let text = "nothing is deleted while a restore is in progress or requested";
        return Err(Problem::new(Code::Refused, text).next("requorum status"));
    }
    if catalog.ctrl.reached().is_behind(catalog.records.reached()) {
        let text = "nothing is deleted, because the lock table was restored from an older copy";
        return Err(Problem::new(Code::Refused, text).next("requorum repair-table"));
    }
    let protected = protected(&catalog, &manifests).await?;
    let ages: BTreeMap<_, _> = listed(&catalog, Manifest::folder).await?.into_iter().collect();
    let now = catalog.executor.ports.clock.unix();
    let entry = |manifest: &Manifest| {
        let age = ages.get(&manifest.key()).copied().flatten();
        entry(&catalog, manifest, age.map(|age| now.saturating_sub(age)))
    };
    let entries: Vec<ManifestEntry> = manifests.iter().map(entry).collect();
    let stated = manifests.iter().filter_map(|it| Some((it.key(), it.taken?))).collect();
    let decided = retention::judge_by_both_times(&entries, &stated, now, &policy, &protected);
    let mut deletion =
        Deletion { catalog: &catalog, dry_run, gone: BTreeSet::new(), refused: Vec::new() };
    let dropped = decided.iter().filter(|decided| is_dropped(decided));
    deletion.take(&dropped.map(|dropped| dropped.key.clone()).collect::<Vec<_>>()).await?;
    // computed and not listed again, because a listing may be out of date
    let stays = |entry: &&ManifestEntry| !deletion.gone.contains(&entry.key);
    let left: Vec<ManifestEntry> = entries.iter().filter(stays).cloned().collect();
    let mut garbage = retention::garbage(&data, &left, &unreadable, &decided, &protected);
    deletion.take(&garbage).await?;
    let Deletion { gone, refused, .. } = deletion;
    garbage.retain(|key| gone.contains(key));
    let verdict = |decided: &ManifestDecision| {
        PrunedSnapshotDocument::new(&decided.key, decided.verdict, &refused)
    };
    let verdicts = decided.iter().map(verdict).collect();
    let problem = undeleted(&refused);
    if !dry_run && problem.is_none() {
        let noted =
            catalog.executor.change_history(&catalog.uid, |history| history.pruned = Some(now));
        if let Err(error) = noted.await {
            render::notice(
                &format!("this run was not recorded, so an alert may keep firing: {error}"),
                context.output,
            );
        }
    }
    render::pruned(&PruneDocument::new(dry_run, verdicts, garbage, refused), context.output);
    problem.map_or(Ok(()), Err)
}

const fn is_dropped(decided: &ManifestDecision) -> bool {
    matches!(decided.verdict, retention::RetentionDecision::Drop)
}

/// The deletions of this run.
struct Deletion<'a> {
    catalog: &'a SnapshotCatalog,
    dry_run: bool,
    /// Keys that were deleted, or would be in a dry run.
    gone: BTreeSet<String>,
    refused: Vec<RefusedDeletion>,
}

impl Deletion<'_> {
    /// Deletes objects, and records those that the store refused to delete.
    async fn take(&mut self, keys: &[String]) -> Result<(), Problem> {
        if self.dry_run {
            self.gone.extend(keys.iter().cloned());
            return Ok(());
        }
        for batch in keys.chunks(AT_ONCE) {
            let taken = self.take_at_once(batch).await;
            taken.map_err(|problem| with_progress(problem, self.gone.len()))?;
        }
        Ok(())
    }

    /// Deletes objects at the same time, unless the cluster record has changed: a restore that began
    /// meanwhile may need them. It waits for all answers, so that a failure reports all that was deleted.
    async fn take_at_once(&mut self, keys: &[String]) -> Result<(), Problem> {
        if self.catalog.has_changed().await? {
            let text = "the cluster's record changed while snapshots were being deleted, so the remaining snapshots were kept";
            return Err(Problem::new(Code::Refused, text).next("requorum status, then prune again"));
        }
        let answers = join_all(keys.iter().map(|key| delete(self.catalog, key))).await;
        let mut result = Ok(());
        for (key, answer) in keys.iter().cloned().zip(answers) {
            match answer {
                Ok(None) => drop(self.gone.insert(key)),
                Ok(Some(because)) => self.refused.push(RefusedDeletion { key, because }),
                Err(problem) => result = result.and(Err(problem)),
            }
        }
        result
    }
}

/// Adds to a failure how many objects were deleted before it.
fn with_progress(problem: Problem, gone: usize) -> Problem {
    if gone == 0 {
        return problem;
    }
    let sentence = format!("{}; {gone} objects were deleted before that", problem.sentence);
    Problem { sentence, ..problem }.next("requorum snapshot ls, then prune again")
}

/// Deletes one object. Returns the store's reason if it refused.
async fn delete(catalog: &SnapshotCatalog, key: &str) -> Result<Option<String>, Problem> {
    let full = catalog.executor.keys(&catalog.uid).under(key);
    match catalog.executor.ports.store.delete(&full).await {
        Ok(()) => Ok(None),
        Err(error) => refusal(error).map(Some).map_err(|error| bucket_problem(&error)),
    }
}

/// The store's reason if it refused to delete this one object. Then others can still be deleted. Any other
/// error ends the pruning.
fn refusal(error: StoreError) -> Result<String, StoreError> {
    match error {
        StoreError::Forbidden(why) | StoreError::Unsupported(why) | StoreError::Bad(why) => Ok(why),
        StoreError::Unavailable(_)
        | StoreError::Missing(_)
        | StoreError::Source(_)
        | StoreError::Local(_)
        | StoreError::NoSpace(_) => Err(error),
    }
}

/// The verb's failure if the store refused to delete anything.
fn undeleted(refused: &[RefusedDeletion]) -> Option<Problem> {
    let first = refused.first()?;
    let number = refused.len();
    let text = format!("{number} of the obsolete objects could not be deleted");
    let next = "allow this role s3:DeleteObject below the prefix, or remove the policy that denies it; \
                then run requorum snapshot prune again";
    Some(Problem::new(Code::Undeleted, text).because(&first.because).next(next))
}

fn bucket_problem(error: &StoreError) -> Problem {
    crate::cli::agent::store_problem("the bucket", error)
}

/// What retention needs to know about a manifest. `written` is the store's time. An adopted file does
/// not count as a snapshot of this cluster. It is kept as long as its adoption is on record.
fn entry(catalog: &SnapshotCatalog, manifest: &Manifest, written: Option<u64>) -> ManifestEntry {
    let own = manifest.reason != SnapshotTrigger::Adopted;
    ManifestEntry {
        key: manifest.key(),
        inc: manifest.inc,
        revision: manifest.revision,
        taken: written,
        suspect: !own || !snapshot_checks::is_trusted(manifest, &catalog.ctrl.adopted),
        needs: manifest.needs.iter().chain([&manifest.data]).cloned().collect(),
    }
}

/// The manifests of all incarnations, and the keys of those that can't be read.
async fn all_manifests(catalog: &SnapshotCatalog) -> Result<(Vec<Manifest>, Vec<String>), Problem> {
    let (mut manifests, mut unreadable) = (Vec::new(), Vec::new());
    for inc in 0..=catalog.ctrl.inc {
        let (read, refused) = catalog.manifests(inc, usize::MAX).await?;
        manifests.extend(read);
        unreadable.extend(refused);
    }
    Ok((manifests, unreadable))
}

/// The objects in one folder of each incarnation: their keys, relative to the cluster's prefix, and their age
/// in seconds by the store's clock.
async fn listed(
    catalog: &SnapshotCatalog,
    folder: fn(u64) -> String,
) -> Result<Vec<(String, Option<u64>)>, Problem> {
    let keys = catalog.executor.keys(&catalog.uid);
    let mut listed = Vec::new();
    for inc in 0..=catalog.ctrl.inc {
        let stored = catalog.executor.ports.store.list_stored(&keys.under(&folder(inc))).await;
        for stored in stored.map_err(|error| bucket_problem(&error))? {
            listed.extend(keys.strip(&stored.key).map(|key| (key.to_owned(), stored.age)));
        }
    }
    Ok(listed)
}

/// What must be kept, because the records, the plan, the votes or an adoption refer to it.
///
/// # Errors
/// One of them can't be read. Then nothing may be deleted.
async fn protected(
    catalog: &SnapshotCatalog,
    manifests: &[Manifest],
) -> Result<Protected, Problem> {
    let ctrl = &catalog.ctrl;
    let effect_context = perform::EffectContext { uid: Some(catalog.uid.clone()), seat_id: None };
    let mut keys = BTreeSet::new();
    let source = ctrl.source.as_ref().and_then(|source| source.object.as_ref());
    keys.extend(source.map(|pin| pin.key.clone()));
    if let Some(pin) = &ctrl.plan {
        let fetched = perform::perform(
            &catalog.executor,
            &effect_context,
            &Effect::Data(DataEffect::FetchPlan(pin.clone())),
        )
        .await;
        if let Outcome::Plan(plan) = unless_failed(fetched, "reading the plan")? {
            keys.extend(plan.fallbacks.iter().cloned());
            keys.extend(plan.source.object.map(|pin| pin.key));
        }
    }
    let adopted = manifests
        .iter()
        .filter(|manifest| adoption::find(&ctrl.adopted, &manifest.sha256).is_some());
    keys.extend(adopted.map(Manifest::key));
    let named = catalog.records.salvages().filter_map(|(_, salvage)| salvage.manifest.clone());
    keys.extend(named);
    let votes = read_votes(&catalog.executor, &catalog.uid).await?;
    keys.extend(votes.iter().filter_map(|vote| vote.manifest.clone()));
    // votes and plans may be old and name snapshots that were deleted since
    let there = |key: &String| {
        manifests.iter().any(|m| m.key() == *key || m.data == *key || m.needs.contains(key))
    };
    keys.retain(|key| there(key) || Some(key) == source.map(|pin| &pin.key));
    let own = |manifest: &&Manifest| {
        manifest.inc == ctrl.inc && manifest.reason != SnapshotTrigger::Adopted
    };
    let newest = manifests.iter().filter(own);
    let newest = newest.max_by_key(|manifest| manifest.revision);
    let chain = newest.map(|newest| newest.needs.first().unwrap_or(&newest.data).clone());
    Ok(Protected { inc: ctrl.inc, keys, chain })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pruning_continues_after_a_refusal_only() {
        let text = String::from("no");
        assert_eq!(refusal(StoreError::Forbidden(text.clone())), Ok(text.clone()));
        assert_eq!(refusal(StoreError::Bad(text.clone())), Ok(text.clone()));
        let unknown = StoreError::Unavailable(text);
        assert_eq!(refusal(unknown.clone()), Err(unknown));
        assert_eq!(undeleted(&[]), None);
    }

    #[test]
    fn a_failure_reports_how_many_objects_were_deleted() {
        let problem = Problem::new(Code::StoreUnreachable, "the bucket does not answer");
        assert_eq!(with_progress(problem.clone(), 0), problem);
        let failure = with_progress(problem, 3);
        assert_eq!(
            failure.sentence,
            "the bucket does not answer; 3 objects were deleted before that"
        );
        assert_eq!(failure.code, Code::StoreUnreachable);
    }
}
