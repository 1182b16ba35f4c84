//! Performs the effects of a restore that is not committed (docs/protocol.md#preparing-a-restore). They may turn out
//! to be needless, so they never take the last tenth of the volume.

use super::space;
use crate::driver::{
    executor::Executor,
    failures::{EffectResult, bad},
};
use protocol::{
    cluster::{ClusterId, Digest, SeatId},
    event::Outcome,
    plan::Plan,
};

impl Executor {
    /// Restores a draft beside the member, and compares the result with the snapshot.
    pub(crate) async fn prepare(&self, uid: &str, draft: &Plan) -> EffectResult {
        let Some(object_ref) = &draft.source.object else {
            return Err(bad("the draft has no snapshot to restore"));
        };
        let _alone = self.restoring.lock().await;
        self.ports.machine.delete_abandoned(None).await?;
        let size = draft.source.size;
        self.has_spare_space(
            self.space_to_restore(object_ref, size).await,
            "to prepare a restore",
        )?;
        let file = self.cached_or_fetched(uid, object_ref, size).await?;
        let _work = self.begin_work("restores the snapshot", 0);
        let (snapshots, digest) = (&self.ports.snapshots, draft.draft_digest());
        snapshots.restore(&file.verified, &self.config.name, draft, digest).await?;
        let restored = snapshots.compare_restored(&file.verified, draft, digest).await?;
        tokio::task::spawn_blocking(move || drop(file)); // deleting gigabytes takes time, and a commit may be waiting
        Ok(Outcome::Prepared { content: restored.content, min_etcd: restored.min_etcd })
    }

    pub(crate) async fn discard(&self, keep: Option<Digest>) -> EffectResult {
        let _alone = self.restoring.lock().await;
        self.ports.machine.delete_abandoned(keep).await?;
        Ok(Outcome::Ok)
    }

    /// Salvages a member that runs without a quorum. It hardly writes then, and a copy fails if it does.
    pub(crate) async fn salvage_running(
        &self,
        uid: &str,
        seat_id: SeatId,
        inc: u64,
        cluster_id: ClusterId,
    ) -> EffectResult {
        let _alone = self.restoring.lock().await; // or both could count on the same free space
        let size = self.ports.machine.data().await.size;
        self.has_spare_space(space::needed_to_restore(size), "to copy the member")?;
        self.salvage(uid, seat_id, inc, cluster_id).await
    }
}
