//! Performs the effects that move snapshots: save, salvage, verify and restore.
//!
//! A save reads etcd's stream once: it is hashed, inspected and uploaded under a fresh key at the same time.
//! The object is used only if etcd's own digest matches. The manifest is written last, and only it makes the
//! snapshot exist (docs/protocol.md#saving-snapshots). A save that fails may leave data without a manifest,
//! and never a manifest without its data.

pub(crate) mod codec;
pub(crate) mod chain;
pub(crate) mod open_chain;
pub(crate) mod manifest_cache;
pub mod temporary_file;
mod counted;
mod old_member;
mod prepare;
pub(crate) mod diff;
pub(crate) mod content;
pub mod catalogue;
pub(crate) mod apply;
pub mod export;
pub(crate) mod cache;
pub(crate) mod rehearse;
pub(crate) mod foreign_file;
pub(crate) mod store;
pub(crate) mod upload;
pub(crate) mod pack;
pub mod space;
pub mod keys;

use crate::driver::{
    executor::Executor,
    failures::{EffectResult, bad, store_failed, unavailable},
    snapshot::{
        chain::is_pack, content::SnapshotFacts, counted::CountedChunks, store::StoredData,
        temporary_file::TemporaryFile, upload::SaveFailure,
    },
};
use agent_ports::{
    etcd::{MemberEndpoint, SnapshotStream as _},
    object_store::PutOutcome,
    snapshots::{InspectedSnapshot, SalvagedData},
};

use protocol::{
    cluster::{ClusterId, Digest, MemberId, SeatId},
    effect::SaveRequest,
    event::{Failure, FailureKind, Outcome},
    manifest::{Doubt, Manifest, SnapshotTrigger},
    observation::{AlarmKind, EntryId, EtcdStatus, LogState, ProbeResult},
    plan::Plan,
    registry::{ObjectRef, RestoreSource},
    snapshot_checks,
    time::Span,
    version::EtcdVersion,
    wire::encode_manifest,
};
use std::path::Path;

/// For how long full files are uploaded in parts after one request failed and parts succeeded.
const IN_PARTS_FOR: Span = Span::seconds(24 * 3600);

/// The kind of a failure after the data was accepted. It is never `Bad`, because the data is not at fault.
const fn without_bad(kind: FailureKind) -> FailureKind {
    match kind {
        FailureKind::Bad | FailureKind::Unavailable => FailureKind::Unavailable,
        FailureKind::NoSpace => FailureKind::NoSpace,
    }
}

/// Where a snapshot comes from, for its manifest.
pub struct SnapshotOrigin {
    /// The incarnation that wrote it.
    pub inc: u64,
    /// Its revision.
    pub revision: u64,
    /// The last entry of the Raft log that the snapshot contains.
    pub last: EntryId,
    /// Whether all of its content is known to be committed.
    pub committed: bool,
    /// etcd's cluster id.
    pub cluster_id: ClusterId,
    /// The member that it was taken from, if known.
    pub member: Option<MemberId>,
    /// That member's version of etcd.
    pub etcd_version: String,
    /// The oldest etcd that can open it.
    pub min_etcd: Option<EtcdVersion>,
    /// Why it was saved.
    pub reason: SnapshotTrigger,
}

/// What a new snapshot is compared with.
struct ComparedWith<'a> {
    save: &'a SaveRequest,
    facts: &'a SnapshotFacts,
    before: &'a [Manifest],
}

impl Executor {
    /// A new file name in the scratch directory.
    pub fn scratch(&self) -> TemporaryFile {
        TemporaryFile(self.ports.snapshots.scratch().join(format!("{}.db", uuid::Uuid::new_v4())))
    }

    /// Saves a snapshot of the running member. If its upload in one request fails, it is saved again in parts.
    pub(super) async fn save(
        &self,
        uid: &str,
        seat_id: SeatId,
        save: &SaveRequest,
    ) -> EffectResult {
        let refused = *self.one_request_refused_at.lock().await;
        let needs_parts = refused.is_some_and(|at| self.ports.clock.now().since(at) < IN_PARTS_FOR);
        let failure = match self.save_once(uid, seat_id, save, needs_parts).await {
            Err(SaveFailure::OneRequest(failure)) => failure,
            saved => return Ok(saved?),
        };
        let saved = self.save_once(uid, seat_id, save, true).await.map_err(|again| {
            let Failure { kind, text } = again.into();
            Failure { kind, text: format!("{text} (first try, in one request: {})", failure.text) }
        })?;
        // Not earlier: a store that was only unavailable has not refused anything.
        *self.one_request_refused_at.lock().await = Some(self.ports.clock.now());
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
    ) -> Result<Outcome, SaveFailure> {
        self.cache.forget().await; // the live member may need the space
        let endpoint = self.endpoint().await;
        let status = self.status(&endpoint).await?;
        let before = self.manifests_before(uid, save).await?;
        let snapshot = self.ports.etcd.snapshot(&endpoint).await.map_err(unavailable)?;
        let work = self.begin_work("saves a snapshot", snapshot.database_size());
        let mut snapshot = CountedChunks::new(snapshot, work);
        let mut chain = self.chain.lock().await;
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
        self.manifest_cache.lock().await.keep_for_next_save(save, before, &manifest);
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
        if let Some(known) = self.manifest_cache.lock().await.take_unchanged(save) {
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

    /// Makes a snapshot from a copy of the member's data, to the end of its log. `cluster_id` is used
    /// if there is no log to read it from.
    pub(super) async fn salvage(
        &self,
        uid: &str,
        seat_id: SeatId,
        inc: u64,
        cluster_id: ClusterId,
    ) -> EffectResult {
        self.cache.forget().await; // the copy of the member and its snapshot need the space
        let file = self.scratch();
        let _work = self.begin_work("makes a snapshot from a copy of its data", 0);
        // only these steps may fail as `Bad`, which means that etcd's tools refuse the data itself
        let data = self.ports.machine.data().await;
        let is_swapping =
            data.swap.is_some() && data.log.owner().is_none_or(|(id, _)| id != cluster_id);
        let (salvaged, cluster_id, member) = match data.log {
            _ if is_swapping || data.incarnation.is_some_and(|it| it.inc > inc) => (
                self.ports.snapshots.salvage_replaced(cluster_id, &file.0).await?,
                cluster_id,
                None,
            ),
            LogState::Present { cluster_id, member_id } => {
                let salvaged = self.ports.snapshots.salvage(&file.0).await?;
                (salvaged, cluster_id, Some(member_id))
            }
            LogState::Missing => {
                let ran = self.ports.machine.memory().await.map_err(unavailable)?.ran;
                let salvaged = self.salvage_database(&file.0).await?;
                (salvaged, cluster_id, ran.map(|ran| ran.member_id))
            }
            LogState::Unreadable(why) => {
                return Err(unavailable(format!("the stopped member's log can't be read: {why}")));
            }
        };
        let not_bad = |failure: Failure| Failure { kind: without_bad(failure.kind), ..failure };
        // Side by side, because a restore waits for this. If the check fails, the data gets no manifest.
        let stored =
            tokio::try_join!(self.check_file(&file.0), self.upload_file(uid, inc, &file.0));
        let (inspected, data) = stored.map_err(not_bad)?;
        let origin = SnapshotOrigin {
            inc,
            revision: inspected.revision,
            last: salvaged.last,
            committed: salvaged.committed,
            cluster_id,
            member,
            etcd_version: "salvaged".into(),
            min_etcd: inspected.min_etcd,
            reason: SnapshotTrigger::Salvage,
        };
        let published = self.publish_without_comparison(uid, seat_id, &data, origin).await;
        Ok(Outcome::Saved(published.map_err(not_bad)?))
    }

    /// Makes a snapshot from the database of a member without a log. All that a database holds was committed.
    async fn salvage_database(&self, file: &Path) -> Result<SalvagedData, Failure> {
        let Some(database) = self.ports.machine.database().await else {
            return Err(unavailable("this member's remaining database can't be read"));
        };
        self.ports.snapshots.salvage_database(file, database.last.index).await?;
        Ok(SalvagedData { last: database.last, committed: true })
    }

    /// Tests whether etcd starts with a copy of the stopped member's data.
    pub(super) async fn open_copy(&self) -> EffectResult {
        self.cache.forget().await; // the copy needs the space
        self.ports.snapshots.open_copy().await?;
        Ok(Outcome::Ok)
    }

    /// Checks a whole file and stores it.
    pub async fn store_file(
        &self,
        uid: &str,
        inc: u64,
        file: &Path,
    ) -> Result<(StoredData, InspectedSnapshot), Failure> {
        let inspected = self.check_file(file).await?;
        Ok((self.upload_file(uid, inc, file).await?, inspected))
    }

    async fn check_file(&self, file: &Path) -> Result<InspectedSnapshot, Failure> {
        let inspected = self.ports.snapshots.inspect(file).await?;
        if !inspected.trailer_matches {
            return Err(bad("the snapshot does not match its own sha256, so it is not stored"));
        }
        Ok(inspected)
    }

    async fn upload_file(&self, uid: &str, inc: u64, file: &Path) -> Result<StoredData, Failure> {
        let size = std::fs::metadata(file).map_or(0, |file| file.len());
        let chunks = self.ports.snapshots.read_chunks(file).await?;
        let mut chunks = CountedChunks::new(chunks, self.begin_work("uploads a snapshot", size));
        self.store_whole(uid, inc, &mut chunks, false).await
    }

    /// Publishes a snapshot without comparing it with earlier ones or with other members: a salvage, or a
    /// file that an operator adopts once its digest is on record.
    pub async fn publish_without_comparison(
        &self,
        uid: &str,
        seat_id: SeatId,
        data: &StoredData,
        origin: SnapshotOrigin,
    ) -> Result<Manifest, Failure> {
        let (save, facts) =
            (SaveRequest::whole(origin.reason, origin.inc), SnapshotFacts::default());
        let compared_with = ComparedWith { save: &save, facts: &facts, before: &[] };
        self.publish_snapshot(uid, seat_id, data, origin, &compared_with).await
    }

    /// Writes the manifest, and with it the snapshot exists. Returns the stored manifest, which is an earlier
    /// one if the same content was published before.
    async fn publish_snapshot(
        &self,
        uid: &str,
        seat_id: SeatId,
        data: &StoredData,
        origin: SnapshotOrigin,
        compared_with: &ComparedWith<'_>,
    ) -> Result<Manifest, Failure> {
        let facts = compared_with.facts;
        let mut manifest = Manifest {
            uid: uid.to_owned(),
            inc: origin.inc,
            data: data.key.clone(),
            sha256: data.file.sha256,
            size: data.file.size,
            revision: origin.revision,
            live_keys: facts.live_keys,
            unleased_keys: facts.unleased_keys,
            check: facts.check(origin.revision),
            applied: origin.last.index,
            term: origin.last.term,
            cluster_id: origin.cluster_id,
            taken_by: seat_id,
            member: origin.member,
            etcd_version: origin.etcd_version,
            min_etcd: origin.min_etcd,
            reason: origin.reason,
            needs: data.needs.clone(),
            compact: facts.mine.map(|content| content.compact),
            doubt: None,
            taken: Some(self.ports.clock.unix()),
        };
        manifest.doubt = snapshot_checks::doubt(
            &manifest,
            &facts.context(compared_with.before, compared_with.save),
        )
        .or_else(|| (!origin.committed).then_some(Doubt::Uncommitted));
        let key = self.keys(uid).under(&manifest.key());
        let bytes = encode_manifest(&manifest);
        let put =
            self.ports.store.put_if_absent(&key, bytes.clone()).await.map_err(store_failed)?;
        if put == PutOutcome::Conflict && !self.replace_damaged(uid, &key, bytes).await? {
            return self.earlier_manifest(uid, &key).await;
        }
        match manifest.doubt {
            None if manifest.reason == SnapshotTrigger::Timer => {
                tracing::debug!(key, "snapshot published")
            }
            None | Some(Doubt::Uncommitted) => tracing::info!(
                key,
                revision = manifest.revision,
                size = manifest.size,
                "snapshot published"
            ),
            Some(doubt) => tracing::warn!(
                key,
                doubt = doubt.name(),
                "snapshot published, but it is doubtful: no restore chooses it automatically"
            ),
        }
        Ok(manifest)
    }

    /// Makes room. If that fails, there may be enough without it.
    async fn delete_abandoned(&self, plan: Option<Digest>) {
        if let Err(why) = self.ports.machine.delete_abandoned(plan).await {
            tracing::warn!("can't delete the files of earlier restores: {why}");
        }
    }

    pub(super) async fn verify(&self, uid: &str, source: &RestoreSource) -> EffectResult {
        let Some(object_ref) = &source.object else {
            return Err(bad("there is no snapshot to verify"));
        };
        self.cache.forget().await; // the disk may be too small for two snapshots
        if self.has_space(space::needed(source.size), "to download a snapshot").is_err() {
            let _alone = self.restoring.lock().await;
            self.delete_abandoned(None).await; // what the present plan needs is restored again
        }
        let file = self.fetch(uid, object_ref, source.size).await?;
        let _work = self.begin_work("checks the snapshot", 0);
        let inspected = self.ports.snapshots.inspect(file.verified.path()).await?;
        if !inspected.trailer_matches || inspected.revision != source.revision {
            return Err(bad(format!(
                "the snapshot {} is at revision {}, but its manifest says {}",
                object_ref.key, inspected.revision, source.revision
            )));
        }
        let (refusal, min_etcd) =
            (self.login_refusal(file.verified.path()).await, inspected.min_etcd);
        self.cache.keep(object_ref, file).await;
        Ok(match refusal {
            Some(why) => Outcome::LoginRefused { why, min_etcd },
            None => min_etcd.map_or(Outcome::Ok, Outcome::NeedsEtcd),
        })
    }

    /// Why etcd would refuse the agent after a restore of this file. A failure to find out holds up no restore.
    pub async fn login_refusal(&self, file: &Path) -> Option<String> {
        let read = self.ports.etcd.refusal_after_restore(file).await;
        read.inspect_err(|why| {
            tracing::warn!("the agent's login can't be checked against the snapshot: {why}")
        })
        .ok()?
    }

    /// The bytes that must be free to restore a snapshot. Its verified file may be on the disk already.
    async fn space_to_restore(&self, object_ref: &ObjectRef, size: u64) -> u64 {
        let written_before = if self.cache.is_of(object_ref).await { size } else { 0 };
        space::needed_to_restore(size).saturating_sub(written_before)
    }

    pub(super) async fn restore(&self, uid: &str, plan: &Plan, digest: Digest) -> EffectResult {
        let Some(object_ref) = &plan.source.object else {
            return Err(bad("the plan has no snapshot to restore"));
        };
        let _alone = self.restoring.lock().await;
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
}
