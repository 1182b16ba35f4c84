//! Reads what members hold at a snapshot's revision, so that the new snapshot can be judged
//! (`protocol/src/snapshot_checks.rs`).
//!
//! If a member does not answer, or no longer has a hash for that revision, its content counts as unknown and
//! never as different.

use crate::driver::{peers::of_same_cluster, snapshot::SnapshotStore};
use agent_ports::etcd::{MemberEndpoint, StreamFacts};
use protocol::{
    effect::SaveRequest,
    manifest::Manifest,
    observation::ContentCheck,
    snapshot_checks::{MemberContent, PeerFinding, SnapshotContext, stays_below},
};
use std::time::Duration;
use tokio::{task::JoinSet, time::timeout};

/// How long a peer may take. A frozen machine accepts a request and never answers, and no other snapshot
/// is moved while a save runs.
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
        let mine = async {
            let live_keys = match keys {
                Some(keys) => Some(keys.live),
                None => self.ports.etcd.live_keys(endpoint, revision).await.ok(),
            };
            if !save.hashes(database) {
                return (live_keys, None);
            }
            (live_keys, self.content_of(endpoint, revision).await)
        };
        let peers = save.peers.as_deref().unwrap_or_default();
        let others = self.contents_of(endpoint, peers, applied, revision);
        let ((live_keys, mine), (peers, finding)) = tokio::join!(mine, others);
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

    /// The content of those peers that answer for this cluster, and whether one of them stays below `revision`.
    async fn contents_of(
        &self,
        own: &MemberEndpoint,
        peers: &[String],
        applied: u64,
        revision: u64,
    ) -> (Vec<MemberContent>, PeerFinding) {
        if peers.is_empty() {
            return (Vec::new(), PeerFinding::NotAsked);
        }
        let mut asked = JoinSet::new();
        for url in of_same_cluster(&*self.ports.etcd, own, peers).await {
            let snapshots = self.clone();
            asked.spawn(timeout(PEERS_TIMEOUT, async move {
                let peer = MemberEndpoint::Client(url);
                let content = snapshots.content_of(&peer, revision).await;
                (
                    content,
                    content.is_none() && snapshots.stays_below(&peer, applied, revision).await,
                )
            }));
        }
        let answers = Vec::from_iter(asked.join_all().await.into_iter().flatten());
        let is_below = answers.iter().any(|(_, is_below)| *is_below);
        let finding = if is_below { PeerFinding::Below } else { PeerFinding::Asked };
        (answers.iter().filter_map(|(content, _)| *content).collect(), finding)
    }

    async fn stays_below(&self, peer: &MemberEndpoint, applied: u64, revision: u64) -> bool {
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
