//! Verifies snapshots, and restores them beside the member.
//!
//! A draft is restored before its plan is committed (docs/protocol/restoring.md#preparing-a-restore). That may turn out
//! to be unnecessary, so it never uses the last tenth of the volume.

use crate::driver::{
    failures::bad,
    snapshot::{SnapshotStore, failure::DataResult, space},
};
use protocol::{
    cluster::Digest,
    plan::Plan,
    registry::{ObjectRef, RestoreSource},
    turn::{Failure, Outcome},
};
use std::path::Path;

impl SnapshotStore {
    /// Frees disk space. A failure is only logged, because there may be enough space anyway.
    async fn delete_abandoned(&self, plan: Option<Digest>) {
        self.cancel_exports().await;
        if let Err(why) = self.ports.machine.delete_abandoned(plan).await {
            tracing::warn!("can't delete the files of earlier restores: {why}");
        }
    }

    /// Downloads and checks a snapshot, and keeps its file for the restore.
    pub(crate) async fn verify(&self, uid: &str, source: &RestoreSource) -> DataResult {
        let Some(object_ref) = &source.object else {
            return Err(bad("there is no snapshot to verify").into());
        };
        self.remove_cached_file().await; // the disk may be too small for two snapshots
        if self.has_space(space::needed(source.size), "to download a snapshot").is_err() {
            let _alone = self.state.restoring.lock().await;
            self.delete_abandoned(None).await; // what the present plan needs is restored again
        }
        let file = self.fetch(uid, object_ref, source.size).await?;
        let _work = self.begin_work("checks the snapshot", 0);
        let inspected = self.ports.snapshots.inspect(file.verified.path()).await?;
        if !inspected.trailer_matches || inspected.revision != source.revision {
            return Err(bad(format!(
                "the snapshot {} is at revision {}, but its manifest says {}",
                object_ref.key, inspected.revision, source.revision
            ))
            .into());
        }
        let (refusal, min_etcd) =
            (self.login_refusal(file.verified.path()).await, inspected.min_etcd);
        self.state.cache.keep(object_ref, file).await;
        Ok(match refusal {
            Some(why) => Outcome::LoginRefused { why, min_etcd },
            None => min_etcd.map_or(Outcome::Ok, Outcome::NeedsEtcd),
        })
    }

    /// Why etcd would refuse the agent after a restore of this file. A failed check does not block a restore.
    pub(crate) async fn login_refusal(&self, file: &Path) -> Option<String> {
        let read = self.ports.etcd.refusal_after_restore(file).await;
        read.inspect_err(|why| {
            tracing::warn!("the agent's login can't be checked against the snapshot: {why}")
        })
        .ok()?
    }

    /// The bytes that must be free to restore a snapshot. Its verified file may be on the disk already.
    async fn space_to_restore(&self, object_ref: &ObjectRef, size: u64) -> u64 {
        let is_here =
            self.state.cache.is_of(object_ref).await || self.local_path(&object_ref.key).exists();
        let written_before = if is_here { size } else { 0 };
        space::needed_to_restore(size).saturating_sub(written_before)
    }

    /// Restores the snapshot of a committed plan beside the member.
    pub(crate) async fn restore(&self, uid: &str, plan: &Plan, digest: Digest) -> DataResult {
        let Some(object_ref) = &plan.source.object else {
            return Err(bad("the plan has no snapshot to restore").into());
        };
        let _alone = self.state.restoring.lock().await;
        self.delete_abandoned(Some(digest)).await;
        let size = plan.source.size;
        self.has_space(self.space_to_restore(object_ref, size).await, "to restore a snapshot")?;
        let file = self.cached_or_fetched(uid, object_ref, size).await?;
        let _work = self.begin_work("restores the snapshot", 0);
        self.ports.snapshots.restore(&file.verified, &self.config.name, plan, digest).await?;
        // The digest is needed only if etcd will refuse the agents. Otherwise they compare the running members.
        Ok(match self.ports.snapshots.compare_restored(&file.verified, plan, digest).await {
            Ok(it) => Outcome::Prepared { content: it.content, min_etcd: it.min_etcd },
            Err(why) => {
                tracing::warn!("the restored member can't be compared offline: {why}");
                Outcome::Ok
            }
        })
    }

    /// Restores a draft beside the member, and compares the result with the snapshot.
    pub(crate) async fn prepare(&self, uid: &str, draft: &Plan) -> DataResult {
        let Some(object_ref) = &draft.source.object else {
            return Err(bad("the draft has no snapshot to restore").into());
        };
        let _alone = self.state.restoring.lock().await;
        self.cancel_exports().await;
        self.ports.machine.delete_abandoned(None).await.map_err(Failure::from)?;
        let size = draft.source.size;
        let needed = self.space_to_restore(object_ref, size).await;
        self.has_spare_space(needed, "to prepare a restore")?;
        let file = self.cached_or_fetched(uid, object_ref, size).await?;
        let _work = self.begin_work("restores the snapshot", 0);
        let (snapshots, digest) = (&self.ports.snapshots, draft.draft_digest());
        snapshots.restore(&file.verified, &self.config.name, draft, digest).await?;
        let restored = snapshots.compare_restored(&file.verified, draft, digest).await?;
        tokio::task::spawn_blocking(move || drop(file)); // deleting gigabytes takes time, and a commit may be waiting
        Ok(Outcome::Prepared { content: restored.content, min_etcd: restored.min_etcd })
    }

    pub(crate) async fn discard(&self, keep: Option<Digest>) -> DataResult {
        let _alone = self.state.restoring.lock().await;
        self.state.cache.forget_salvage().await;
        self.ports.machine.delete_abandoned(keep).await.map_err(Failure::from)?;
        Ok(Outcome::Ok)
    }
}
