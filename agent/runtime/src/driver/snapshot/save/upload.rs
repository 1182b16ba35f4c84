//! Stores the data of a snapshot in the bucket: as a pack with the blocks that changed, as a pack with all blocks,
//! or as a plain file.
//!
//! A whole file is packed if it begins a chain, if a recovery waits for it, or if it must be encrypted. The others are
//! saved for an operator, and any tool can read them.

use super::{
    chain::{is_pack, next_key},
    diff::HashedBlocks,
    open_chain::{ChainStep, OpenChain},
};
use crate::driver::{
    failures::{bad, store_failed, unavailable},
    snapshot::{SnapshotStore, counted::CountedChunks, format::pack::PackUpload},
};
use agent_ports::{
    chunk_source::{ChunkSource, SizeAndDigest},
    etcd::SnapshotStream,
    snapshots::InspectedSnapshot,
};
use protocol::{
    manifest::SnapshotTrigger,
    pack::{Blocks, Chain, is_young_enough},
    registry::ObjectRef,
    turn::{Failure, SaveRequest},
    wire::Keys,
};
use std::path::Path;

/// Data of a snapshot that is in the bucket.
pub(crate) struct StoredData {
    /// Its key.
    pub(crate) key: String,
    /// Size and digest of the file that it restores to.
    pub file: SizeAndDigest,
    /// Keys of the earlier objects of its chain, the base first.
    pub(crate) needs: Vec<String>,
}

impl SnapshotStore {
    /// The name of the chain that a save begins or extends.
    fn chain_of<'a>(&self, save: &'a SaveRequest) -> Option<&'a str> {
        save.chain.as_deref().filter(|_| self.config.incremental)
    }

    /// Whether a save stores a plain file.
    pub(crate) fn stores_plain_file(&self, save: &SaveRequest) -> bool {
        self.chain_of(save).is_none() && !self.packs(save.reason)
    }

    /// Whether a file outside any chain is packed.
    fn packs(&self, reason: SnapshotTrigger) -> bool {
        let is_awaited = matches!(
            reason,
            SnapshotTrigger::Salvage | SnapshotTrigger::Suspicion | SnapshotTrigger::Opened
        );
        (is_awaited && self.config.incremental) || self.config.snapshot_keys.encrypts()
    }

    /// A fresh key for a file outside any chain. Its ending decides how the file is stored.
    pub(crate) fn new_key(&self, inc: u64, reason: SnapshotTrigger) -> String {
        if self.packs(reason) {
            next_key(inc, &[])
        } else {
            Keys::data(inc, &uuid::Uuid::new_v4().to_string())
        }
    }

    /// Stores a snapshot as a full file or as a pack of the open chain. The returned step must be joined to
    /// the chain once the manifest is published.
    pub(crate) async fn store_snapshot(
        &self,
        uid: &str,
        save: &SaveRequest,
        snapshot: &mut dyn SnapshotStream,
        chain: &mut Option<OpenChain>,
    ) -> Result<(StoredData, ChainStep), Failure> {
        let name = self.chain_of(save);
        let database = snapshot.database_size();
        let now = self.ports.clock.now();
        let fits = |chain: &&mut OpenChain| {
            name.is_some()
                && save.extends(&chain.known(), database)
                && is_young_enough(now.since(chain.began))
        };
        if let Some(chain) = chain.as_mut().filter(fits) {
            return self.store_changes(uid, save.inc, snapshot, chain).await;
        }
        let Some(name) = name else {
            let data = self.store_whole(uid, self.new_key(save.inc, save.reason), snapshot).await?;
            return Ok((data, ChainStep::None));
        };
        *chain = None; // frees its table of blocks before another is made
        let mut blocks = Blocks::new();
        let mut hashed = HashedBlocks::new(snapshot, &mut blocks);
        let data = self.store_whole(uid, next_key(save.inc, &[]), &mut hashed).await?;
        let base = OpenChain {
            name: name.to_owned(),
            inc: save.inc,
            began: now,
            newest: ObjectRef { key: data.key.clone(), sha256: data.file.sha256 },
            keys: vec![data.key.clone()],
            grown: Chain { base: data.file.size, packs: 1, bytes: 0 },
            blocks,
            database,
            outgrown: false,
        };
        Ok((data, ChainStep::Base(Box::new(base))))
    }

    async fn store_changes(
        &self,
        uid: &str,
        inc: u64,
        snapshot: &mut dyn SnapshotStream,
        chain: &mut OpenChain,
    ) -> Result<(StoredData, ChainStep), Failure> {
        let key = next_key(inc, &chain.keys);
        let (newest, blocks) = (chain.newest.clone(), &mut chain.blocks);
        let pack = PackUpload::differences(snapshot, newest, blocks, &self.config.snapshot_keys);
        let mut pack = pack.map_err(unavailable)?;
        let stored = match self.upload_pack(uid, &key, &mut pack).await {
            Err(failure) => {
                chain.outgrown = pack.outgrew(); // so that the next save stores a full file
                return Err(failure);
            }
            Ok(stored) => stored,
        };
        let moved = snapshot.size_and_digest();
        let newest = ObjectRef { key: key.clone(), sha256: moved.sha256 };
        let step =
            ChainStep::Pack { newest, bytes: stored.size, database: snapshot.database_size() };
        Ok((StoredData { key, file: moved, needs: chain.keys.clone() }, step))
    }

    /// Stores all blocks of a file.
    async fn store_whole(
        &self,
        uid: &str,
        key: String,
        chunks: &mut dyn ChunkSource,
    ) -> Result<StoredData, Failure> {
        if is_pack(&key) {
            let mut pack =
                PackUpload::whole(chunks, &self.config.snapshot_keys).map_err(unavailable)?;
            self.upload_pack(uid, &key, &mut pack).await?;
            return Ok(StoredData { key, file: chunks.size_and_digest(), needs: Vec::new() });
        }
        // parts that equal those of the last plain file are copied inside the bucket, and not sent again
        let (full, mut before) = (self.keys(uid).under(&key), self.state.last_full.lock().await);
        let stored = self.ports.store.upload_reusing_parts(&full, chunks, &mut before).await;
        Ok(StoredData { key, file: stored.map_err(store_failed)?, needs: Vec::new() })
    }

    /// Checks a whole file and stores it.
    pub(crate) async fn store_file(
        &self,
        uid: &str,
        inc: u64,
        file: &Path,
    ) -> Result<(StoredData, InspectedSnapshot), Failure> {
        let inspected = self.check_file(file).await?;
        Ok((
            self.upload_file(uid, self.new_key(inc, SnapshotTrigger::Adopted), file).await?,
            inspected,
        ))
    }

    pub(crate) async fn check_file(&self, file: &Path) -> Result<InspectedSnapshot, Failure> {
        whole(self.ports.snapshots.inspect(file).await?)
    }

    pub(crate) async fn upload_file(
        &self,
        uid: &str,
        key: String,
        file: &Path,
    ) -> Result<StoredData, Failure> {
        let size = std::fs::metadata(file).map_or(0, |file| file.len());
        let chunks = self.ports.snapshots.read_chunks(file).await?;
        let mut chunks = CountedChunks::new(chunks, self.begin_work("uploads a snapshot", size));
        self.store_whole(uid, key, &mut chunks).await
    }

    async fn upload_pack(
        &self,
        uid: &str,
        key: &str,
        chunks: &mut dyn ChunkSource,
    ) -> Result<SizeAndDigest, Failure> {
        let full = self.keys(uid).under(key);
        self.ports.store.upload_in_few_requests(&full, chunks).await.map_err(store_failed)
    }
}

/// Refuses a file that does not match the digest at its end.
pub(crate) fn whole(inspected: InspectedSnapshot) -> Result<InspectedSnapshot, Failure> {
    if !inspected.trailer_matches {
        return Err(bad("the snapshot does not match its own sha256, so it is not stored"));
    }
    Ok(inspected)
}
