//! Reads what members hold at a snapshot's revision, so that the new snapshot can be judged
//! (`protocol/src/backups/snapshot_checks.rs`).
//!
//! If a member does not answer, or no longer has a hash for that revision, its content counts as unknown and
//! never as different.

use crate::driver::{peers::of_same_cluster, snapshot::SnapshotStore};
use agent_ports::etcd::{MemberEndpoint, StreamFacts};
use futures_util::future::join_all;
use protocol::{
    manifest::Manifest,
    observation::ContentCheck,
    snapshot_checks::{MemberContent, PeerFinding, SnapshotContext, stays_below},
    turn::SaveRequest,
};
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// How much longer than this member a peer may take to hash. A frozen machine accepts a request and never answers, and no
/// other snapshot is moved while a save runs.
const PEERS_TIMEOUT: Duration = Duration::from_secs(30);

/// What is known of members' content at a snapshot's revision.
#[derive(Debug, Default)]
pub(crate) struct SnapshotFacts {
    pub(crate) live_keys: Option<u64>,
    pub(crate) unleased_keys: Option<u64>,
    /// The same for the snapshot that the incarnation was restored from.
    pub(crate) source_unleased_keys: Option<u64>,
    pub(crate) mine: Option<MemberContent>,
    peers: Vec<MemberContent>,
    corrupt: bool,
    pub(crate) finding: PeerFinding,
}

impl SnapshotFacts {
    /// HashKV and the number of live keys, if both were read at this revision.
    pub(crate) fn check(&self, revision: u64) -> Option<ContentCheck> {
        let mine = self.mine.filter(|content| content.revision == revision)?;
        Some(ContentCheck { revision, hash_kv: mine.hash_kv, live_keys: self.live_keys? })
    }

    pub(crate) fn context<'a>(
        &'a self,
        before: &'a [Manifest],
        save: &'a SaveRequest,
    ) -> SnapshotContext<'a> {
        SnapshotContext {
            before,
            source_keys: save.source_keys,
            source_unleased_keys: self.source_unleased_keys,
            adopted: &save.adopted,
            corrupt: self.corrupt,
            mine: self.mine,
            peers: &self.peers,
        }
    }
}

impl SnapshotStore {
    /// Queries the snapshot's member, right after the stream has ended, and the peers named in the request.
    pub(crate) async fn read_content(
        &self,
        endpoint: &MemberEndpoint,
        StreamFacts { revision, keys, applied, .. }: StreamFacts,
        save: &SaveRequest,
        database: u64,
        corrupt: bool,
    ) -> SnapshotFacts {
        let live_keys = match keys {
            Some(keys) => Some(keys.live),
            None => self.ports.etcd.live_keys(endpoint, revision).await.ok(),
        };
        let began = Instant::now();
        let mine =
            if save.hashes(database) { self.content_of(endpoint, revision).await } else { None };
        let limit = began.elapsed() + PEERS_TIMEOUT;
        let named = save.peers.as_deref().unwrap_or_default();
        let answering = of_same_cluster(&*self.ports.etcd, endpoint, named).await;
        let below =
            join_all(answering.iter().map(|it| self.stays_below(it, applied, revision))).await;
        let finding = match named {
            [] => PeerFinding::NotAsked,
            _ if below.contains(&true) => PeerFinding::Below,
            _ => PeerFinding::Asked,
        };
        let peers = if mine.is_some() {
            self.contents_of(answering, revision, limit).await
        } else {
            Vec::new()
        };
        let unleased_keys = keys.and_then(|keys| keys.live.checked_sub(keys.leased));
        SnapshotFacts {
            live_keys,
            unleased_keys,
            source_unleased_keys: None,
            mine,
            corrupt,
            peers,
            finding,
        }
    }

    /// The unleased keys of the incarnation's source, while it has no snapshot of its own to compare with. If the
    /// manifest can't be read, all keys are compared.
    pub(crate) async fn source_unleased_keys(
        &self,
        uid: &str,
        save: &SaveRequest,
        before: &[Manifest],
    ) -> Option<u64> {
        if before.iter().any(|manifest| manifest.doubt.is_none() && manifest.live_keys.is_some()) {
            return None;
        }
        let key = self.keys(uid).under(save.source_manifest.as_ref()?);
        self.manifest_at(&key).await.ok()??.unleased_keys
    }

    /// Asks one peer at a time. A member that computes a hash applies nothing, so all at once would be an outage.
    async fn contents_of(
        &self,
        mut peers: Vec<String>,
        revision: u64,
        limit: Duration,
    ) -> Vec<MemberContent> {
        let mut slow = self.state.slow_peers.lock().await;
        peers.sort_by_key(|url| slow.iter().position(|it| it == url));
        let mut contents = Vec::new();
        for url in peers {
            slow.retain(|it| *it != url);
            let peer = MemberEndpoint::Client(url.clone());
            let Ok(content) = timeout(limit, self.content_of(&peer, revision)).await else {
                tracing::warn!(
                    "the members were not all compared: {url} returned no hash within {} s; if this repeats, check \
                     the disk and the free memory of that node",
                    limit.as_secs()
                );
                slow.push(url);
                break; // it may still be computing
            };
            contents.extend(content);
        }
        contents
    }

    async fn stays_below(&self, url: &str, applied: u64, revision: u64) -> bool {
        let peer = &MemberEndpoint::Client(url.to_owned());
        let first = self.ports.etcd.probe(peer).await;
        let second = self.ports.etcd.probe(peer).await;
        first
            .status()
            .zip(second.status())
            .is_some_and(|(first, second)| stays_below(applied, revision, first, second))
    }

    async fn content_of(&self, endpoint: &MemberEndpoint, revision: u64) -> Option<MemberContent> {
        let (revision, compact, hash_kv) =
            self.ports.etcd.hash_kv(endpoint, revision).await.ok()?;
        Some(MemberContent { revision, compact, hash_kv })
    }
}
