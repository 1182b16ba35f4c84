//! A bucket in memory whose calls can be made to fail, and a lock table that refuses all calls. The tests of
//! `agent-host` and `async_agent` include this file too.

use agent_ports::{
    chunk_source::{ChunkSource, SizeAndDigest},
    object_store::{
        ListedObject, ListedPart, Object, ObjectStore, ObjectTail, ObjectVersion, PutOutcome,
        StoreError, too_large,
    },
    registry::{Registry, RowWrite, TableRow},
};
use async_trait::async_trait;
use protocol::{cluster::Digest, registry::WriteOutcome};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::{Mutex, MutexGuard, PoisonError},
};

/// A fault that occurs at the next call of its kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The bucket stops in the middle of an upload.
    Stall,
    /// A file does not match its own digest.
    Damaged,
    /// Retention deletes all data right after an upload.
    DataDeleted,
    /// A small object can't be read.
    Get,
    /// The read of a small object fails for now.
    GetUnavailable,
    /// The read of a small object never ends.
    GetHangs,
    /// The end of an object may not be read.
    Tail,
    /// A folder can't be listed.
    List,
    /// A small object can't be written.
    Put,
    /// The write of `snapshot.db` is refused.
    Export,
    /// Another agent replaces `snapshot.db` while it is being copied or written.
    OtherExport,
}

#[derive(Default)]
struct State {
    objects: BTreeMap<String, Vec<u8>>,
    /// Keys of objects that can't be read, as if they were encrypted with a forbidden key.
    unreadable_keys: BTreeSet<String>,
    fault: Option<Fault>,
    reads: usize,
    listings: Vec<usize>,
    /// When each object was last written, as a number that grows with each write.
    written: BTreeMap<String, u64>,
    writes: u64,
}

/// Objects by key. The ETag of an object is its digest.
#[derive(Default)]
pub(crate) struct Bucket(Mutex<State>);

impl Bucket {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn fail_next(&self, fault: Fault) {
        self.state().fault = Some(fault);
    }

    /// Keys that contain `folder`.
    pub(crate) fn listed(&self, folder: &str) -> Vec<String> {
        self.state().objects.keys().filter(|key| key.contains(folder)).cloned().collect()
    }

    /// How many requests read objects since the last call of this function.
    pub(crate) fn reads(&self) -> usize {
        std::mem::take(&mut self.state().reads)
    }

    /// How many keys each listing returned since the last call of this function.
    pub(crate) fn listings(&self) -> Vec<usize> {
        std::mem::take(&mut self.state().listings)
    }

    pub(crate) fn object(&self, key: &str) -> Vec<u8> {
        self.state().objects.get(key).cloned().unwrap_or_default()
    }

    /// Makes an object unreadable until it is replaced. It can still be replaced.
    pub(crate) fn make_unreadable(&self, key: String) {
        self.state().unreadable_keys.insert(key);
    }

    pub(crate) fn put(&self, key: String, bytes: Vec<u8>) {
        let mut state = self.state();
        state.writes += 1;
        let now = state.writes;
        state.written.insert(key.clone(), now);
        state.unreadable_keys.remove(&key);
        state.objects.insert(key, bytes);
    }

    /// Writes an object if its ETag is `over`; `None` stands for no object.
    fn put_over(&self, key: &str, bytes: Vec<u8>, over: Option<&str>) -> PutOutcome {
        let there = self.state().objects.get(key).map(|bytes| Digest::of(bytes).to_string());
        if there.as_deref() != over {
            return PutOutcome::Conflict;
        }
        let etag = Digest::of(&bytes).to_string();
        self.put(key.to_owned(), bytes);
        PutOutcome::Done { etag }
    }

    /// Whether another agent has just replaced this object.
    fn is_overtaken(&self, key: &str) -> bool {
        let is_overtaken = key.ends_with("/snapshot.db") && self.takes_fault(Fault::OtherExport);
        if is_overtaken {
            self.put(key.to_owned(), b"another export".to_vec());
        }
        is_overtaken
    }

    pub(crate) fn takes_fault(&self, fault: Fault) -> bool {
        self.state().fault.take_if(|next| *next == fault).is_some()
    }
}

pub(crate) fn moved(bytes: &[u8]) -> SizeAndDigest {
    SizeAndDigest { size: bytes.len() as u64, sha256: Digest::of(bytes) }
}

fn refused() -> StoreError {
    StoreError::Unavailable("the bucket does not answer".into())
}

#[async_trait]
impl ObjectStore for Bucket {
    async fn get(&self, key: &str, most: usize) -> Result<Option<Object>, StoreError> {
        self.state().reads += 1;
        if self.takes_fault(Fault::GetUnavailable) {
            return Err(refused());
        }
        if self.takes_fault(Fault::GetHangs) {
            return std::future::pending().await;
        }
        if self.takes_fault(Fault::Get) {
            return Err(StoreError::Bad(format!("reading {key}: refused")));
        }
        if self.state().unreadable_keys.contains(key) {
            return Err(StoreError::Forbidden(format!("reading {key}: AccessDenied")));
        }
        let bytes = self.state().objects.get(key).cloned();
        if let Some(bytes) = bytes.as_ref().filter(|bytes| bytes.len() > most) {
            return Err(too_large(&format!("reading {key}"), bytes.len(), most));
        }
        Ok(bytes.map(|bytes| Object { etag: Digest::of(&bytes).to_string(), bytes }))
    }

    async fn put_if_absent(&self, key: &str, bytes: Vec<u8>) -> Result<PutOutcome, StoreError> {
        if self.takes_fault(Fault::Put) {
            return Err(refused());
        }
        if self.state().unreadable_keys.contains(key) {
            return Err(StoreError::Forbidden(format!("writing {key}: AccessDenied")));
        }
        Ok(self.put_over(key, bytes, None))
    }

    async fn put_if_match(
        &self,
        key: &str,
        bytes: Vec<u8>,
        over: &str,
    ) -> Result<PutOutcome, StoreError> {
        Ok(self.put_over(key, bytes, Some(over)))
    }

    async fn upload(
        &self,
        key: &str,
        chunks: &mut dyn ChunkSource,
    ) -> Result<SizeAndDigest, StoreError> {
        let mut bytes = Vec::new();
        if self.takes_fault(Fault::Stall) {
            for _ in 0..3 {
                chunks.next(&mut bytes).await.map_err(StoreError::Source)?;
            }
            return Err(refused());
        }
        while chunks.next(&mut bytes).await.map_err(StoreError::Source)? {}
        if self.takes_fault(Fault::DataDeleted) {
            self.state().objects.retain(|key, _| !key.contains("/data/"));
        }
        let stored = moved(&bytes);
        self.put(key.to_owned(), bytes);
        Ok(stored)
    }

    async fn replace(
        &self,
        key: &str,
        chunks: &mut dyn ChunkSource,
        over: Option<&str>,
    ) -> Result<PutOutcome, StoreError> {
        let mut bytes = Vec::new();
        while chunks.next(&mut bytes).await.map_err(StoreError::Source)? {
            if self.takes_fault(Fault::Export) {
                return Err(refused());
            }
        }
        if self.is_overtaken(key) {
            return Ok(PutOutcome::Conflict);
        }
        Ok(self.put_over(key, bytes, over))
    }

    async fn copy(
        &self,
        from: &ObjectVersion,
        to: &str,
        over: Option<&str>,
    ) -> Result<PutOutcome, StoreError> {
        // the test whether a store honours `If-Match` on copies is not an export
        if !to.contains("/probe/") && self.takes_fault(Fault::Export) {
            return Err(refused());
        }
        if self.is_overtaken(&from.key) {
            return Err(StoreError::Unavailable("the source was replaced".into()));
        }
        let bytes = self.state().objects.get(&from.key).cloned().ok_or_else(refused)?;
        Ok(self.put_over(to, bytes, over))
    }

    async fn download(&self, key: &str, file: &Path) -> Result<Option<SizeAndDigest>, StoreError> {
        let Some(bytes) = self.state().objects.get(key).cloned() else { return Ok(None) };
        std::fs::write(file, &bytes).map_err(|error| StoreError::Local(error.to_string()))?;
        Ok(Some(moved(&bytes)))
    }

    async fn tail(&self, key: &str, most: u64) -> Result<Option<ObjectTail>, StoreError> {
        if self.takes_fault(Fault::Tail) {
            return Err(StoreError::Forbidden(format!("reading {key}: AccessDenied")));
        }
        self.state().reads += 1;
        let Some(bytes) = self.state().objects.get(key).cloned() else { return Ok(None) };
        let most = usize::try_from(most).unwrap_or(usize::MAX).min(bytes.len());
        let (size, etag) = (bytes.len() as u64, Digest::of(&bytes).to_string());
        Ok(Some(ObjectTail { size, etag, bytes: bytes[bytes.len() - most..].to_vec() }))
    }

    async fn delete(&self, key: &str) -> Result<(), StoreError> {
        self.state().objects.remove(key);
        Ok(())
    }

    async fn list_stored(&self, prefix: &str) -> Result<Vec<ListedObject>, StoreError> {
        Ok(self.list_after(prefix, "", usize::MAX).await?.objects)
    }

    async fn list_after(
        &self,
        prefix: &str,
        after: &str,
        enough: usize,
    ) -> Result<ListedPart, StoreError> {
        if self.takes_fault(Fault::List) {
            return Err(refused());
        }
        let mut state = self.state();
        let keys =
            state.objects.range(prefix.max(after).to_owned()..).filter(|(key, _)| *key != after);
        let mut keys = keys.take_while(|(key, _)| key.starts_with(prefix));
        let stored = |(key, bytes): (&String, &Vec<u8>)| ListedObject {
            key: key.clone(),
            size: bytes.len() as u64,
            etag: Some(Digest::of(bytes).to_string()),
            age: state.written.get(key).map(|at| state.writes - at),
        };
        let objects: Vec<_> = keys.by_ref().take(enough).map(stored).collect();
        let is_last = keys.next().is_none();
        state.listings.push(objects.len());
        Ok(ListedPart { objects, is_last })
    }

    async fn list(&self, prefix: &str) -> Result<Vec<String>, StoreError> {
        Ok(self.list_stored(prefix).await?.into_iter().map(|stored| stored.key).collect())
    }
}

/// A lock table that does not exist.
pub(crate) struct NoTable;

#[async_trait]
impl Registry for NoTable {
    async fn read(&self, _: &str) -> Result<Vec<TableRow>, StoreError> {
        Err(StoreError::Unavailable("there is no table here".into()))
    }

    async fn write(&self, _: &str, _: &RowWrite) -> Result<WriteOutcome, StoreError> {
        Err(StoreError::Unavailable("there is no table here".into()))
    }

    async fn create_table(&self) -> Result<(), StoreError> {
        Err(StoreError::Unavailable("there is no table here".into()))
    }

    async fn replicas(&self) -> Result<Vec<String>, StoreError> {
        Ok(Vec::new())
    }
}
