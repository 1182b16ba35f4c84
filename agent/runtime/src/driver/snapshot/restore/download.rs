//! Downloads a snapshot, and rebuilds its file from the objects of its chain.
//!
//! If an object is missing or damaged, the snapshot is bad. If it is encrypted for a key that this machine lacks, the
//! snapshot may still be good, and the failure is `Unavailable`.

use super::apply::apply_pack;
use crate::{
    driver::{
        failures::{bad, disk_failed, store_failed, unavailable},
        snapshot::{
            SnapshotStore,
            failure::DataFailure,
            format::codec::BlockError,
            save::chain::PackInChain,
            space,
            temporary_file::{DownloadedSnapshot, TemporaryFile},
        },
    },
    report::progress::MeasuredWork,
};
use agent_ports::{chunk_source::SizeAndDigest, snapshots::VerifiedFile};
use futures_util::future::join_all;
use protocol::{cluster::Digest, manifest::Manifest, registry::ObjectRef, turn::Failure};
use std::{
    path::Path,
    sync::{Arc, Weak},
    time::Duration,
};

/// How often the progress of a download is measured.
const MEASURED_EVERY: Duration = Duration::from_millis(250);
/// The most packs that are downloaded at the same time, and their bytes. A larger pack is downloaded alone.
const BATCH_PACKS: usize = 16;
const BATCH_BYTES: u64 = 32 << 20;

fn stored_bytes(packs: &[PackInChain]) -> u64 {
    packs.iter().fold(0, |sum, part| sum.saturating_add(part.stored))
}

/// Splits packs, the oldest first, into those that are downloaded together.
fn batches(packs: impl Iterator<Item = PackInChain>) -> Vec<Vec<PackInChain>> {
    let mut batches: Vec<Vec<PackInChain>> = Vec::new();
    for part in packs {
        let has_room = |batch: &&mut Vec<PackInChain>| {
            batch.len() < BATCH_PACKS
                && stored_bytes(batch).saturating_add(part.stored) <= BATCH_BYTES
        };
        match batches.last_mut().filter(has_room) {
            Some(batch) => batch.push(part),
            None => batches.push(vec![part]),
        }
    }
    batches
}

impl SnapshotStore {
    /// Downloads an object into a temporary file.
    async fn download_object(
        &self,
        uid: &str,
        key: &str,
        file: TemporaryFile,
        (work, before): (&MeasuredWork, u64),
    ) -> Result<(TemporaryFile, SizeAndDigest), Failure> {
        let full = self.keys(uid).under(key);
        let moved = self.download_to(&full, &file.0, work, before).await?;
        let moved = moved.ok_or_else(|| bad(format!("{full} is not in the bucket")))?;
        Ok((file, moved))
    }

    /// Downloads an object as part of `work`, of which `before` bytes are already done.
    pub(crate) async fn download_to(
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

    /// Like [`Self::hash_file`], but does not read a salvage again that has just been made.
    pub(crate) async fn digest_for_restore(&self, file: &Path) -> Result<SizeAndDigest, Failure> {
        match self.ports.snapshots.known_digest(file) {
            Some(known) => Ok(known),
            None => self.hash_file(file).await,
        }
    }

    /// Size and digest of a file.
    pub(crate) async fn hash_file(&self, file: &Path) -> Result<SizeAndDigest, Failure> {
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
    ) -> Result<(TemporaryFile, SizeAndDigest), DataFailure> {
        let Some(base) = base else {
            let file = self.scratch();
            let made = tokio::fs::File::create_new(&file.0).await;
            made.map_err(|error| disk_failed(&error, "creating the snapshot's file"))?;
            return Ok((file, SizeAndDigest { size: 0, sha256: Digest::of(b"") }));
        };
        let downloaded = self.download_object(uid, &base.key, self.scratch(), (work, 0)).await;
        let (file, found) = downloaded.map_err(DataFailure::of(&base.key))?;
        if found.sha256 != base.sha256 {
            let (key, found, wanted) = (&base.key, &found.sha256, &base.sha256);
            let text = format!("{key} is damaged: its sha256 is {found}, not {wanted}");
            return Err(DataFailure::of(key)(bad(text)));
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

    pub(crate) async fn fetch(
        &self,
        uid: &str,
        object_ref: &ObjectRef,
        size: u64,
    ) -> Result<DownloadedSnapshot, DataFailure> {
        self.fetch_each(uid, object_ref, size, async |_, _, _| ()).await
    }

    /// Also passes each snapshot of the chain to `each`, with its size, before the next pack changes the file. Of
    /// those only the digests of the parts are checked.
    pub(crate) async fn fetch_each(
        &self,
        uid: &str,
        object_ref: &ObjectRef,
        size: u64,
        mut each: impl AsyncFnMut(VerifiedFile, ObjectRef, u64),
    ) -> Result<DownloadedSnapshot, DataFailure> {
        let (packs, base) = self.packs_to_base(uid, object_ref).await?;
        let base_size = match &base {
            Some(base) => {
                self.read_tail(uid, &base.key, 1).await.map_err(DataFailure::of(&base.key))?.size
            }
            None => 0,
        };
        let given = packs.first().map_or(base_size, |newest| newest.pack.size);
        if given != size {
            return Err(bad(format!(
                "the snapshot {} is damaged: its objects produce a file of {given} bytes, expected {size}",
                object_ref.key
            )).into());
        }
        // an earlier file of the chain may be larger than the last
        let file = packs.iter().map(|part| part.pack.size).max().unwrap_or(0).max(base_size);
        // the digest of a pack's blocks is checked, and these are the whole file
        let only = packs.first().filter(|_| packs.len() == 1 && base.is_none());
        let mut whole = only.map(|it| SizeAndDigest { size, sha256: it.pack.blocks_sha256 });
        let total = base_size.saturating_add(stored_bytes(&packs));
        let batches = batches(packs.into_iter().rev());
        let largest = batches.iter().map(|batch| stored_bytes(batch)).max();
        let written = file.saturating_add(largest.unwrap_or(0));
        self.has_space(space::needed(written), "to download a snapshot")?;
        let (work, mut done) = (self.begin_work("downloads the snapshot", total), base_size);
        let (file, base_file) = self.download_base(uid, base.as_ref(), &work).await?;
        let so_far = |it: &ObjectRef| {
            VerifiedFile::new(&file.0, &it.sha256, &it.sha256).expect("equal digests")
        };
        if let Some(base) = base {
            each(so_far(&base), base, base_size).await;
        }
        if batches.is_empty() {
            whole = Some(base_file);
        }
        for batch in batches {
            work.set_done(done);
            let downloads =
                batch.iter().map(|it| self.download_pack(uid, it, &file.0, (&work, done)));
            let downloaded = join_all(downloads).await;
            done = done.saturating_add(stored_bytes(&batch));
            for (part, blocks) in batch.into_iter().zip(downloaded) {
                let failed = DataFailure::of(&part.key);
                let (made, size) =
                    (ObjectRef { key: part.key.clone(), sha256: part.pack.sha256 }, part.pack.size);
                let applied = async {
                    let Some(blocks) = blocks? else { return Ok(()) };
                    self.apply(&part, &blocks.0, Weak::new(), &file.0).await
                };
                applied.await.map_err(failed)?;
                each(so_far(&made), made, size).await;
            }
        }
        let whole = match whole {
            Some(whole) => whole,
            None => self.hash_file(&file.0).await?,
        };
        let SizeAndDigest { size: found, sha256 } = whole;
        let verified =
            VerifiedFile::new(&file.0, &sha256, &object_ref.sha256).filter(|_| found == size);
        let verified = verified.ok_or_else(|| {
            bad(format!(
                "the snapshot {} is damaged: {found} bytes with sha256 {sha256}, expected {size} bytes with {}",
                object_ref.key, object_ref.sha256
            ))
        })?;
        Ok(DownloadedSnapshot { _file: Some(file.into()), verified })
    }

    /// Downloads a pack. One that is alone in its batch is written to the file `onto` meanwhile. Returns the pack's file
    /// unless that has succeeded: only the complete file can show that a pack is damaged.
    async fn download_pack(
        &self,
        uid: &str,
        part: &PackInChain,
        onto: &Path,
        progress: (&MeasuredWork, u64),
    ) -> Result<Option<TemporaryFile>, Failure> {
        let (file, running) = (self.scratch(), Arc::new(()));
        let (path, is_running) = (file.0.clone(), Arc::downgrade(&running));
        let download = async move {
            let _running = running;
            self.download_object(uid, &part.key, file, progress).await
        };
        let apply = async {
            part.stored > BATCH_BYTES && self.apply(part, &path, is_running, onto).await.is_ok()
        };
        let (downloaded, is_applied) = tokio::join!(download, apply);
        Ok(Some(downloaded?.0).filter(|_| !is_applied))
    }

    /// Writes the blocks of a pack to the file `onto`.
    async fn apply(
        &self,
        &PackInChain { ref key, ref pack, stored }: &PackInChain,
        blocks: &Path,
        download: Weak<()>,
        onto: &Path,
    ) -> Result<(), Failure> {
        let (pack, blocks) = (pack.clone(), blocks.to_owned());
        let (onto, keys) = (onto.to_owned(), self.config.snapshot_keys.clone());
        let apply = move || apply_pack(&pack, (&blocks, stored), download, &onto, &keys);
        let applied = tokio::task::spawn_blocking(apply).await.map_err(unavailable)?;
        applied.map_err(|error| match error {
            BlockError::Damaged(why) => bad(format!("the blocks of {key} are damaged: {why}")),
            BlockError::NoKey(why) => unavailable(format!("the blocks of {key} are {why}")),
            BlockError::Disk(error) => {
                disk_failed(&error, &format!("writing the blocks of {key} to the snapshot's file"))
            }
        })
    }

    /// Returns the local or cached file if it belongs to this snapshot and is unchanged. Otherwise downloads it.
    pub(crate) async fn cached_or_fetched(
        &self,
        uid: &str,
        object_ref: &ObjectRef,
        size: u64,
    ) -> Result<DownloadedSnapshot, DataFailure> {
        let local = self.local_path(&object_ref.key);
        if let Ok(found) = self.digest_for_restore(&local).await
            && let Some(verified) = VerifiedFile::new(&local, &found.sha256, &object_ref.sha256)
        {
            return Ok(DownloadedSnapshot { _file: None, verified });
        }
        if let Some(cached) = self.state.cache.take(object_ref).await {
            let found = self.digest_for_restore(cached.verified.path()).await;
            if found.is_ok_and(|found| found.sha256 == object_ref.sha256 && found.size == size) {
                return Ok(cached);
            }
            self.remove_cached_file().await;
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
        pack::{BLOCK, BlockEncoding, BlockRange, Pack},
        turn::FailureKind,
        wire::{Keys, encode_pack_tail},
    };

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
    async fn a_large_pack_is_checked_although_it_is_applied_during_its_download() {
        let (fakes, file) = (FakePorts::new(1), vec![7; BATCH_BYTES as usize + BLOCK]);
        let object_ref = put(&fakes, None, &file, file.len() / BLOCK);
        let store = fakes.snapshots();
        let fetched = store.fetch(UID, &object_ref, file.len() as u64).await;
        assert!(
            fetched.is_ok_and(|it| std::fs::read(it.verified.path()).is_ok_and(|it| it == file))
        );
        let key = store.keys(UID).under(&object_ref.key);
        let stored = store.ports.store.get(&key, usize::MAX).await.expect("read");
        let mut bytes = stored.expect("it exists").bytes;
        bytes[file.len() - 1] ^= 1;
        fakes.put(key, bytes);
        assert_eq!(failed(&fakes, &object_ref, file.len()).await, FailureKind::Bad);
    }

    #[tokio::test]
    async fn a_pack_is_applied_while_its_file_grows() {
        let (fakes, file) = (FakePorts::new(1), vec![7; 600 * BLOCK]);
        let store = fakes.snapshots();
        let found = store.packs_to_base(UID, &put(&fakes, None, &file, 600)).await;
        let part = found.expect("its index").0.remove(0);
        for is_finished in [true, false] {
            let (blocks, onto, running) = (store.scratch(), store.scratch(), Arc::new(()));
            std::fs::write(&onto.0, []).expect("created");
            let apply = store.apply(&part, &blocks.0, Arc::downgrade(&running), &onto.0);
            let download = async {
                let mut to = std::fs::File::create(&blocks.0).expect("created");
                let mut append = || std::io::Write::write_all(&mut to, &file[..300 * BLOCK]);
                append().expect("written");
                while onto.0.metadata().is_ok_and(|it| it.len() == 0) {
                    tokio::task::yield_now().await;
                }
                is_finished.then(append).transpose().expect("written");
                drop(running);
            };
            assert_eq!(tokio::join!(apply, download).0.is_ok(), is_finished);
            assert_eq!(std::fs::read(&onto.0).is_ok_and(|it| it == file), is_finished);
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
