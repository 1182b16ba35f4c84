//! Lists changes by revision. It goes back from source to source, each as far as its last compaction.

use super::past::{PastPoint, Sources, problem};
use crate::{
    exit::Problem,
    report::keys::{KeyLogDocument, RevisionDocument},
};

/// How many seconds the log covers by default.
const SPAN: u64 = 15 * 60;

impl Sources<'_, '_> {
    /// The changes of the selected keys up to `point`. `since`: seconds since 1970.
    pub async fn log(
        &self,
        point: &PastPoint,
        since: Option<u64>,
    ) -> Result<KeyLogDocument, Problem> {
        let mut named = match point.from {
            Some(_) => Some(self.find(point).await?),
            None => None,
        };
        let mut last = match &named {
            Some(past) => past.revision,
            None => self.revision(point).await?,
        };
        let known = match (since, &named) {
            (None, Some(past)) => *past.revisions.start(),
            (since, _) => {
                let [_, end] = self.around(last).await?;
                let is_now = point.revision.is_none() && point.at.is_none();
                let end = end.filter(|_| !is_now).map_or(self.now().await?, |(_, time)| time);
                let since = since.unwrap_or_else(|| end.saturating_sub(SPAN));
                self.revision_at(since).await?.map_or(1, |(revision, _)| revision)
            }
        };
        let mut log = KeyLogDocument::new(known + 1, last);
        while last > known {
            let past = match named.take() {
                Some(past) => Ok(past),
                None => self.holding(last - 1..=last).await?,
            };
            let next = match past {
                Ok(past) => {
                    let next = known.max(*past.revisions.start());
                    let changes = past.history.changes(&self.keys, next + 1..=last).await;
                    let changes = changes.map_err(problem)?;
                    let revisions = changes.chunk_by(|one, other| one.revision == other.revision);
                    log.revisions.extend(revisions.rev().map(RevisionDocument::new));
                    next
                }
                Err(nearest) => {
                    let next = nearest.below.unwrap_or(0).max(known);
                    log.missing.insert(0, [next + 1, last]);
                    next
                }
            };
            last = next;
        }
        log.revisions.reverse();
        date(self, &mut log.revisions).await?;
        Ok(log)
    }
}

/// etcd records no times, so a change is dated by the snapshots before and after it.
async fn date(
    sources: &Sources<'_, '_>,
    revisions: &mut [RevisionDocument],
) -> Result<(), Problem> {
    let (mut times, mut valid_to) = ([None; 2], 0);
    for it in revisions {
        if it.revision > valid_to {
            let around = sources.around(it.revision).await?;
            valid_to = around[1].map_or(u64::MAX, |(revision, _)| revision);
            times = around.map(|saved| saved.map(|(_, time)| time));
        }
        [it.after, it.before] = times;
    }
    Ok(())
}
