//! Reads the objects of the simulated S3 without the network, and restricts a reader to some of them.
//!
//! So the agent's code can restore a snapshot from only the objects that its manifest names.

use super::BUCKET;
use agent::ports::{
    chunk_source::{ChunkSource, SizeAndDigest},
    object_store::{
        ListedObject, Object, ObjectStore, ObjectTail, ObjectVersion, PutOutcome, StoreError,
        too_large,
    },
};
use async_trait::async_trait;
use futures::{FutureExt, StreamExt};
use protocol::cluster::Digest;
use sim_drill::{
    object_files,
    object_store::{self, Listing},
};
use std::{collections::BTreeSet, path::Path, sync::Arc};

/// A read-only bucket that contains only the `allowed` keys.
pub(crate) struct ReadOnlyBucket {
    pub(crate) objects: Arc<object_store::Store>,
    pub(crate) allowed: BTreeSet<String>,
}

/// All keys that begin with `prefix`.
pub(crate) fn list_keys(objects: &object_store::Store, prefix: &str) -> Vec<String> {
    let all = Listing { prefix, delimiter: None, after: "", limit: usize::MAX };
    let page = objects.list(BUCKET, all).unwrap_or_default();
    page.objects.into_iter().map(|(key, _)| key).collect()
}

/// The bytes of an object.
pub(crate) fn read_object(objects: &object_store::Store, key: &str) -> Option<Vec<u8>> {
    let stored = objects.get(BUCKET, key).ok()?;
    let chunks = object_files::read(&stored.pieces, 0..stored.size).collect::<Vec<_>>();
    let chunks = chunks.now_or_never().expect("the objects are in memory");
    let chunks: Result<Vec<_>, _> = chunks.into_iter().collect();
    Some(chunks.expect("memory can be read").concat())
}

impl ReadOnlyBucket {
    fn read(&self, key: &str) -> Option<Vec<u8>> {
        self.allowed.contains(key).then(|| read_object(&self.objects, key))?
    }
}

fn refuse_write<T>() -> Result<T, StoreError> {
    Err(StoreError::Forbidden("this bucket is read-only".to_owned()))
}

#[async_trait]
impl ObjectStore for ReadOnlyBucket {
    async fn get(&self, key: &str, most: usize) -> Result<Option<Object>, StoreError> {
        match self.read(key) {
            Some(bytes) if bytes.len() > most => Err(too_large(key, bytes.len(), most)),
            read => Ok(read.map(|bytes| Object { bytes, etag: String::new() })),
        }
    }

    async fn put_if_absent(&self, _: &str, _: Vec<u8>) -> Result<PutOutcome, StoreError> {
        refuse_write()
    }

    async fn put_if_match(&self, _: &str, _: Vec<u8>, _: &str) -> Result<PutOutcome, StoreError> {
        refuse_write()
    }

    async fn upload(&self, _: &str, _: &mut dyn ChunkSource) -> Result<SizeAndDigest, StoreError> {
        refuse_write()
    }

    async fn copy(
        &self,
        _: &ObjectVersion,
        _: &str,
        _: Option<&str>,
    ) -> Result<PutOutcome, StoreError> {
        refuse_write()
    }

    async fn download(&self, key: &str, file: &Path) -> Result<Option<SizeAndDigest>, StoreError> {
        let Some(bytes) = self.read(key) else { return Ok(None) };
        std::fs::write(file, &bytes).map_err(|error| StoreError::Local(error.to_string()))?;
        Ok(Some(SizeAndDigest { size: bytes.len() as u64, sha256: Digest::of(&bytes) }))
    }

    async fn tail(&self, key: &str, most: u64) -> Result<Option<ObjectTail>, StoreError> {
        let Some(bytes) = self.read(key) else { return Ok(None) };
        let most = usize::try_from(most).unwrap_or(usize::MAX).min(bytes.len());
        let last = bytes[bytes.len() - most..].to_vec();
        Ok(Some(ObjectTail { size: bytes.len() as u64, etag: String::new(), bytes: last }))
    }

    async fn delete(&self, _: &str) -> Result<(), StoreError> {
        refuse_write()
    }

    async fn list_stored(&self, prefix: &str) -> Result<Vec<ListedObject>, StoreError> {
        let keys = list_keys(&self.objects, prefix).into_iter();
        let keys = keys.filter(|key| self.allowed.contains(key));
        Ok(keys.map(|key| ListedObject { key, size: 0, etag: None, age: None }).collect())
    }

    async fn list(&self, prefix: &str) -> Result<Vec<String>, StoreError> {
        Ok(self.list_stored(prefix).await?.into_iter().map(|stored| stored.key).collect())
    }
}
