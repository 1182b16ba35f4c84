//! Reads the newest snapshot from the bucket for `status`. The votes lack it after a restart of the agents, and at the slow
//! pace they are minutes old.

use super::documents::StatusDocument;
use agent_runtime::{driver::Executor, report::node::SnapshotDocument};
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::Mutex,
    time::{Instant, timeout},
};

/// `status` must answer during an outage of the bucket too.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Listings cost money, and `status -w` asks every few seconds.
const KEPT_FOR: Duration = Duration::from_secs(30);

struct Listing {
    at: Instant,
    inc: u64,
    newest: Option<SnapshotDocument>,
}

/// The last listing.
#[derive(Clone, Default)]
pub(super) struct NewestSnapshot(Arc<Mutex<Option<Listing>>>);

impl NewestSnapshot {
    /// Leaves the status as it is if the bucket can't be read.
    pub(super) async fn add_to(&self, status: &mut StatusDocument, executor: &Executor) {
        let (Some(uid), overview) = (&status.uid, &mut status.overview) else { return };
        let Ok(Some(listed)) = timeout(TIMEOUT, self.read(executor, uid, status.inc)).await else {
            return;
        };
        let both = overview.snapshot.take().into_iter().chain(listed);
        overview.snapshot = both.max_by_key(|it| (it.revision, it.taken));
        status.is_bucket_read = true;
    }

    async fn read(
        &self,
        executor: &Executor,
        uid: &str,
        inc: u64,
    ) -> Option<Option<SnapshotDocument>> {
        let mut last = self.0.lock().await;
        if last.as_ref().is_none_or(|it| it.inc != inc || it.at.elapsed() >= KEPT_FOR) {
            let (manifests, unreadable) =
                executor.snapshots.listed_manifests(uid, inc, 1).await.ok()?;
            unreadable.is_empty().then_some(())?;
            *last = Some(Listing {
                at: Instant::now(),
                inc,
                newest: manifests.first().map(Into::into),
            });
        }
        last.as_ref().map(|it| it.newest.clone())
    }
}
