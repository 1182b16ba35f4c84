//! The client of etcd that the agent uses, with a clock.
//!
//! In: requests of a save. Out: etcd's answers, and how long the check of the content took (HashKV and live
//! keys, `agent/runtime/src/driver/snapshot/save/content.rs`). A save makes this check between its data and its
//! manifest, and does nothing else meanwhile. So the rest of its time is that of stream and upload.

use agent_host::etcd::client::EtcdClient;
use agent_ports::{
    etcd::{Etcd, EtcdError, MemberEndpoint, SnapshotStream},
    keys::LiveKeys,
};
use async_trait::async_trait;
use protocol::{
    cluster::MemberId,
    observation::{Alarm, ContentCheck, ProbeResult, probes::MemberHeader},
    turn::ListedMember,
};
use std::{
    path::Path,
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

/// Time limits for a connection and for an ordinary answer. They are no part of the figures.
const PATIENCE: Duration = Duration::from_secs(20);

/// The client, with the time that the checks took.
pub(super) struct TimedEtcd {
    inner: EtcdClient,
    check_time: Mutex<Duration>,
}

impl TimedEtcd {
    pub(super) fn new() -> Self {
        let inner = EtcdClient::new(PATIENCE, PATIENCE);
        Self { inner, check_time: Mutex::default() }
    }

    /// How long the content was checked since the last call of this function.
    pub(super) fn check_time(&self) -> Duration {
        std::mem::take(&mut *self.check_time.lock().unwrap_or_else(PoisonError::into_inner))
    }

    async fn timed<T>(&self, asking: impl Future<Output = T>) -> T {
        let began = Instant::now();
        let answer = asking.await;
        *self.check_time.lock().unwrap_or_else(PoisonError::into_inner) += began.elapsed();
        answer
    }
}

#[async_trait]
impl Etcd for TimedEtcd {
    async fn probe(&self, endpoint: &MemberEndpoint) -> ProbeResult {
        self.inner.probe(endpoint).await
    }

    async fn check(
        &self,
        endpoint: &MemberEndpoint,
        revision: u64,
    ) -> Result<ContentCheck, EtcdError> {
        self.inner.check(endpoint, revision).await
    }

    async fn snapshot(
        &self,
        endpoint: &MemberEndpoint,
    ) -> Result<Box<dyn SnapshotStream>, EtcdError> {
        self.inner.snapshot(endpoint).await
    }

    async fn hash_kv(
        &self,
        endpoint: &MemberEndpoint,
        revision: u64,
    ) -> Result<(u64, u64, u32), EtcdError> {
        self.timed(self.inner.hash_kv(endpoint, revision)).await
    }

    async fn live_keys(&self, endpoint: &MemberEndpoint, revision: u64) -> Result<u64, EtcdError> {
        self.timed(self.inner.live_keys(endpoint, revision)).await
    }

    async fn members(&self, endpoint: &MemberEndpoint) -> Result<Vec<ListedMember>, EtcdError> {
        self.inner.members(endpoint).await
    }

    async fn add_learner(
        &self,
        endpoint: &MemberEndpoint,
        peer_url: &str,
    ) -> Result<MemberId, EtcdError> {
        self.inner.add_learner(endpoint, peer_url).await
    }

    async fn promote(&self, endpoint: &MemberEndpoint, id: MemberId) -> Result<(), EtcdError> {
        self.inner.promote(endpoint, id).await
    }

    async fn remove(&self, endpoint: &MemberEndpoint, id: MemberId) -> Result<(), EtcdError> {
        self.inner.remove(endpoint, id).await
    }

    async fn disarm(&self, endpoint: &MemberEndpoint, alarm: &Alarm) -> Result<(), EtcdError> {
        self.inner.disarm(endpoint, alarm).await
    }

    async fn compact(&self, endpoint: &MemberEndpoint, keep: u64) -> Result<u64, EtcdError> {
        self.inner.compact(endpoint, keep).await
    }

    async fn defragment(&self, endpoint: &MemberEndpoint) -> Result<(), EtcdError> {
        self.inner.defragment(endpoint).await
    }

    async fn header(&self, endpoint: &MemberEndpoint) -> Option<MemberHeader> {
        self.inner.header(endpoint).await
    }

    async fn refusal_after_restore(&self, snapshot: &Path) -> Result<Option<String>, EtcdError> {
        self.inner.refusal_after_restore(snapshot).await
    }

    async fn addresses(&self, endpoint: &MemberEndpoint) -> Result<Vec<[String; 3]>, EtcdError> {
        self.inner.addresses(endpoint).await
    }

    async fn keys(&self, endpoint: &MemberEndpoint) -> Result<Box<dyn LiveKeys>, EtcdError> {
        self.inner.keys(endpoint).await
    }

    async fn commit_empty_entry(&self, endpoint: &MemberEndpoint) -> Result<(), EtcdError> {
        self.inner.commit_empty_entry(endpoint).await
    }

    async fn log_in_for_learner(&self, learner: &MemberEndpoint, voter: &MemberEndpoint) -> bool {
        self.inner.log_in_for_learner(learner, voter).await
    }

    async fn repeat_own_urls(&self, endpoint: &MemberEndpoint) -> Result<(), EtcdError> {
        self.inner.repeat_own_urls(endpoint).await
    }

    async fn require_login(&self, endpoint: &MemberEndpoint) -> Result<(), EtcdError> {
        self.inner.require_login(endpoint).await
    }
}
