//! Uploads snapshot data to the bucket.

use crate::driver::{executor::Executor, failures::store_failed};
use agent_ports::{
    chunk_source::{ChunkSource, SizeAndDigest},
    object_store::StoreError,
};

use protocol::event::Failure;

/// Why a snapshot was not saved.
pub(crate) enum SaveFailure {
    /// The store did not take a full file in one request. It may take parts.
    OneRequest(Failure),
    Other(Failure),
}

impl From<Failure> for SaveFailure {
    fn from(failure: Failure) -> Self {
        Self::Other(failure)
    }
}

impl From<SaveFailure> for Failure {
    fn from((SaveFailure::OneRequest(failure) | SaveFailure::Other(failure)): SaveFailure) -> Self {
        failure
    }
}

impl Executor {
    /// Uploads a full file in one request.
    pub(crate) async fn upload_in_one_request(
        &self,
        uid: &str,
        key: &str,
        chunks: &mut dyn ChunkSource,
    ) -> Result<SizeAndDigest, SaveFailure> {
        let full = self.keys(uid).under(key);
        let stored = self.ports.store.upload_in_one_request(&full, chunks).await;
        *self.last_full.lock().await = None; // its parts are out of date, and may be pruned
        stored.map_err(|error| {
            if matches!(error, StoreError::Source(_)) {
                return SaveFailure::Other(store_failed(error));
            }
            SaveFailure::OneRequest(store_failed(error))
        })
    }

    /// A pack announces no size, so its request is one that every store takes.
    pub(crate) async fn upload_pack(
        &self,
        uid: &str,
        key: &str,
        chunks: &mut dyn ChunkSource,
    ) -> Result<SizeAndDigest, Failure> {
        let full = self.keys(uid).under(key);
        self.ports.store.upload_in_one_request(&full, chunks).await.map_err(store_failed)
    }

    /// Uploads a full file. Parts that are equal in the last full file are copied inside the bucket and not
    /// sent again.
    pub(crate) async fn upload_whole(
        &self,
        uid: &str,
        key: &str,
        chunks: &mut dyn ChunkSource,
    ) -> Result<SizeAndDigest, Failure> {
        let full = self.keys(uid).under(key);
        let mut before = self.last_full.lock().await;
        let stored = self.ports.store.upload_reusing_parts(&full, chunks, &mut before).await;
        stored.map_err(store_failed)
    }
}
