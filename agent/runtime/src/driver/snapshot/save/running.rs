//! Saves a snapshot of the running member.
//!
//! A save reads etcd's stream once: it is hashed, inspected and uploaded under a fresh key at the same time.
//! The object is used only if etcd's own digest matches.

use super::{
    export::TRIES,
    export_stream::not_exported,
    publish::{ComparedWith, SnapshotOrigin},
};
use crate::driver::{
    failures::{EffectResult, store_failed, unavailable},
    snapshot::{SnapshotStore, counted::CountedChunks},
};
use agent_ports::etcd::{MemberEndpoint, SnapshotStream as _};
use protocol::{
    cluster::SeatId,
    manifest::{Manifest, SnapshotTrigger},
    observation::{AlarmKind, EntryId, EtcdStatus, ProbeResult},
    turn::{Failure, Outcome, SaveRequest},
    wire::Keys,
};

impl SnapshotStore {
    /// Saves a snapshot of the running member, and renews `snapshot.db` if that is due.
    pub(crate) async fn save(
        &self,
        uid: &str,
        seat_id: SeatId,
        save: &SaveRequest,
    ) -> EffectResult {
        self.remove_cached_file().await; // the live member may need the space
        if save.reason != SnapshotTrigger::Timer {
            self.cancel_exports().await; // a restore or an operator waits for the link
        }
        let (manifest, data) = self.save_stream(uid, seat_id, save).await?;
        if !save.exports(manifest.doubt, true) {
            return Ok(Outcome::Saved(manifest));
        }
        // Nothing stops another agent's export, and its write must not fail an operator's save.
        let mut tries_left = if save.reason == SnapshotTrigger::Hand { TRIES } else { 1 };
        let exported = loop {
            tries_left -= 1;
            if tries_left == 0 {
                break self.export(save, &manifest, &data).await;
            }
            let before = self.exported_version().await;
            let exported = self.export(save, &manifest, &data).await;
            if exported.is_ok() || self.exported_version().await == before {
                break exported;
            }
        };
        self.test_copy_condition(uid, &manifest.key()).await;
        // The snapshot itself is stored already, so only a save by hand fails if its export does.
        match exported.map_err(|failure| not_exported(&manifest, failure)) {
            Err(failure) if manifest.reason == SnapshotTrigger::Hand => return Err(failure),
            Err(failure) => tracing::warn!("{}", failure.text),
            Ok(()) => {}
        }
        Ok(Outcome::Saved(manifest))
    }

    /// Renews `snapshot.db` after a save whose new object is `data`.
    async fn export(
        &self,
        save: &SaveRequest,
        saved: &Manifest,
        data: &str,
    ) -> Result<(), Failure> {
        let spares_foreign = save.keeps_foreign_file;
        if self.stores_plain_file(save) {
            self.export_target(&saved.uid).renew(data, spares_foreign).await.map_err(store_failed)
        } else if save.reason == SnapshotTrigger::Timer {
            self.export_in_background(saved.clone(), spares_foreign).await;
            Ok(())
        } else {
            self.export_stream(saved, spares_foreign).await
        }
    }

    /// The ETag of `snapshot.db`, if it exists and can be read.
    async fn exported_version(&self) -> Option<String> {
        let key = Keys::exported_snapshot(&self.config.prefix);
        Some(self.ports.store.tail(&key, 1).await.ok()??.etag)
    }

    /// Stores etcd's stream. Returns the manifest and the key of the new object. If the same content was published
    /// before, the manifest names another object.
    async fn save_stream(
        &self,
        uid: &str,
        seat_id: SeatId,
        save: &SaveRequest,
    ) -> Result<(Manifest, String), Failure> {
        let endpoint = self.ports.endpoint.current().await;
        let status = self.status(&endpoint).await?;
        let before = self.manifests_before(uid, save).await?;
        let snapshot = self.ports.etcd.snapshot(&endpoint).await.map_err(unavailable)?;
        let work = self.begin_work("saves a snapshot", snapshot.database_size());
        let mut snapshot = CountedChunks::new(snapshot, work);
        let mut chain = self.state.chain.lock().await;
        let (data, step) = self.store_snapshot(uid, save, &mut snapshot, &mut chain).await?;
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
            return Err(unavailable(text));
        }
        let manifest =
            self.publish(self.new_manifest(uid, seat_id, &data, origin, &compared_with)).await?;
        if manifest.data == data.key {
            step.join(&mut chain); // not earlier: a pack must not build on data without a manifest
        }
        self.state.manifest_cache.lock().await.keep_for_next_save(save, before, &manifest);
        Ok((manifest, data.key))
    }

    /// Reads etcd's status before a snapshot is taken from it.
    pub(crate) async fn status(&self, endpoint: &MemberEndpoint) -> Result<EtcdStatus, Failure> {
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
}
