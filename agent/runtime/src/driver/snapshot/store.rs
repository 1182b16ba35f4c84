//! Stores the data of a snapshot in the bucket, in one of three forms: as a full file, as a pack with the
//! blocks that changed, or, if snapshots are encrypted, as a pack with all blocks.
//!
//! A save that also renews `snapshot.db` stores a plain full file even if snapshots are encrypted, because
//! other tools read it.

use crate::driver::{
    executor::Executor,
    failures::unavailable,
    snapshot::{
        diff::HashedBlocks,
        open_chain::{ChainStep, OpenChain},
        pack::PackUpload,
        upload::SaveFailure,
    },
};
use agent_ports::{
    chunk_source::{ChunkSource, SizeAndDigest},
    etcd::SnapshotStream,
};

use protocol::{
    effect::SaveRequest,
    event::Failure,
    pack::{Blocks, Chain},
    registry::ObjectRef,
    wire::Keys,
};
use std::ops::RangeInclusive;

/// The databases that are uploaded in one request; one connection carries them in a few seconds. Smaller ones are a
/// single part anyway. For larger ones, parts that are sent side by side, repeated and copied are worth their price.
const ONE_REQUEST: RangeInclusive<u64> = 8 << 20..=256 << 20;

/// Data of a snapshot that is in the bucket.
pub struct StoredData {
    /// Its key.
    pub(crate) key: String,
    /// Size and digest of the file that it makes.
    pub file: SizeAndDigest,
    /// Keys of the earlier objects of its chain, the base first.
    pub(crate) needs: Vec<String>,
}

fn new_id() -> String {
    uuid::Uuid::new_v4().to_string()
}

impl Executor {
    /// Stores a snapshot as a full file or as a pack of the open chain. The returned step must be joined to
    /// the chain once the manifest is published.
    pub(crate) async fn store_snapshot(
        &self,
        uid: &str,
        save: &SaveRequest,
        snapshot: &mut dyn SnapshotStream,
        chain: &mut Option<OpenChain>,
        needs_parts: bool,
    ) -> Result<(StoredData, ChainStep), SaveFailure> {
        let name = save.chain.as_deref().filter(|_| self.config.incremental);
        let database = snapshot.database_size();
        let fits =
            |chain: &&mut OpenChain| name.is_some() && save.extends(&chain.known(), database);
        if let Some(chain) = chain.as_mut().filter(fits) {
            return Ok(self.store_changes(uid, save.inc, snapshot, chain).await?);
        }
        let Some(name) = name else {
            return Ok((
                self.store_whole(uid, save.inc, snapshot, save.export).await?,
                ChainStep::None,
            ));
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
    pub(crate) async fn store_whole(
        &self,
        uid: &str,
        inc: u64,
        chunks: &mut dyn ChunkSource,
        plain: bool,
    ) -> Result<StoredData, Failure> {
        if plain || !self.config.snapshot_keys.encrypts() {
            let key = Keys::data(inc, &new_id());
            let moved = self.upload_whole(uid, &key, chunks).await?;
            return Ok(StoredData { key, file: moved, needs: Vec::new() });
        }
        let key = Keys::pack(inc, &new_id());
        let mut pack =
            PackUpload::whole(chunks, &self.config.snapshot_keys).map_err(unavailable)?;
        self.upload_pack(uid, &key, &mut pack).await?;
        Ok(StoredData { key, file: chunks.size_and_digest(), needs: Vec::new() })
    }
}
