//! The S3 adapter with two changes: files are written synchronously, and snapshots come from memory.
//!
//! tokio writes files in threads of its own. How often a task is polled meanwhile depends on the machine, so
//! two runs of a seed would differ. The stores see the same requests as from the adapter, which moves small
//! files with one PUT or one GET. Contract tests check the adapter's own handling of files.

use super::{
    save_faults::{SaveStep, pause_save},
    world::Shared,
};
use agent_aws::s3::S3Store;
use agent_ports::{
    chunk_source::{ChunkSource, SizeAndDigest},
    etcd::{SnapshotStream, StreamFacts},
    object_store::{
        ListedObject, ListedPart, Object, ObjectStore, ObjectTail, ObjectVersion, PutOutcome,
        StoreError,
    },
};
use async_trait::async_trait;
use protocol::cluster::Digest;
use std::{io, path::Path};

/// The bucket without file IO in other threads, and with [pauses](super::save_faults) between two calls of a
/// save.
pub(crate) struct SingleThreadedStore {
    pub(crate) store: S3Store,
    pub(crate) shared: Shared,
    pub(crate) at: usize,
}

fn local(error: &io::Error) -> StoreError {
    StoreError::Local(error.to_string())
}

fn size_and_digest(bytes: &[u8]) -> SizeAndDigest {
    SizeAndDigest { size: bytes.len() as u64, sha256: Digest::of(bytes) }
}

#[async_trait]
impl ObjectStore for SingleThreadedStore {
    async fn get(&self, key: &str, most: usize) -> Result<Option<Object>, StoreError> {
        self.store.get(key, most).await
    }

    async fn poll(&self, key: &str, most: usize) -> Result<Option<Object>, StoreError> {
        self.store.poll(key, most).await
    }

    async fn put_if_absent(&self, key: &str, bytes: Vec<u8>) -> Result<PutOutcome, StoreError> {
        self.store.put_if_absent(key, bytes).await
    }

    async fn put_if_match(
        &self,
        key: &str,
        bytes: Vec<u8>,
        etag: &str,
    ) -> Result<PutOutcome, StoreError> {
        self.store.put_if_match(key, bytes, etag).await
    }

    async fn upload(
        &self,
        key: &str,
        chunks: &mut dyn ChunkSource,
    ) -> Result<SizeAndDigest, StoreError> {
        let step = SaveStep::of_data(key);
        pause_save(&self.shared, self.at, step).await;
        let stored = self.store.upload(key, chunks).await;
        pause_save(&self.shared, self.at, step.map(|_| SaveStep::Manifest)).await;
        stored
    }

    async fn copy(
        &self,
        from: &ObjectVersion,
        to: &str,
        over: Option<&str>,
    ) -> Result<PutOutcome, StoreError> {
        self.store.copy(from, to, over).await
    }

    async fn download(&self, key: &str, file: &Path) -> Result<Option<SizeAndDigest>, StoreError> {
        let Some(object) = self.store.get(key, usize::MAX).await? else { return Ok(None) };
        std::fs::write(file, &object.bytes).map_err(|error| local(&error))?;
        Ok(Some(size_and_digest(&object.bytes)))
    }

    async fn tail(&self, key: &str, most: u64) -> Result<Option<ObjectTail>, StoreError> {
        self.store.tail(key, most).await
    }

    async fn delete(&self, key: &str) -> Result<(), StoreError> {
        self.store.delete(key).await
    }

    async fn list_stored(&self, prefix: &str) -> Result<Vec<ListedObject>, StoreError> {
        self.store.list_stored(prefix).await
    }

    async fn list_after(
        &self,
        prefix: &str,
        after: &str,
        enough: usize,
    ) -> Result<ListedPart, StoreError> {
        self.store.list_after(prefix, after, enough).await
    }

    async fn list(&self, prefix: &str) -> Result<Vec<String>, StoreError> {
        self.store.list(prefix).await
    }
}

/// Bytes per chunk.
const CHUNK: usize = 64 << 10;

/// A snapshot in memory.
pub(crate) struct SnapshotBytes {
    bytes: Vec<u8>,
    read: usize,
    streamed: Option<StreamFacts>,
}

impl SnapshotBytes {
    pub(crate) fn new(bytes: Vec<u8>) -> Self {
        Self { bytes, read: 0, streamed: None }
    }

    /// Adds what etcd reports about the stream.
    pub(crate) fn with_stream_facts(self, streamed: StreamFacts) -> Self {
        Self { streamed: Some(streamed), ..self }
    }

    pub(crate) fn write(&self, file: &Path) -> Result<(), String> {
        std::fs::write(file, &self.bytes).map_err(|error| error.to_string())
    }
}

#[async_trait]
impl ChunkSource for SnapshotBytes {
    async fn next(&mut self, into: &mut Vec<u8>) -> Result<bool, String> {
        let rest = &self.bytes[self.read..];
        let chunk = &rest[..rest.len().min(CHUNK)];
        into.extend_from_slice(chunk);
        self.read += chunk.len();
        Ok(!chunk.is_empty())
    }

    fn size_and_digest(&self) -> SizeAndDigest {
        size_and_digest(&self.bytes[..self.read])
    }
}

impl SnapshotStream for SnapshotBytes {
    fn stream_facts(&self) -> Option<StreamFacts> {
        self.streamed.filter(|_| self.read == self.bytes.len())
    }

    fn database_size(&self) -> u64 {
        self.bytes.len() as u64
    }
}
