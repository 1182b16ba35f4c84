//! Fake ports for unit tests of the driver: a bucket in memory and one etcd whose snapshot is a list of
//! pages.
//!
//! A test sets what etcd contains and which call fails next. The ports in `other_ports` refuse nearly all
//! calls.

mod bucket;
mod other_ports;

use crate::driver::{
    executor::{Executor, NodeConfig, Ports},
    lock::Locks,
    snapshot::SnapshotStore,
};
use agent_ports::{
    chunk_source::{ChunkSource, SizeAndDigest},
    etcd::{Etcd, EtcdError, KeyCounts, MemberEndpoint, SnapshotStream, StreamFacts},
    keys::LiveKeys,
};
use async_trait::async_trait;
pub(super) use bucket::Fault;
use bucket::{Bucket, NoTable, moved};
use protocol::{
    cluster::{ClusterId, Instance, MemberId},
    lock::LockKind,
    observation::{Alarm, ContentCheck, EtcdStatus, ProbeResult, probes::MemberHeader},
    pack::BLOCK,
    turn::ListedMember,
};
use std::{
    ops::Deref,
    path::Path,
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::time::Instant;

#[derive(Default)]
struct State {
    pages: Vec<u8>,
    /// The size that etcd reports, if it is not that of the pages.
    database: Option<u64>,
    live_keys: u64,
    leased_keys: Option<u64>,
    revision: u64,
    room: Option<u64>,
    memory: Option<u64>,
    /// Milliseconds on the clock.
    elapsed: u64,
    /// Whether the member can be salvaged.
    has_log: bool,
    /// How long HashKV takes, and when each one began.
    hash_time: Duration,
    hashes: Vec<Instant>,
}

/// A bucket, an etcd and a disk. It implements the other ports, and dereferences to its bucket.
pub(crate) struct FakePorts {
    state: Mutex<State>,
    pub(super) bucket: Arc<Bucket>,
    own_dir: tempfile::TempDir,
}

impl Deref for FakePorts {
    type Target = Bucket;

    fn deref(&self) -> &Bucket {
        &self.bucket
    }
}

impl FakePorts {
    /// An etcd with this number of pages, and an empty bucket.
    pub(crate) fn new(pages: usize) -> Arc<Self> {
        let state = State { pages: vec![1; pages * BLOCK], live_keys: 100, ..State::default() };
        let own_dir = tempfile::tempdir().expect("a directory can be made");
        std::fs::create_dir(own_dir.path().join("scratch")).expect("another in it");
        Arc::new(Self { state: Mutex::new(state), bucket: Arc::default(), own_dir })
    }

    /// An executor without any state from earlier calls.
    pub(crate) fn executor(self: &Arc<Self>) -> Executor {
        let locks = Locks::new(LockKind::DynamoDb, Arc::new(NoTable), self.bucket.clone(), "p");
        let ports = Ports {
            clock: self.clone(),
            store: self.bucket.clone(),
            registry: Arc::new(locks),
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

    /// A snapshot store without any state from earlier calls.
    pub(super) fn snapshots(self: &Arc<Self>) -> SnapshotStore {
        self.executor().snapshots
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

    /// Makes the database seem to have this size.
    pub(super) fn set_database_size(&self, bytes: u64) {
        self.state().database = Some(bytes);
    }

    /// Sets the number of keys.
    pub(super) fn set_live_keys(&self, live_keys: u64) {
        self.state().live_keys = live_keys;
    }

    /// Sets how many of the keys have a lease. Without that, they can't be counted from the stream.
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

    /// Sets the available bytes of memory.
    pub(super) fn set_free_memory(&self, bytes: u64) {
        self.state().memory = Some(bytes);
    }

    pub(super) fn set_hash_time(&self, time: Duration) {
        self.state().hash_time = time;
    }

    /// When members were asked for HashKV.
    pub(super) fn hashes(&self) -> Vec<Instant> {
        self.state().hashes.clone()
    }

    /// Advances the clock.
    pub(super) fn pass(&self, milliseconds: u64) {
        self.state().elapsed += milliseconds;
    }

    /// The snapshot that etcd would send.
    pub(super) fn file(&self) -> Vec<u8> {
        self.state().pages.clone()
    }
}

/// A snapshot that etcd is sending, or a file that is read.
#[derive(Default)]
struct Stream {
    bytes: Vec<u8>,
    taken: usize,
    is_from_etcd: bool,
    keys: Option<KeyCounts>,
    revision: u64,
    database: u64,
}

#[async_trait]
impl ChunkSource for Stream {
    async fn next(&mut self, into: &mut Vec<u8>) -> Result<bool, String> {
        if self.is_from_etcd {
            tokio::task::yield_now().await; // so that a save can be cancelled between any two chunks
        }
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
            keys: self.keys,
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

fn unexpected_call() -> EtcdError {
    EtcdError("the test does not provide this call".into())
}

#[async_trait]
impl Etcd for FakePorts {
    async fn probe(&self, endpoint: &MemberEndpoint) -> ProbeResult {
        let revision = self.state().revision;
        self.state().revision += u64::from(has_word(endpoint, "lagging"));
        if has_word(endpoint, "slow") {
            tokio::time::sleep(Duration::from_secs(4)).await;
        }
        ProbeResult::Status(EtcdStatus {
            cluster_id: ClusterId(7 + u64::from(has_word(endpoint, "foreign"))),
            ..protocol::example::status(MemberId(1), revision)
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
            is_from_etcd: true,
            keys: state.leased_keys.map(|leased| KeyCounts { live: state.live_keys, leased }),
            revision: state.revision,
            database,
        }))
    }

    async fn hash_kv(
        &self,
        endpoint: &MemberEndpoint,
        revision: u64,
    ) -> Result<(u64, u64, u32), EtcdError> {
        self.state().hashes.push(Instant::now());
        let time = self.state().hash_time;
        tokio::time::sleep(if has_word(endpoint, "slow") { time * 10 } else { time }).await;
        Ok((revision, 0, 1 + u32::from(has_word(endpoint, "differs"))))
    }

    async fn live_keys(&self, _: &MemberEndpoint, _: u64) -> Result<u64, EtcdError> {
        let state = self.state();
        assert_eq!(
            state.leased_keys, None,
            "keys that the stream has counted are not counted again"
        );
        Ok(state.live_keys)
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

    async fn header(&self, _: &MemberEndpoint) -> Option<MemberHeader> {
        None
    }

    async fn refusal_after_restore(&self, _: &Path) -> Result<Option<String>, EtcdError> {
        Ok(None)
    }

    async fn addresses(&self, _: &MemberEndpoint) -> Result<Vec<[String; 3]>, EtcdError> {
        Err(unexpected_call())
    }

    async fn keys(&self, _: &MemberEndpoint) -> Result<Box<dyn LiveKeys>, EtcdError> {
        Err(unexpected_call())
    }

    async fn commit_empty_entry(&self, _: &MemberEndpoint) -> Result<(), EtcdError> {
        Err(unexpected_call())
    }

    async fn log_in_for_learner(&self, _: &MemberEndpoint, _: &MemberEndpoint) -> bool {
        false
    }

    async fn repeat_own_urls(&self, _: &MemberEndpoint) -> Result<(), EtcdError> {
        Err(unexpected_call())
    }

    async fn require_login(&self, _: &MemberEndpoint) -> Result<(), EtcdError> {
        Err(unexpected_call())
    }
}

/// A peer's URL says how it answers.
fn has_word(endpoint: &MemberEndpoint, word: &str) -> bool {
    matches!(endpoint, MemberEndpoint::Client(url) if url.contains(word))
}
