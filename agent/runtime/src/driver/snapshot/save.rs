//! Saves a snapshot of the running member.
//!
//! A save reads etcd's stream once: it is hashed, inspected and uploaded under a fresh key at the same time.
//! The object is used only if etcd's own digest matches.

use super::{
    SnapshotStore,
    chain::is_pack,
    counted::CountedChunks,
    failure::DataFailure,
    publish::{ComparedWith, SnapshotOrigin},
};
use crate::driver::failures::{EffectResult, unavailable};
use agent_ports::etcd::{MemberEndpoint, SnapshotStream as _};
use protocol::{
    cluster::SeatId,
    effect::SaveRequest,
    event::{Failure, Outcome},
    manifest::{Manifest, SnapshotTrigger},
    observation::{AlarmKind, EntryId, EtcdStatus, ProbeResult},
    time::Span,
};

/// For how long full files are uploaded in parts after one request failed and parts succeeded.
const IN_PARTS_FOR: Span = Span::seconds(24 * 3600);

impl SnapshotStore {
    /// Saves a snapshot of the running member. If its upload in one request fails, it is saved again in parts.
    pub(crate) async fn save(
        &self,
        uid: &str,
        seat_id: SeatId,
        save: &SaveRequest,
    ) -> EffectResult {
        let refused = *self.state.one_request_refused_at.lock().await;
        let needs_parts = refused.is_some_and(|at| self.ports.clock.now().since(at) < IN_PARTS_FOR);
        let failure = match self.save_once(uid, seat_id, save, needs_parts).await {
            Err(DataFailure::OneRequest(failure)) => failure,
            saved => return Ok(saved?),
        };
        let saved = self.save_once(uid, seat_id, save, true).await.map_err(|again| {
            let Failure { kind, text } = again.into();
            Failure { kind, text: format!("{text} (first try, in one request: {})", failure.text) }
        })?;
        // Not earlier: a store that was only unavailable has not refused anything.
        *self.state.one_request_refused_at.lock().await = Some(self.ports.clock.now());
        tracing::info!(
            "{}; the save was retried, and full files will be uploaded in parts for a day",
            failure.text
        );
        Ok(saved)
    }

    async fn save_once(
        &self,
        uid: &str,
        seat_id: SeatId,
        save: &SaveRequest,
        needs_parts: bool,
    ) -> Result<Outcome, DataFailure> {
        self.remove_cached_file().await; // the live member may need the space
        let endpoint = self.ports.endpoint.current().await;
        let status = self.status(&endpoint).await?;
        let before = self.manifests_before(uid, save).await?;
        let snapshot = self.ports.etcd.snapshot(&endpoint).await.map_err(unavailable)?;
        let work = self.begin_work("saves a snapshot", snapshot.database_size());
        let mut snapshot = CountedChunks::new(snapshot, work);
        let mut chain = self.state.chain.lock().await;
        let (data, step) =
            self.store_snapshot(uid, save, &mut snapshot, &mut chain, needs_parts).await?;
        let streamed = snapshot.stream_facts();
        let streamed = streamed.ok_or_else(|| unavailable("etcd's snapshot did not finish"))?;
        let origin = SnapshotOrigin {
            inc: save.inc,
            revision: streamed.revision,
            last: EntryId { term: streamed.term, index: streamed.applied },
            committed: true,
            cluster_id: status.cluster_id,
            member: Some(status.member_id),
            etcd_version: status.version,
            min_etcd: streamed.min_etcd,
            reason: save.reason,
        };
        let corrupt = status.alarms.iter().any(|alarm| alarm.kind == AlarmKind::Corrupt);
        let mut facts =
            self.read_content(&endpoint, streamed, save, snapshot.database_size(), corrupt).await;
        facts.source_unleased_keys = self.source_unleased_keys(uid, save, &before).await;
        let compared_with = ComparedWith { save, facts: &facts, before: &before };
        if let Some(gone) = self.first_missing(uid, &data.needs, &data.key).await? {
            *chain = None;
            let text =
                format!("{gone} was deleted during the save; the next save stores a full file");
            return Err(unavailable(text).into());
        }
        let manifest = self.publish_snapshot(uid, seat_id, &data, origin, &compared_with).await?;
        if manifest.data == data.key {
            step.join(&mut chain); // not earlier: a pack must not build on data without a manifest
        }
        self.state.manifest_cache.lock().await.keep_for_next_save(save, before, &manifest);
        if save.exports(manifest.doubt, !is_pack(&data.key)) {
            self.renew_export(uid, &data.key, &manifest, save.keeps_foreign_file).await?;
        }
        Ok(Outcome::Saved(manifest))
    }

    /// Reads etcd's status before a snapshot is taken from it.
    pub(super) async fn status(&self, endpoint: &MemberEndpoint) -> Result<EtcdStatus, Failure> {
        match self.ports.etcd.probe(endpoint).await {
            ProbeResult::Status(status) => Ok(status),
            ProbeResult::Refused { why, .. } => Err(unavailable(format!(
                "etcd refuses this agent's requests, so no snapshot is taken: {why}"
            ))),
            ProbeResult::NoAnswer => {
                let text = "etcd does not answer, so no snapshot can be taken from it";
                Err(unavailable(text))
            }
        }
    }

    /// Reads the earlier manifests that the snapshot will be compared with. If the bucket does not answer, a
    /// regular save fails. A save on suspicion or before a rollback goes on without them.
    async fn manifests_before(
        &self,
        uid: &str,
        save: &SaveRequest,
    ) -> Result<Vec<Manifest>, Failure> {
        if let Some(known) = self.state.manifest_cache.lock().await.take_unchanged(save) {
            return Ok(known);
        }
        let read = self.manifests(uid, save.inc, &save.pointers).await;
        match (read, save.reason) {
            (Err(failure), SnapshotTrigger::Suspicion | SnapshotTrigger::BeforeRollback) => {
                tracing::warn!(
                    "{}; the new snapshot is not compared with earlier ones",
                    failure.text
                );
                Ok(Vec::new())
            }
            (read, _) => read,
        }
    }

    /// Renews `snapshot.db`. The snapshot itself is stored already, so only a save by hand fails if this
    /// does.
    async fn renew_export(
        &self,
        uid: &str,
        data: &str,
        saved: &Manifest,
        spares_foreign: bool,
    ) -> Result<(), Failure> {
        let exported = self.export(uid, data, &saved.key(), spares_foreign).await;
        let Err(failure) = exported else { return Ok(()) };
        let text = format!(
            "the snapshot {} is in the bucket, but snapshot.db could not be updated: {}",
            saved.key(),
            failure.text
        );
        if saved.reason == SnapshotTrigger::Hand {
            return Err(Failure { text, ..failure });
        }
        tracing::warn!("{text}");
        Ok(())
    }
}
