//! Fake ports for unit tests of the driver: a bucket in memory and one etcd whose snapshot is a list of
//! pages.
//!
//! A test sets what etcd contains and which call fails next. The ports in `other_ports` refuse nearly all
//! calls.

pub(crate) mod other_ports;

use crate::driver::executor::{Executor, NodeConfig, Ports};
use crate::driver::lock::Locks;
use agent_ports::{
    chunk_source::{ChunkSource, SizeAndDigest},
    etcd::{Etcd, EtcdError, MemberEndpoint, SnapshotStream, StreamFacts},
    object_store::{
        ListedObject, ListedPart, Object, ObjectStore, ObjectTail, ObjectVersion, PutOutcome,
        StoreError, too_large,
    },
};
use async_trait::async_trait;
use protocol::lock::LockKind;
use protocol::{
    cluster::{ClusterId, Digest, Instance, MemberId},
    effect::ListedMember,
    observation::{Alarm, ContentCheck, EtcdStatus, ProbeResult},
    pack::BLOCK,
    time::Span,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

/// A fault that occurs at the next call of its kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// The bucket stops in the middle of an upload.
    Stall,
    /// The bucket refuses an upload in one request.
    OneRequest,
    /// The bucket takes no file, in one request or in parts.
    Outage,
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
    /// A small object can't be written.
    Put,
    /// The copy to `snapshot.db` is refused.
    Copy,
}

#[derive(Default)]
struct State {
    objects: BTreeMap<String, Vec<u8>>,
    /// Keys of objects that can't be read, as if they were encrypted with a forbidden key.
    unreadable_keys: BTreeSet<String>,
    pages: Vec<u8>,
    /// The size that etcd reports, if it is not that of the pages.
    database: Option<u64>,
    live_keys: u64,
    leased_keys: Option<u64>,
    revision: u64,
    fault: Option<Fault>,
    room: Option<u64>,
    /// Whether the member can be salvaged.
    has_log: bool,
    reads: usize,
    one_requests: usize,
    /// Time since the start.
    passed: Span,
    listings: Vec<usize>,
    /// When each object was last written, as a number that grows with each write.
    written: BTreeMap<String, u64>,
    writes: u64,
}

/// A bucket, an etcd and a disk. It implements all ports.
pub(crate) struct FakePorts {
    state: Mutex<State>,
    scratch: tempfile::TempDir,
}

impl FakePorts {
    /// An etcd with this number of pages, and an empty bucket.
    pub(crate) fn new(pages: usize) -> Arc<Self> {
        let state = State { pages: vec![1; pages * BLOCK], live_keys: 100, ..State::default() };
        let scratch = tempfile::tempdir().expect("a scratch directory can be made");
        Arc::new(Self { state: Mutex::new(state), scratch })
    }

    /// An executor without any state from earlier calls.
    pub(crate) fn executor(self: &Arc<Self>) -> Executor {
        let ports = Ports {
            clock: self.clone(),
            store: self.clone(),
            registry: Arc::new(Locks::new(LockKind::DynamoDb, self.clone(), self.clone(), "p")),
            etcd: self.clone(),
            service: self.clone(),
            machine: self.clone(),
            snapshots: self.clone(),
            cloud: None,
        };
        let config = NodeConfig {
            prefix: "p".into(),
            name: "a".into(),
            instance: Instance("a1".into()),
            client_url: "http://a:2379".into(),
            socket: PathBuf::new(),
            state_dir: PathBuf::new(),
            incremental: true,
            snapshot_keys: crate::driver::snapshot::keys::SnapshotKeys::default(),
            hold: None,
        };
        Executor::new(ports, config)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes a page, as a client's write does.
    pub(super) fn write(&self, page: usize) {
        let mut state = self.state();
        state.revision += 1;
        let content = state.revision.to_le_bytes();
        state.pages[page * BLOCK..][..8].copy_from_slice(&content);
    }

    /// Lets time pass.
    pub(super) fn pass(&self, time: Span) {
        self.state().passed.0 += time.0;
    }

    /// How many uploads in one request were tried.
    pub(super) fn one_requests(&self) -> usize {
        self.state().one_requests
    }

    /// Makes the database seem to have this size.
    pub(super) fn set_database_size(&self, bytes: u64) {
        self.state().database = Some(bytes);
    }

    /// Sets the number of keys.
    pub(super) fn set_live_keys(&self, live_keys: u64) {
        self.state().live_keys = live_keys;
    }

    /// Sets how many of the keys have a lease.
    pub(super) fn set_leased_keys(&self, leased_keys: u64) {
        self.state().leased_keys = Some(leased_keys);
    }

    /// Gives the member a log.
    pub(super) fn add_log(&self) {
        self.state().has_log = true;
    }

    /// Sets the free bytes on the disk.
    pub(super) fn set_free_space(&self, bytes: u64) {
        self.state().room = Some(bytes);
    }

    /// The snapshot that etcd would send.
    pub(super) fn file(&self) -> Vec<u8> {
        self.state().pages.clone()
    }

    pub(super) fn fail_next(&self, fault: Fault) {
        self.state().fault = Some(fault);
    }

    /// Keys that contain `folder`.
    pub(super) fn listed(&self, folder: &str) -> Vec<String> {
        self.state().objects.keys().filter(|key| key.contains(folder)).cloned().collect()
    }

    /// How many requests read objects since the last call of this function.
    pub(super) fn reads(&self) -> usize {
        std::mem::take(&mut self.state().reads)
    }

    /// How many keys each listing returned since the last call of this function.
    pub(super) fn listings(&self) -> Vec<usize> {
        std::mem::take(&mut self.state().listings)
    }

    pub(super) fn object(&self, key: &str) -> Vec<u8> {
        self.state().objects.get(key).cloned().unwrap_or_default()
    }

    /// Makes an object unreadable until it is replaced. It can still be replaced.
    pub(super) fn make_unreadable(&self, key: String) {
        self.state().unreadable_keys.insert(key);
    }

    pub(super) fn put(&self, key: String, bytes: Vec<u8>) {
        let mut state = self.state();
        state.writes += 1;
        let now = state.writes;
        state.written.insert(key.clone(), now);
        state.unreadable_keys.remove(&key);
        state.objects.insert(key, bytes);
    }

    fn takes_fault(&self, fault: Fault) -> bool {
        self.state().fault.take_if(|next| *next == fault).is_some()
    }
}

fn moved(bytes: &[u8]) -> SizeAndDigest {
    SizeAndDigest { size: bytes.len() as u64, sha256: Digest::of(bytes) }
}

fn refused() -> StoreError {
    StoreError::Unavailable("the bucket does not answer".into())
}

/// A snapshot that etcd is sending.
struct Stream {
    bytes: Vec<u8>,
    taken: usize,
    leased_keys: Option<u64>,
    revision: u64,
    database: u64,
}

#[async_trait]
impl ChunkSource for Stream {
    async fn next(&mut self, into: &mut Vec<u8>) -> Result<bool, String> {
        let rest = &self.bytes[self.taken..];
        let chunk = &rest[..rest.len().min(3 * BLOCK / 2)];
        into.extend_from_slice(chunk);
        self.taken += chunk.len();
        Ok(!chunk.is_empty())
    }

    fn size_and_digest(&self) -> SizeAndDigest {
        moved(&self.bytes[..self.taken])
    }
}

impl SnapshotStream for Stream {
    fn stream_facts(&self) -> Option<StreamFacts> {
        let streamed = StreamFacts {
            revision: self.revision,
            leased_keys: self.leased_keys,
            applied: self.revision,
            term: 1,
            min_etcd: None,
        };
        (self.taken == self.bytes.len()).then_some(streamed)
    }

    fn database_size(&self) -> u64 {
        self.database
    }
}

#[async_trait]
impl ObjectStore for FakePorts {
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
        if self.state().objects.contains_key(key) {
            return Ok(PutOutcome::Conflict);
        }
        let etag = Digest::of(&bytes).to_string();
        self.put(key.to_owned(), bytes);
        Ok(PutOutcome::Done { etag })
    }

    async fn put_if_match(
        &self,
        key: &str,
        bytes: Vec<u8>,
        over: &str,
    ) -> Result<PutOutcome, StoreError> {
        let there = self.state().objects.get(key).map(|bytes| Digest::of(bytes).to_string());
        if there.as_deref() != Some(over) {
            return Ok(PutOutcome::Conflict);
        }
        let etag = Digest::of(&bytes).to_string();
        self.put(key.to_owned(), bytes);
        Ok(PutOutcome::Done { etag })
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
        self.put(key.to_owned(), bytes);
        Ok(chunks.size_and_digest())
    }

    async fn upload_in_one_request(
        &self,
        key: &str,
        chunks: &mut dyn ChunkSource,
    ) -> Result<SizeAndDigest, StoreError> {
        self.state().one_requests += 1;
        if self.takes_fault(Fault::Outage) {
            self.fail_next(Fault::Stall);
            return Err(refused());
        }
        if self.takes_fault(Fault::OneRequest) {
            chunks.next(&mut Vec::new()).await.map_err(StoreError::Source)?;
            return Err(refused());
        }
        self.upload(key, chunks).await
    }

    async fn copy(
        &self,
        from: &ObjectVersion,
        to: &str,
        over: Option<&str>,
    ) -> Result<PutOutcome, StoreError> {
        // the test whether a store honours `If-Match` on copies is not an export
        if !to.contains("/probe/") && self.takes_fault(Fault::Copy) {
            return Err(refused());
        }
        let there = self.state().objects.get(to).map(|bytes| Digest::of(bytes).to_string());
        if there.as_deref() != over {
            return Ok(PutOutcome::Conflict);
        }
        let bytes = self.state().objects.get(&from.key).cloned().ok_or_else(refused)?;
        let etag = Digest::of(&bytes).to_string();
        self.put(to.to_owned(), bytes);
        Ok(PutOutcome::Done { etag })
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

fn unexpected_call() -> EtcdError {
    EtcdError("the test does not provide this call".into())
}

#[async_trait]
impl Etcd for FakePorts {
    async fn probe(&self, _: &MemberEndpoint) -> ProbeResult {
        let revision = self.state().revision;
        ProbeResult::Status(EtcdStatus {
            cluster_id: ClusterId(7),
            member_id: MemberId(1),
            leader: Some(MemberId(1)),
            term: 1,
            applied: revision,
            revision,
            linearizable: true,
            learner: false,
            alarms: Vec::new(),
            size: 0,
            quota: None,
            version: "3.5.30".into(),
            check: None,
        })
    }

    async fn check(&self, _: &MemberEndpoint, _: u64) -> Result<ContentCheck, EtcdError> {
        Err(unexpected_call())
    }

    async fn snapshot(&self, _: &MemberEndpoint) -> Result<Box<dyn SnapshotStream>, EtcdError> {
        let state = self.state();
        let database = state.database.unwrap_or(state.pages.len() as u64);
        Ok(Box::new(Stream {
            bytes: state.pages.clone(),
            taken: 0,
            leased_keys: state.leased_keys,
            revision: state.revision,
            database,
        }))
    }

    async fn hash_kv(
        &self,
        _: &MemberEndpoint,
        revision: u64,
    ) -> Result<(u64, u64, u32), EtcdError> {
        Ok((revision, 0, 1))
    }

    async fn live_keys(&self, _: &MemberEndpoint, _: u64) -> Result<u64, EtcdError> {
        Ok(self.state().live_keys)
    }

    async fn members(&self, _: &MemberEndpoint) -> Result<Vec<ListedMember>, EtcdError> {
        Err(unexpected_call())
    }

    async fn add_learner(&self, _: &MemberEndpoint, _: &str) -> Result<MemberId, EtcdError> {
        Err(unexpected_call())
    }

    async fn promote(&self, _: &MemberEndpoint, _: MemberId) -> Result<(), EtcdError> {
        Err(unexpected_call())
    }

    async fn remove(&self, _: &MemberEndpoint, _: MemberId) -> Result<(), EtcdError> {
        Err(unexpected_call())
    }

    async fn disarm(&self, _: &MemberEndpoint, _: &Alarm) -> Result<(), EtcdError> {
        Err(unexpected_call())
    }

    async fn compact(&self, _: &MemberEndpoint, _: u64) -> Result<u64, EtcdError> {
        Err(unexpected_call())
    }

    async fn defragment(&self, _: &MemberEndpoint) -> Result<(), EtcdError> {
        Err(unexpected_call())
    }
}
