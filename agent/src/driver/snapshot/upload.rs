//! Uploads snapshot data to the bucket.

use crate::{
    driver::{executor::Executor, failures::store_failed},
    ports::{
        chunk_source::{ChunkSource, SizeAndDigest},
        object_store::StoreError,
    },
};

use protocol::{event::Failure, time::Span};
use std::ops::RangeInclusive;

/// The databases that are uploaded in one request; one connection carries them in a few seconds. Smaller ones are a
/// single part anyway. For larger ones, parts that are sent side by side, repeated and copied are worth their price.
const ONE_REQUEST: RangeInclusive<u64> = 8 << 20..=256 << 20;
/// For how long files are uploaded in parts after an upload in one request has failed.
const IN_PARTS_FOR: Span = Span::seconds(24 * 3600);

impl Executor {
    /// Whether the full file that begins a chain is uploaded in one request.
    pub(crate) async fn may_use_one_request(&self, database: u64) -> bool {
        let failed = *self.one_request_failed_at.lock().await;
        ONE_REQUEST.contains(&database)
            && failed.is_none_or(|at| self.ports.clock.now().since(at) >= IN_PARTS_FOR)
    }

    pub(crate) async fn upload_in_one_request(
        &self,
        uid: &str,
        key: &str,
        chunks: &mut dyn ChunkSource,
    ) -> Result<SizeAndDigest, Failure> {
        let full = self.keys(uid).under(key);
        let stored = self.ports.store.upload_in_one_request(&full, chunks).await;
        *self.last_full.lock().await = None; // its parts are out of date, and may be pruned
        if stored.as_ref().is_err_and(|error| !matches!(error, StoreError::Source(_))) {
            *self.one_request_failed_at.lock().await = Some(self.ports.clock.now());
        }
        stored.map_err(store_failed)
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
