//! Deletes the snapshots that retention no longer needs (`protocol/src/backups/retention.rs`).
//!
//! It deletes manifests first, and then the data that no remaining manifest needs. So if it is killed, it
//! leaves unused data, but never a snapshot without its data. If anything can't be read, nothing more is
//! deleted. Objects that the store refuses to delete, for example because of a bucket policy, are reported and
//! kept with all that they need.

use super::{
    catalog::SnapshotCatalog,
    stores::{read_plan, read_votes, store_problem},
};
use crate::{
    driver::snapshot::catalogue::AT_ONCE,
    exit::{Code, Problem},
    report::snapshots::{PruneDocument, PrunedSnapshotDocument, RefusedDeletion},
};
use agent_ports::object_store::StoreError;
use futures_util::future::join_all;
use protocol::{
    manifest::Manifest,
    reason::{Reason, ReasonCode},
    retention::{
        DataObject, RetentionPolicy,
        pruning::{BucketListing, Pruning},
    },
    wire::Keys,
};
use std::collections::BTreeSet;

/// What a run of pruning would delete.
pub struct PrunePlan {
    catalog: SnapshotCatalog,
    pruning: Pruning,
    /// Seconds since 1970.
    made: u64,
}

impl PrunePlan {
    /// Lists the bucket and decides. Fails if anything that may refer to a snapshot can't be read.
    pub async fn new(
        mut catalog: SnapshotCatalog,
        policy: &RetentionPolicy,
    ) -> Result<Self, Problem> {
        let listing = list_bucket(&catalog).await?;
        catalog.reload().await?;
        let SnapshotCatalog { executor, uid, records, .. } = &catalog;
        let plan = match Pruning::check(records).map_err(refused)?.plan.clone() {
            Some(pin) => Some(read_plan(executor, uid, pin).await?),
            None => None,
        };
        let votes = read_votes(executor, uid).await?;
        let made = executor.ports.clock.unix();
        let pruning = Pruning::decide(listing, records, plan.as_deref(), &votes, made, policy);
        Ok(Self { pruning: pruning.map_err(refused)?, catalog, made })
    }

    /// The result if the store allows every deletion.
    pub fn dry_run(&self) -> PruneDocument {
        let garbage = self.pruning.garbage(&BTreeSet::from_iter(self.pruning.obsolete()));
        PruneDocument::new(true, self.verdicts(&[]), garbage, Vec::new())
    }

    /// Deletes the objects, and records a complete run in the history.
    pub async fn execute(self) -> Result<PruneDocument, Problem> {
        let catalog = &self.catalog;
        let mut deletion = Deletion { catalog, gone: BTreeSet::new(), refused: Vec::new() };
        deletion.take(&self.pruning.obsolete()).await?;
        let mut garbage = self.pruning.garbage(&deletion.gone);
        deletion.take(&garbage).await?;
        let Deletion { gone, refused, .. } = deletion;
        garbage.retain(|key| gone.contains(key));
        let noted = catalog.executor.change_history(&catalog.uid, |it| it.pruned = Some(self.made));
        if refused.is_empty()
            && let Err(error) = noted.await
        {
            catalog.notice(&format!(
                "this run was not recorded, so an alert may keep firing: {error}"
            ));
        }
        Ok(PruneDocument::new(false, self.verdicts(&refused), garbage, refused))
    }

    fn verdicts(&self, refused: &[RefusedDeletion]) -> Vec<PrunedSnapshotDocument> {
        let decisions = self.pruning.decisions().iter();
        decisions.map(|it| PrunedSnapshotDocument::new(&it.key, it.verdict, refused)).collect()
    }
}

fn refused(why: Reason) -> Problem {
    let is_outdated = why.code == ReasonCode::RegistryOutdated;
    let next = if is_outdated { "requorum repair-table" } else { "requorum status" };
    Problem::new(Code::Refused, why.text).next(next)
}

async fn list_bucket(catalog: &SnapshotCatalog) -> Result<BucketListing, Problem> {
    let mut listing = BucketListing::default();
    let data = listed(catalog, Keys::data_folder).await?;
    listing.data.extend(data.into_iter().map(|(key, age)| DataObject { key, age }));
    for inc in 0..=catalog.ctrl.inc {
        let (read, unreadable) = catalog.manifests(inc, usize::MAX).await?;
        listing.manifests.extend(read);
        for key in &unreadable {
            catalog.notice(&format!(
                "the manifest {key} can't be read, so no data of incarnation {inc} is deleted: repair or delete that object"
            ));
        }
        listing.unreadable.extend(unreadable);
    }
    let ages = listed(catalog, Manifest::folder).await?;
    listing.ages.extend(ages.into_iter().filter_map(|(key, age)| Some((key, age?))));
    Ok(listing)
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
        for stored in stored.map_err(|error| store_problem("the bucket", &error))? {
            listed.extend(keys.strip(&stored.key).map(|key| (key.to_owned(), stored.age)));
        }
    }
    Ok(listed)
}

/// The deletions of this run.
struct Deletion<'a> {
    catalog: &'a SnapshotCatalog,
    gone: BTreeSet<String>,
    refused: Vec<RefusedDeletion>,
}

impl Deletion<'_> {
    /// Deletes objects, and records those that the store refused to delete.
    async fn take(&mut self, keys: &[String]) -> Result<(), Problem> {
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
        Err(error) => refusal(error).map(Some).map_err(|error| store_problem("the bucket", &error)),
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
