//! The client API of one etcd member, by its client URL or, in quarantine, by a unix socket.
//!
//! Only a linearizable read that succeeds in time proves that there is a quorum. `member_list` of the crate
//! etcd-client is not linearizable, so the member list is read right after such a read on the same endpoint
//! (docs/protocol/detection.md#failure-detection). Alarms are read from `Status.errors`: the requests for alarms and
//! for the state of authentication are Raft proposals, so agents never send them regularly.

use crate::{chunk_source::ChunkSource, keys::LiveKeys};
use async_trait::async_trait;
use protocol::{
    cluster::MemberId,
    observation::{Alarm, ContentCheck, ProbeResult, probes::MemberHeader},
    turn::ListedMember,
    version::EtcdVersion,
};
use std::path::{Path, PathBuf};

/// How a member is reached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberEndpoint {
    /// By its client URL.
    Client(String),
    /// By its unix socket in quarantine.
    Socket(PathBuf),
}

/// How many keys exist at a revision.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyCounts {
    /// All of them.
    pub live: u64,
    /// Those with a lease.
    pub leased: u64,
}

/// The metadata of a snapshot whose stream was read to the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StreamFacts {
    /// Revision of the key space, read from the stream.
    pub revision: u64,
    /// The keys at that revision; `None` if they could not be counted.
    pub keys: Option<KeyCounts>,
    /// `raftAppliedIndex` before the stream began. The snapshot holds at least this entry.
    pub applied: u64,
    /// Raft term at that time.
    pub term: u64,
    /// The oldest etcd that can open it, such as 3.6.0; `None` if no limit is known.
    pub min_etcd: Option<EtcdVersion>,
}

/// A snapshot that etcd is sending. The stream ends without an error only if etcd's trailing SHA-256 is present and
/// matches.
pub trait SnapshotStream: ChunkSource {
    /// The snapshot's metadata; `None` until the stream was read to the end.
    fn stream_facts(&self) -> Option<StreamFacts>;
    /// Size of etcd's database file in bytes when the stream began.
    fn database_size(&self) -> u64;
}

/// etcd refused a request or did not answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct EtcdError(pub String);

/// A client of one member.
#[async_trait]
pub trait Etcd: Send + Sync {
    /// Reads `Status`, then makes a linearizable read.
    async fn probe(&self, endpoint: &MemberEndpoint) -> ProbeResult;
    /// Asks a member who it is. That needs neither a login nor a quorum.
    async fn header(&self, endpoint: &MemberEndpoint) -> Option<MemberHeader>;
    /// Why an etcd that is restored from this file would refuse this client, if so.
    async fn refusal_after_restore(&self, snapshot: &Path) -> Result<Option<String>, EtcdError>;
    /// The name, peer URL and first client URL of each member, as this one knows them. It needs no quorum. A member
    /// that never started has its id as its name, and an empty client URL.
    async fn addresses(&self, endpoint: &MemberEndpoint) -> Result<Vec<[String; 3]>, EtcdError>;
    /// Connects to a member to read and write keys.
    async fn keys(&self, endpoint: &MemberEndpoint) -> Result<Box<dyn LiveKeys>, EtcdError>;
    /// HashKV and the number of keys at a revision. etcd reads its whole database for this.
    async fn check(
        &self,
        endpoint: &MemberEndpoint,
        revision: u64,
    ) -> Result<ContentCheck, EtcdError>;
    /// Begins `Maintenance.Snapshot`. Until it ends, etcd's database file grows with each write, so the
    /// stream should be read without long pauses.
    async fn snapshot(
        &self,
        endpoint: &MemberEndpoint,
    ) -> Result<Box<dyn SnapshotStream>, EtcdError>;
    /// HashKV at a revision, 0 for the latest. Returns the revision, the compact revision and the hash.
    async fn hash_kv(
        &self,
        endpoint: &MemberEndpoint,
        revision: u64,
    ) -> Result<(u64, u64, u32), EtcdError>;
    /// The number of keys that exist at a revision. Writes through the member wait while it counts.
    async fn live_keys(&self, endpoint: &MemberEndpoint, revision: u64) -> Result<u64, EtcdError>;
    /// The member list, read right after a linearizable read.
    async fn members(&self, endpoint: &MemberEndpoint) -> Result<Vec<ListedMember>, EtcdError>;
    /// Adds a learner and returns its id. If a learner with this peer URL exists, it returns that one's id.
    async fn add_learner(
        &self,
        endpoint: &MemberEndpoint,
        peer_url: &str,
    ) -> Result<MemberId, EtcdError>;
    /// Promotes a learner to a voter.
    async fn promote(&self, endpoint: &MemberEndpoint, id: MemberId) -> Result<(), EtcdError>;
    /// Commits a raft entry that changes nothing.
    async fn commit_empty_entry(&self, endpoint: &MemberEndpoint) -> Result<(), EtcdError>;
    /// If a member has refused a login because it is a learner, gets its token from a voter. Returns whether it did.
    async fn log_in_for_learner(&self, learner: &MemberEndpoint, voter: &MemberEndpoint) -> bool;
    /// Commits a membership change that gives this member the peer URLs that it has.
    async fn repeat_own_urls(&self, endpoint: &MemberEndpoint) -> Result<(), EtcdError>;
    /// Unless etcd requires a login already, gives this client's user its password and the role `root`, and turns
    /// authentication on.
    async fn require_login(&self, endpoint: &MemberEndpoint) -> Result<(), EtcdError>;
    /// Removes a member, after trying to take the leadership from it. Succeeds if there is no such member.
    async fn remove(&self, endpoint: &MemberEndpoint, id: MemberId) -> Result<(), EtcdError>;
    /// Disarms this alarm and no other. Succeeds if it is not raised.
    async fn disarm(&self, endpoint: &MemberEndpoint, alarm: &Alarm) -> Result<(), EtcdError>;
    /// Compacts to the current revision minus `keep`.
    async fn compact(&self, endpoint: &MemberEndpoint, keep: u64) -> Result<u64, EtcdError>;
    /// Defragments this member's database.
    async fn defragment(&self, endpoint: &MemberEndpoint) -> Result<(), EtcdError>;
}
