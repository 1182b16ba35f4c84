//! Renews `snapshot.db` from a stream of its own, if the save before it has stored no plain file to copy.
//!
//! That upload is many times larger than a regular save, which therefore does not wait for it. Whether a snapshot is
//! doubtful is known only after its last byte, so the stream is judged then, before the upload is completed.

use super::spool::SpooledStream;
use crate::driver::{
    failures::{store_failed, unavailable},
    snapshot::SnapshotStore,
};
use agent_ports::{
    chunk_source::{ChunkSource, SizeAndDigest},
    etcd::MemberEndpoint,
    object_store::PutOutcome,
};
use async_trait::async_trait;
use protocol::{
    manifest::{Manifest, SnapshotTrigger},
    observation::AlarmKind,
    snapshot_checks,
    turn::{Failure, SaveRequest},
    wire::Keys,
};

/// One export runs, and one waits. That one will have all later writes too.
const EXPORTS_MAX: usize = 2;

/// A snapshot that fails at its end if it must not be exported.
struct JudgedStream<'a> {
    store: &'a SnapshotStore,
    endpoint: MemberEndpoint,
    stream: SpooledStream,
    /// The sound snapshot that it is compared with.
    saved: &'a Manifest,
}

impl JudgedStream<'_> {
    async fn approve(&mut self) -> Result<(), Failure> {
        let (store, saved) = (self.store, self.saved);
        let streamed = self
            .stream
            .etcd
            .stream_facts()
            .ok_or_else(|| unavailable("etcd's snapshot did not finish"))?;
        let status = store.status(&self.endpoint).await?;
        let corrupt = status.alarms.iter().any(|alarm| alarm.kind == AlarmKind::Corrupt);
        let save = SaveRequest::whole(SnapshotTrigger::Timer, saved.inc);
        let facts = store.read_content(&self.endpoint, streamed, &save, saved.size, corrupt).await;
        let exported = Manifest {
            revision: streamed.revision,
            live_keys: facts.live_keys,
            unleased_keys: facts.unleased_keys,
            ..saved.clone()
        };
        let doubt =
            snapshot_checks::doubt(&exported, &facts.context(std::slice::from_ref(saved), &save));
        if doubt.is_some() || status.cluster_id != saved.cluster_id {
            return Err(unavailable("etcd's data has become doubtful, or was replaced"));
        }
        Ok(())
    }
}

#[async_trait]
impl ChunkSource for JudgedStream<'_> {
    async fn next(&mut self, into: &mut Vec<u8>) -> Result<bool, String> {
        let more = self.stream.next(self.store, into).await?;
        if !more {
            self.approve().await.map_err(|it| it.text)?;
        }
        Ok(more)
    }

    fn size_and_digest(&self) -> SizeAndDigest {
        self.stream.etcd.size_and_digest()
    }
}

impl SnapshotStore {
    /// Exports the member's present state, unless it is doubtful when compared with `saved`.
    pub(crate) async fn export_stream(
        &self,
        saved: &Manifest,
        spares_foreign: bool,
    ) -> Result<(), Failure> {
        let _alone = self.state.exporting.lock().await;
        let target = self.export_target(&saved.uid);
        let key = Keys::exported_snapshot(target.prefix);
        let over =
            target.keep_foreign_file(&key, u64::MAX, spares_foreign).await.map_err(store_failed)?;
        let endpoint = self.ports.endpoint.current().await;
        let stream =
            SpooledStream::new(self.ports.etcd.snapshot(&endpoint).await.map_err(unavailable)?);
        let mut chunks = JudgedStream { store: self, endpoint, stream, saved };
        match target
            .upload(&mut chunks, over.as_deref(), spares_foreign)
            .await
            .map_err(store_failed)?
        {
            PutOutcome::Done { etag } => target.record(&etag).await.map_err(store_failed),
            PutOutcome::Conflict => Err(unavailable(format!(
                "another process replaced {key} during the export; its file stays until the next export"
            ))),
        }
    }

    /// The same beside later saves.
    pub(crate) async fn export_in_background(&self, saved: Manifest, spares_foreign: bool) {
        let (mut exports, store) = (self.state.exports.lock().await, self.clone());
        while exports.try_join_next().is_some() {}
        if exports.len() < EXPORTS_MAX {
            exports.spawn(async move {
                if let Err(failure) = store.export_stream(&saved, spares_foreign).await {
                    tracing::warn!("{}", not_exported(&saved, failure).text);
                }
            });
        }
    }

    pub(crate) async fn cancel_exports(&self) {
        self.state.exports.lock().await.shutdown().await;
    }

    #[cfg(test)]
    pub(crate) async fn finish_exports(&self) {
        std::mem::take(&mut *self.state.exports.lock().await).join_all().await;
    }
}

pub(super) fn not_exported(saved: &Manifest, failure: Failure) -> Failure {
    let text = format!(
        "the snapshot {} is in the bucket, but snapshot.db could not be updated: {}",
        saved.key(),
        failure.text
    );
    Failure { text, ..failure }
}
