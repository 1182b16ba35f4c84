//! An object store in memory, and a lock table that refuses all calls, for tests that move snapshots.

use agent_ports::{
    chunk_source::{ChunkSource, SizeAndDigest},
    object_store::{
        ListedObject, Object, ObjectStore, ObjectTail, ObjectVersion, PutOutcome, StoreError,
        too_large,
    },
    registry::{Registry, RowWrite, TableRow},
};
use async_trait::async_trait;
use protocol::{cluster::Digest, registry::WriteOutcome};
use std::{
    collections::BTreeMap,
    path::Path,
    sync::{Mutex, MutexGuard},
};

/// Objects by key. The ETag of an object is its digest.
#[derive(Default)]
pub(crate) struct Bucket(Mutex<BTreeMap<String, Vec<u8>>>);

impl Bucket {
    pub(crate) fn objects(&self) -> MutexGuard<'_, BTreeMap<String, Vec<u8>>> {
        self.0.lock().expect("no thread panicked")
    }

    fn put(&self, key: &str, bytes: Vec<u8>, fits: impl Fn(Option<&String>) -> bool) -> PutOutcome {
        let mut objects = self.objects();
        if !fits(objects.get(key).map(|stored| version(stored)).as_ref()) {
            return PutOutcome::Conflict;
        }
        let etag = version(&bytes);
        objects.insert(key.to_owned(), bytes);
        PutOutcome::Done { etag }
    }
}

fn version(bytes: &[u8]) -> String {
    Digest::of(bytes).to_string()
}

fn moved(bytes: &[u8]) -> SizeAndDigest {
    SizeAndDigest { size: bytes.len() as u64, sha256: Digest::of(bytes) }
}

#[async_trait]
impl ObjectStore for Bucket {
    async fn get(&self, key: &str, most: usize) -> Result<Option<Object>, StoreError> {
        let bytes = self.objects().get(key).cloned();
        if let Some(bytes) = bytes.as_ref().filter(|bytes| bytes.len() > most) {
            return Err(too_large(key, bytes.len(), most));
        }
        Ok(bytes.map(|bytes| Object { etag: version(&bytes), bytes }))
    }

    async fn put_if_absent(&self, key: &str, bytes: Vec<u8>) -> Result<PutOutcome, StoreError> {
        Ok(self.put(key, bytes, |stored| stored.is_none()))
    }

    async fn put_if_match(
        &self,
        key: &str,
        bytes: Vec<u8>,
        etag: &str,
    ) -> Result<PutOutcome, StoreError> {
        Ok(self.put(key, bytes, |stored| stored.is_some_and(|stored| stored == etag)))
    }

    async fn upload(
        &self,
        key: &str,
        chunks: &mut dyn ChunkSource,
    ) -> Result<SizeAndDigest, StoreError> {
        let mut bytes = Vec::new();
        while chunks.next(&mut bytes).await.map_err(StoreError::Source)? {}
        let moved = moved(&bytes);
        self.objects().insert(key.to_owned(), bytes);
        Ok(moved)
    }

    async fn copy(
        &self,
        from: &ObjectVersion,
        to: &str,
        expected: Option<&str>,
    ) -> Result<PutOutcome, StoreError> {
        let bytes = self.objects().get(&from.key).cloned();
        let bytes = bytes.ok_or_else(|| StoreError::Bad(format!("there is no {}", from.key)))?;
        Ok(self.put(to, bytes, |stored| stored.map(String::as_str) == expected))
    }

    async fn download(&self, key: &str, file: &Path) -> Result<Option<SizeAndDigest>, StoreError> {
        let Some(bytes) = self.objects().get(key).cloned() else { return Ok(None) };
        std::fs::write(file, &bytes).map_err(|error| StoreError::Local(error.to_string()))?;
        Ok(Some(moved(&bytes)))
    }

    async fn tail(&self, key: &str, most: u64) -> Result<Option<ObjectTail>, StoreError> {
        let Some(bytes) = self.objects().get(key).cloned() else { return Ok(None) };
        let from = bytes.len().saturating_sub(usize::try_from(most).unwrap_or(usize::MAX));
        let (size, etag) = (bytes.len() as u64, version(&bytes));
        Ok(Some(ObjectTail { size, etag, bytes: bytes[from..].to_vec() }))
    }

    async fn delete(&self, key: &str) -> Result<(), StoreError> {
        self.objects().remove(key);
        Ok(())
    }

    async fn list_stored(&self, prefix: &str) -> Result<Vec<ListedObject>, StoreError> {
        let objects = self.objects();
        let below = objects.iter().filter(|(key, _)| key.starts_with(prefix));
        let stored = |(key, bytes): (&String, &Vec<u8>)| ListedObject {
            key: key.clone(),
            size: bytes.len() as u64,
            etag: None,
            age: None,
        };
        Ok(below.map(stored).collect())
    }

    async fn list(&self, prefix: &str) -> Result<Vec<String>, StoreError> {
        Ok(self.objects().keys().filter(|key| key.starts_with(prefix)).cloned().collect())
    }
}

/// A lock table that does not exist.
pub(crate) struct NoTable;

fn none() -> StoreError {
    StoreError::Missing("there is no table here".into())
}

#[async_trait]
impl Registry for NoTable {
    async fn read(&self, _: &str) -> Result<Vec<TableRow>, StoreError> {
        Err(none())
    }

    async fn write(&self, _: &str, _: &RowWrite) -> Result<WriteOutcome, StoreError> {
        Err(none())
    }

    async fn create_table(&self) -> Result<(), StoreError> {
        Err(none())
    }
}
