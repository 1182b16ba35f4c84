//! Rebuilds a database file from a chain of incremental snapshots.
//!
//! A chain is a full file, the base, and packs. A pack holds the blocks that changed and names the object
//! before it, so a restore finds the whole chain from its newest object (`protocol/src/pack.rs`). If an
//! object of the chain is missing or damaged, the snapshot is bad. If it is encrypted for a key that this
//! machine lacks, the snapshot may still be good, and the failure is `Unavailable`.

use super::{
    SnapshotStore,
    apply::apply_pack,
    codec::BlockError,
    failure::DataFailure,
    space,
    temporary_file::{DownloadedSnapshot, TemporaryFile},
};
use crate::{
    driver::failures::{bad, disk_failed, store_failed, unavailable},
    report::progress::MeasuredWork,
};
use agent_ports::{
    chunk_source::SizeAndDigest,
    object_store::{ObjectTail, StoreError},
    snapshots::VerifiedFile,
};
use futures_util::future::try_join_all;
use protocol::{
    cluster::Digest,
    event::Failure,
    limits::CHAIN_MAX,
    manifest::Manifest,
    pack::Pack,
    registry::ObjectRef,
    wire::{PACK_TRAILER, parse_pack_index, parse_pack_trailer},
};
use std::{path::Path, time::Duration};

/// Bytes that are read first from the end of a pack. Most indexes are shorter, so that one request is enough.
const TAIL: u64 = 256 << 10;
/// How many objects of a chain are looked up at the same time.
const LOOKUPS_AT_ONCE: usize = 16;
/// How often the progress of a download is measured.
const MEASURED_EVERY: Duration = Duration::from_millis(250);

pub(super) fn is_pack(key: &str) -> bool {
    Path::new(key).extension().is_some_and(|extension| extension == "pack")
}

/// One of the packs that a snapshot consists of.
struct PackInChain {
    key: String,
    pack: Pack,
    /// Bytes that are stored for its blocks.
    stored: u64,
}

impl SnapshotStore {
    /// Follows a chain from its newest object to the base. Returns the packs, the newest first, and the base.
    /// There is no base if the oldest pack holds a whole file.
    async fn packs_to_base(
        &self,
        uid: &str,
        object_ref: &ObjectRef,
    ) -> Result<(Vec<PackInChain>, Option<ObjectRef>), Failure> {
        let (mut packs, mut at) = (Vec::new(), object_ref.clone());
        while is_pack(&at.key) {
            if packs.len() >= CHAIN_MAX {
                return Err(bad(format!(
                    "the snapshot {} consists of more than {CHAIN_MAX} packs",
                    object_ref.key
                )));
            }
            let (pack, stored) = self.read_index(uid, &at.key).await?;
            if pack.sha256 != at.sha256 {
                let text = format!(
                    "applying the pack {} produced the wrong file: its sha256 differs",
                    at.key
                );
                return Err(bad(text));
            }
            let (key, before) = (at.key, pack.before.clone());
            packs.push(PackInChain { key, pack, stored });
            let Some(before) = before else { return Ok((packs, None)) };
            at = before;
        }
        Ok((packs, Some(at)))
    }

    /// Reads a pack's index, which is at its end, and the number of bytes that are stored for its blocks.
    async fn read_index(&self, uid: &str, key: &str) -> Result<(Pack, u64), Failure> {
        let bad_pack = |error: &dyn std::fmt::Display| bad(format!("the pack {key}: {error}"));
        let tail = self.read_tail(uid, key, TAIL).await?;
        let parse_trailer = |tail: &ObjectTail| {
            let (_, trailer) = tail.bytes.split_last_chunk::<PACK_TRAILER>()?;
            Some(parse_pack_trailer(trailer, tail.size))
        };
        let trailer =
            parse_trailer(&tail).ok_or_else(|| bad_pack(&"it is too short for a pack"))?;
        let trailer = trailer.map_err(|error| bad_pack(&error))?;
        let wanted = trailer.index_len + PACK_TRAILER as u64;
        let tail = if wanted > tail.bytes.len() as u64 {
            self.read_tail(uid, key, wanted).await?
        } else {
            tail
        };
        let from =
            (tail.bytes.len() as u64).checked_sub(wanted).and_then(|at| usize::try_from(at).ok());
        let index = from.and_then(|at| tail.bytes.get(at..tail.bytes.len() - PACK_TRAILER));
        let index = index
            .ok_or_else(|| unavailable(format!("the end of {key} was not read completely")))?;
        let pack = parse_pack_index(&trailer, index).map_err(|error| bad_pack(&error))?;
        Ok((pack, trailer.blocks_len))
    }

    /// Returns the first of these objects that is no longer in the bucket. It must be called right before the
    /// manifest is written: if a save takes very long, another member may begin a chain of its own, and
    /// retention then deletes the old chain, or new data that has no manifest yet.
    pub async fn first_missing(
        &self,
        uid: &str,
        needs: &[String],
        data: &String,
    ) -> Result<Option<String>, Failure> {
        let keys = self.keys(uid);
        let objects: Vec<&String> = needs.iter().chain([data]).collect();
        // each is looked up, because their folder also holds the data of all earlier snapshots
        for batch in objects.chunks(LOOKUPS_AT_ONCE) {
            let lookups = try_join_all(batch.iter().map(|key| self.exists(keys.under(key))));
            let found = lookups.await.map_err(store_failed)?;
            if let Some(missing) = found.iter().position(|exists| !exists) {
                return Ok(Some(batch[missing].clone()));
            }
        }
        Ok(None)
    }

    async fn exists(&self, key: String) -> Result<bool, StoreError> {
        match self.ports.store.tail(&key, 1).await {
            Ok(tail) => Ok(tail.is_some()),
            // an object that is archived, or whose KMS key is disabled, can't be read but is listed
            Err(error) => {
                self.ports.store.list(&key).await?.contains(&key).then_some(true).ok_or(error)
            }
        }
    }

    /// The manifest that was published earlier for the same content, if all of its objects are still in the
    /// bucket.
    pub(super) async fn earlier_manifest(&self, uid: &str, key: &str) -> Result<Manifest, Failure> {
        let stored = self.manifest_at(key).await?;
        let stored = stored
            .ok_or_else(|| unavailable(format!("{key} was deleted while it was being read")))?;
        if let Some(gone) = self.first_missing(uid, &stored.needs, &stored.data).await? {
            return Err(bad(format!(
                "the snapshot {key} has the same content, but its object {gone} is missing: write a key to etcd \
                 and save again"
            )));
        }
        tracing::info!(
            key,
            "a snapshot with the same content is already published; skipping this one"
        );
        Ok(stored)
    }

    async fn read_tail(&self, uid: &str, key: &str, most: u64) -> Result<ObjectTail, Failure> {
        let full = self.keys(uid).under(key);
        let tail = self.ports.store.tail(&full, most).await.map_err(store_failed)?;
        tail.ok_or_else(|| bad(format!("{full} is not in the bucket")))
    }

    /// Downloads an object into a temporary file.
    async fn download_object(
        &self,
        uid: &str,
        key: &str,
        (work, before): (&MeasuredWork, u64),
    ) -> Result<(TemporaryFile, SizeAndDigest), Failure> {
        let full = self.keys(uid).under(key);
        let file = self.scratch();
        let moved = self.download_to(&full, &file.0, work, before).await?;
        let moved = moved.ok_or_else(|| bad(format!("{full} is not in the bucket")))?;
        Ok((file, moved))
    }

    /// Downloads an object as part of `work`, of which `before` bytes are already done.
    pub(super) async fn download_to(
        &self,
        key: &str,
        file: &Path,
        work: &MeasuredWork,
        before: u64,
    ) -> Result<Option<SizeAndDigest>, Failure> {
        let mut download = self.ports.store.download(key, file);
        loop {
            if let Ok(done) = tokio::time::timeout(MEASURED_EVERY, &mut download).await {
                return done.map_err(store_failed);
            }
            work.set_done(before + std::fs::metadata(file).map_or(0, |file| file.len()));
        }
    }

    /// Size and digest of a file.
    pub(super) async fn hash_file(&self, file: &Path) -> Result<SizeAndDigest, Failure> {
        let mut chunks = self.ports.snapshots.read_chunks(file).await?;
        let mut chunk = Vec::new();
        while chunks.next(&mut chunk).await.map_err(unavailable)? {
            chunk.clear();
        }
        Ok(chunks.size_and_digest())
    }

    /// Downloads the base of a chain. If there is none, an empty file is created for the first pack.
    async fn download_base(
        &self,
        uid: &str,
        base: Option<&ObjectRef>,
        work: &MeasuredWork,
    ) -> Result<(TemporaryFile, SizeAndDigest), Failure> {
        let Some(base) = base else {
            let file = self.scratch();
            let made = tokio::fs::File::create_new(&file.0).await;
            made.map_err(|error| disk_failed(&error, "creating the snapshot's file"))?;
            return Ok((file, SizeAndDigest { size: 0, sha256: Digest::of(b"") }));
        };
        let (file, found) = self.download_object(uid, &base.key, (work, 0)).await?;
        if found.sha256 != base.sha256 {
            let (key, found, wanted) = (&base.key, &found.sha256, &base.sha256);
            return Err(bad(format!("{key} is damaged: its sha256 is {found}, not {wanted}")));
        }
        Ok((file, found))
    }

    /// Downloads all objects of a snapshot, rebuilds its file and checks the file's digest.
    pub async fn download(
        &self,
        uid: &str,
        manifest: &Manifest,
    ) -> Result<DownloadedSnapshot, Failure> {
        let object_ref = ObjectRef { key: manifest.data.clone(), sha256: manifest.sha256 };
        Ok(self.fetch(uid, &object_ref, manifest.size).await?)
    }

    pub(super) async fn fetch(
        &self,
        uid: &str,
        object_ref: &ObjectRef,
        size: u64,
    ) -> Result<DownloadedSnapshot, DataFailure> {
        let (packs, base) = self.packs_to_base(uid, object_ref).await?;
        let base_size = match &base {
            Some(base) => self.read_tail(uid, &base.key, 1).await?.size,
            None => 0,
        };
        let given = packs.first().map_or(base_size, |newest| newest.pack.size);
        if given != size {
            return Err(bad(format!(
                "the snapshot {} is damaged: its objects produce a file of {given} bytes, expected {size}",
                object_ref.key
            )).into());
        }
        // packs are downloaded one after the other; an earlier file of the chain may be larger than the last
        let file = packs.iter().map(|part| part.pack.size).max().unwrap_or(0).max(base_size);
        let largest = packs.iter().map(|part| part.stored).max();
        let written = file.saturating_add(largest.unwrap_or(0));
        self.has_space(space::needed(written), "to download a snapshot")?;
        let total = packs.iter().fold(base_size, |sum, part| sum.saturating_add(part.stored));
        let (work, mut done) = (self.begin_work("downloads the snapshot", total), base_size);
        let (file, base_file) = self.download_base(uid, base.as_ref(), &work).await?;
        for PackInChain { key, pack, stored } in packs.into_iter().rev() {
            work.set_done(done);
            let (blocks, _) = self.download_object(uid, &key, (&work, done)).await?;
            done = done.saturating_add(stored);
            let (onto, keys) = (file.0.clone(), self.config.snapshot_keys.clone());
            let apply = move || apply_pack(&pack, (&blocks.0, stored), &onto, &keys);
            let applied = tokio::task::spawn_blocking(apply).await.map_err(unavailable)?;
            applied.map_err(|error| match error {
                BlockError::Damaged(why) => bad(format!("the blocks of {key} are damaged: {why}")),
                BlockError::NoKey(why) => unavailable(format!("the blocks of {key} are {why}")),
                BlockError::Disk(error) => disk_failed(
                    &error,
                    &format!("writing the blocks of {key} to the snapshot's file"),
                ),
            })?;
        }
        let whole =
            if is_pack(&object_ref.key) { self.hash_file(&file.0).await? } else { base_file };
        let SizeAndDigest { size: found, sha256 } = whole;
        let verified =
            VerifiedFile::new(&file.0, &sha256, &object_ref.sha256).filter(|_| found == size);
        let verified = verified.ok_or_else(|| {
            bad(format!(
                "the snapshot {} is damaged: {found} bytes with sha256 {sha256}, expected {size} bytes with {}",
                object_ref.key, object_ref.sha256
            ))
        })?;
        Ok(DownloadedSnapshot { _file: file, verified })
    }

    /// Returns the cached file if it belongs to this snapshot and is unchanged. Otherwise downloads it.
    pub(super) async fn cached_or_fetched(
        &self,
        uid: &str,
        object_ref: &ObjectRef,
        size: u64,
    ) -> Result<DownloadedSnapshot, DataFailure> {
        if let Some(cached) = self.state.cache.take(object_ref).await {
            let found = self.hash_file(cached.verified.path()).await;
            if found.is_ok_and(|found| found.sha256 == object_ref.sha256 && found.size == size) {
                return Ok(cached);
            }
            tracing::warn!(
                key = object_ref.key,
                "the verified snapshot file changed on disk; downloading it again"
            );
        }
        self.fetch(uid, object_ref, size).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::driver::fakes::FakePorts;
    use protocol::{
        event::FailureKind,
        pack::{BLOCK, BlockEncoding, BlockRange},
        wire::{Keys, encode_pack_tail},
    };
    use std::sync::Arc;

    const UID: &str = "u";

    /// Stores a pack with the first `held` blocks of a file, uncompressed, and returns a reference to it.
    fn put(fakes: &FakePorts, before: Option<ObjectRef>, file: &[u8], held: usize) -> ObjectRef {
        let blocks = &file[..held * BLOCK];
        let pack = Pack {
            before,
            size: file.len() as u64,
            sha256: Digest::of(file),
            stored: BlockEncoding::Plain,
            stored_sha256: Digest::of(blocks),
            blocks_sha256: Digest::of(blocks),
            runs: (held > 0)
                .then_some(BlockRange { first: 0, count: held as u64 })
                .into_iter()
                .collect(),
        };
        let object = [blocks, &encode_pack_tail(&pack, blocks.len() as u64)].concat();
        let key = Keys::pack(1, &file.len().to_string());
        fakes.put(Keys::new("p", UID).under(&key), object);
        ObjectRef { key, sha256: pack.sha256 }
    }

    async fn failed(fakes: &Arc<FakePorts>, object_ref: &ObjectRef, size: usize) -> FailureKind {
        let fetched = fakes.snapshots().fetch(UID, object_ref, size as u64).await;
        Failure::from(fetched.err().expect("the download fails")).kind
    }

    #[tokio::test]
    async fn a_file_of_another_size_is_refused_before_it_is_downloaded() {
        let fakes = FakePorts::new(1);
        let file = vec![7; 3 * BLOCK];
        let plain = ObjectRef { key: Keys::data(1, "plain"), sha256: Digest::of(&file) };
        fakes.put(Keys::new("p", UID).under(&plain.key), file.clone());
        fakes.set_free_space(0); // so that any download fails with `NoSpace`
        for object_ref in [plain, put(&fakes, None, &file, 3)] {
            assert_eq!(failed(&fakes, &object_ref, file.len()).await, FailureKind::NoSpace);
            for size in [file.len() - 1, file.len() + 1, 0] {
                assert_eq!(
                    failed(&fakes, &object_ref, size).await,
                    FailureKind::Bad,
                    "{}",
                    object_ref.key
                );
            }
        }
    }

    #[tokio::test]
    async fn a_download_needs_space_for_the_largest_file_of_its_chain() {
        let fakes = FakePorts::new(1);
        let file = vec![7; 100 * BLOCK];
        let before = put(&fakes, None, &file, 100);
        let end = put(&fakes, Some(before), &file[..BLOCK], 0);
        let pack = file.len() as u64;
        fakes.set_free_space(space::needed(pack + pack / 2));
        assert_eq!(failed(&fakes, &end, BLOCK).await, FailureKind::NoSpace);
        fakes.set_free_space(space::needed(pack + pack));
        let fetched = fakes.snapshots().fetch(UID, &end, BLOCK as u64).await;
        let fetched = fetched.unwrap_or_else(|failure| panic!("{failure:?}"));
        assert_eq!(std::fs::read(fetched.verified.path()).expect("a file"), file[..BLOCK]);
    }
}
