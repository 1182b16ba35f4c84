//! Stores the data of a snapshot in the bucket, in one of three forms: as a full file, as a pack with the
//! blocks that changed, or, if snapshots are encrypted, as a pack with all blocks.
//!
//! A save that also renews `snapshot.db` stores a plain full file even if snapshots are encrypted, because
//! other tools read it.

use super::{
    SnapshotStore,
    counted::CountedChunks,
    diff::HashedBlocks,
    failure::DataFailure,
    open_chain::{ChainStep, OpenChain},
    pack::PackUpload,
};
use crate::driver::failures::{bad, store_failed, unavailable};
use agent_ports::{
    chunk_source::{ChunkSource, SizeAndDigest},
    etcd::SnapshotStream,
    object_store::StoreError,
    snapshots::InspectedSnapshot,
};
use protocol::{
    effect::SaveRequest,
    event::Failure,
    pack::{Blocks, Chain},
    registry::ObjectRef,
    wire::Keys,
};
use std::{ops::RangeInclusive, path::Path};

/// Database sizes that are uploaded in one request, which takes a few seconds. Smaller ones are a single part
/// anyway. Larger ones justify the cost of parts, which can be sent in parallel, retried and copied.
const ONE_REQUEST: RangeInclusive<u64> = 8 << 20..=256 << 20;

/// Data of a snapshot that is in the bucket.
pub struct StoredData {
    /// Its key.
    pub(super) key: String,
    /// Size and digest of the file that it restores to.
    pub file: SizeAndDigest,
    /// Keys of the earlier objects of its chain, the base first.
    pub(super) needs: Vec<String>,
}

fn new_id() -> String {
    uuid::Uuid::new_v4().to_string()
}

impl SnapshotStore {
    /// Stores a snapshot as a full file or as a pack of the open chain. The returned step must be joined to
    /// the chain once the manifest is published.
    pub(super) async fn store_snapshot(
        &self,
        uid: &str,
        save: &SaveRequest,
        snapshot: &mut dyn SnapshotStream,
        chain: &mut Option<OpenChain>,
        needs_parts: bool,
    ) -> Result<(StoredData, ChainStep), DataFailure> {
        let name = save.chain.as_deref().filter(|_| self.config.incremental);
        let database = snapshot.database_size();
        let fits =
            |chain: &&mut OpenChain| name.is_some() && save.extends(&chain.known(), database);
        if let Some(chain) = chain.as_mut().filter(fits) {
            return Ok(self.store_changes(uid, save.inc, snapshot, chain).await?);
        }
        let Some(name) = name else {
            let data = self.store_whole(uid, save.inc, snapshot, save.export).await?;
            return Ok((data, ChainStep::None));
        };
        *chain = None; // frees its table of blocks before another is made
        let mut blocks = Blocks::new();
        let mut hashed = HashedBlocks::new(snapshot, &mut blocks);
        let is_plain = save.export || !self.config.snapshot_keys.encrypts();
        let data = if is_plain && !needs_parts && ONE_REQUEST.contains(&database) {
            let key = Keys::data(save.inc, &new_id());
            let file = self.upload_in_one_request(uid, &key, &mut hashed).await?;
            StoredData { key, file, needs: Vec::new() }
        } else {
            self.store_whole(uid, save.inc, &mut hashed, is_plain).await?
        };
        let base = OpenChain {
            name: name.to_owned(),
            inc: save.inc,
            newest: ObjectRef { key: data.key.clone(), sha256: data.file.sha256 },
            keys: vec![data.key.clone()],
            grown: Chain { base: data.file.size, packs: 0, bytes: 0 },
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
        let key = Keys::pack(inc, &new_id());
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

    /// Stores a file that needs no other object. It is encrypted if recipients are configured, unless
    /// `plain`.
    async fn store_whole(
        &self,
        uid: &str,
        inc: u64,
        chunks: &mut dyn ChunkSource,
        plain: bool,
    ) -> Result<StoredData, Failure> {
        if plain || !self.config.snapshot_keys.encrypts() {
            let key = Keys::data(inc, &new_id());
            // parts that equal those of the last full file are copied inside the bucket, and not sent again
            let (full, mut before) =
                (self.keys(uid).under(&key), self.state.last_full.lock().await);
            let stored = self.ports.store.upload_reusing_parts(&full, chunks, &mut before).await;
            return Ok(StoredData { key, file: stored.map_err(store_failed)?, needs: Vec::new() });
        }
        let key = Keys::pack(inc, &new_id());
        let mut pack =
            PackUpload::whole(chunks, &self.config.snapshot_keys).map_err(unavailable)?;
        self.upload_pack(uid, &key, &mut pack).await?;
        Ok(StoredData { key, file: chunks.size_and_digest(), needs: Vec::new() })
    }

    /// Checks a whole file and stores it.
    pub async fn store_file(
        &self,
        uid: &str,
        inc: u64,
        file: &Path,
    ) -> Result<(StoredData, InspectedSnapshot), Failure> {
        let inspected = self.check_file(file).await?;
        Ok((self.upload_file(uid, inc, file).await?, inspected))
    }

    pub(super) async fn check_file(&self, file: &Path) -> Result<InspectedSnapshot, Failure> {
        let inspected = self.ports.snapshots.inspect(file).await?;
        if !inspected.trailer_matches {
            return Err(bad("the snapshot does not match its own sha256, so it is not stored"));
        }
        Ok(inspected)
    }

    pub(super) async fn upload_file(
        &self,
        uid: &str,
        inc: u64,
        file: &Path,
    ) -> Result<StoredData, Failure> {
        let size = std::fs::metadata(file).map_or(0, |file| file.len());
        let chunks = self.ports.snapshots.read_chunks(file).await?;
        let mut chunks = CountedChunks::new(chunks, self.begin_work("uploads a snapshot", size));
        self.store_whole(uid, inc, &mut chunks, false).await
    }

    /// Uploads a full file in one request.
    async fn upload_in_one_request(
        &self,
        uid: &str,
        key: &str,
        chunks: &mut dyn ChunkSource,
    ) -> Result<SizeAndDigest, DataFailure> {
        let full = self.keys(uid).under(key);
        let stored = self.ports.store.upload_in_one_request(&full, chunks).await;
        *self.state.last_full.lock().await = None; // its parts are out of date, and may be pruned
        stored.map_err(|error| {
            if matches!(error, StoreError::Source(_)) {
                return DataFailure::Other(store_failed(error));
            }
            DataFailure::OneRequest(store_failed(error))
        })
    }

    /// A pack announces no size, so every store accepts its request.
    async fn upload_pack(
        &self,
        uid: &str,
        key: &str,
        chunks: &mut dyn ChunkSource,
    ) -> Result<SizeAndDigest, Failure> {
        let full = self.keys(uid).under(key);
        self.ports.store.upload_in_one_request(&full, chunks).await.map_err(store_failed)
    }
}
