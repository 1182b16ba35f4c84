//! Writes the manifest of a snapshot whose data is in the bucket.
//!
//! The manifest is written last, and a snapshot exists only once it has one (docs/protocol/snapshots.md#saving-snapshots).
//! A failed save may leave data without a manifest, but never a manifest without its data.

use super::{content::SnapshotFacts, upload::StoredData};
use crate::driver::{failures::store_failed, snapshot::SnapshotStore};
use agent_ports::object_store::PutOutcome;
use protocol::{
    cluster::{ClusterId, MemberId, SeatId},
    manifest::{Doubt, Manifest, SnapshotTrigger},
    observation::EntryId,
    snapshot_checks,
    turn::{Failure, SaveRequest},
    version::EtcdVersion,
    wire::encode_manifest,
};

/// Where a snapshot comes from, for its manifest.
pub(crate) struct SnapshotOrigin {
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
pub(crate) struct ComparedWith<'a> {
    pub(crate) save: &'a SaveRequest,
    pub(crate) facts: &'a SnapshotFacts,
    pub(crate) before: &'a [Manifest],
}

impl SnapshotStore {
    /// Publishes a snapshot without comparing it with earlier ones or with other members: a salvage, or a
    /// file that an operator adopts once its digest is on record.
    pub(crate) async fn publish_without_comparison(
        &self,
        uid: &str,
        seat_id: SeatId,
        data: &StoredData,
        origin: SnapshotOrigin,
    ) -> Result<Manifest, Failure> {
        self.publish(self.uncompared_manifest(uid, seat_id, data, origin)).await
    }

    pub(crate) fn uncompared_manifest(
        &self,
        uid: &str,
        seat_id: SeatId,
        data: &StoredData,
        origin: SnapshotOrigin,
    ) -> Manifest {
        let (save, facts) =
            (SaveRequest::whole(origin.reason, origin.inc), SnapshotFacts::default());
        let compared_with = ComparedWith { save: &save, facts: &facts, before: &[] };
        self.new_manifest(uid, seat_id, data, origin, &compared_with)
    }

    pub(crate) fn new_manifest(
        &self,
        uid: &str,
        seat_id: SeatId,
        data: &StoredData,
        origin: SnapshotOrigin,
        compared_with: &ComparedWith<'_>,
    ) -> Manifest {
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
        manifest.doubt = snapshot_checks::doubt_with_peers(
            &manifest,
            &facts.context(compared_with.before, compared_with.save),
            facts.finding,
        )
        .or_else(|| (!origin.committed).then_some(Doubt::Uncommitted));
        manifest
    }

    /// Writes the manifest and returns it. If the same content was published before, returns that manifest.
    pub(crate) async fn publish(&self, manifest: Manifest) -> Result<Manifest, Failure> {
        let uid = &manifest.uid;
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
}
