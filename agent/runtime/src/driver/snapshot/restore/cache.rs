//! Keeps the file of the snapshot that was verified or salvaged last, so that a restore need not download it.
//!
//! The file takes space next to the member's data. It is removed when etcd starts, when another snapshot is
//! verified, and after ten minutes. Its digest is checked again before it is used.

use crate::driver::snapshot::temporary_file::{DownloadedSnapshot, TemporaryFile};
use agent_ports::snapshots::VerifiedFile;
use protocol::{cluster::Digest, manifest::Manifest, registry::ObjectRef};
use std::{sync::Arc, time::Duration};
use tokio::{sync::Mutex, task::AbortHandle, time::sleep};

/// Agents agree on a plan faster than this. If they don't, the snapshot is downloaded again.
const KEPT_FOR: Duration = Duration::from_mins(10);

/// Holds at most one file.
#[derive(Default)]
pub(crate) struct SnapshotCache(Arc<Mutex<Option<CachedSnapshot>>>);

struct CachedSnapshot {
    object_ref: ObjectRef,
    file: DownloadedSnapshot,
    /// Whether it stays after use. A salvage does, because the draft changes when a silent node is left out.
    stays: bool,
    _end: End,
}

/// The task that removes the file after a while. It is aborted when this value is dropped.
struct End(AbortHandle);

impl Drop for End {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl SnapshotCache {
    /// Keeps `file` and removes the one that was kept before.
    pub(crate) async fn keep(&self, object_ref: &ObjectRef, file: DownloadedSnapshot) {
        self.put(object_ref.clone(), file, false).await;
    }

    async fn put(&self, object_ref: ObjectRef, file: DownloadedSnapshot, stays: bool) {
        let mut cached = self.0.lock().await;
        let cache = Arc::downgrade(&self.0); // so that the task does not keep the cache alive
        let end = tokio::spawn(async move {
            sleep(KEPT_FOR).await;
            if let Some(cache) = cache.upgrade() {
                cache.lock().await.take();
            }
        });
        *cached = Some(CachedSnapshot { object_ref, file, stays, _end: End(end.abort_handle()) });
    }

    /// Keeps a salvage that had the digest `found` when it was uploaded.
    pub(crate) async fn keep_uploaded(
        &self,
        manifest: &Manifest,
        file: TemporaryFile,
        found: &Digest,
    ) {
        if let Some(verified) = VerifiedFile::new(&file.0, found, &manifest.sha256) {
            let object_ref = ObjectRef { key: manifest.data.clone(), sha256: manifest.sha256 };
            self.put(object_ref, DownloadedSnapshot { _file: Some(file.into()), verified }, true)
                .await;
        }
    }

    /// Whether the file of this snapshot is kept.
    pub(crate) async fn is_of(&self, object_ref: &ObjectRef) -> bool {
        self.0.lock().await.as_ref().is_some_and(|cached| cached.object_ref == *object_ref)
    }

    /// The file of this snapshot, if it is kept. Any other file is removed.
    pub(crate) async fn take(&self, object_ref: &ObjectRef) -> Option<DownloadedSnapshot> {
        let mut cached = self.0.lock().await;
        let found = cached.take().filter(|it| it.object_ref == *object_ref)?;
        let file = found.file.clone();
        *cached = Some(found).filter(|it| it.stays);
        Some(file)
    }

    /// Removes the file if it is a salvage.
    pub(crate) async fn forget_salvage(&self) {
        self.0.lock().await.take_if(|it| it.stays);
    }

    /// Removes the file that is kept.
    pub(crate) async fn forget(&self) {
        self.0.lock().await.take();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::driver::{
        SnapshotStore,
        fakes::FakePorts,
        save_tests::{UID, saved},
    };
    use protocol::{
        cluster::{ClusterId, Digest, MemberId, SeatId},
        manifest::SnapshotTrigger,
        plan::Plan,
        registry::RestoreSource,
        turn::{ExpectedMember, Failure, MachineEffect, SaveRequest, StartEtcd},
        wire::Keys,
    };
    use std::path::PathBuf;

    /// Saves a snapshot and caches its file. Returns a reference to the snapshot, its size and the file's path.
    async fn cache_file(store: &SnapshotStore) -> (ObjectRef, u64, PathBuf) {
        let manifest = saved(store, &SaveRequest::whole(SnapshotTrigger::Hand, 1)).await;
        let file = store.download(UID, &manifest).await.expect("it is not damaged");
        let object_ref = ObjectRef { key: manifest.data, sha256: manifest.sha256 };
        let path = file.verified.path().to_owned();
        store.state.cache.keep(&object_ref, file).await;
        (object_ref, manifest.size, path)
    }

    #[tokio::test]
    async fn the_cached_file_is_used_once_without_a_download() {
        let fakes = FakePorts::new(4);
        let store = fakes.snapshots();
        let (object_ref, size, path) = cache_file(&store).await;
        let file =
            store.cached_or_fetched(UID, &object_ref, size).await.expect("it is not damaged");
        assert_eq!(file.verified.path(), path, "the one that was kept");
        let second =
            store.cached_or_fetched(UID, &object_ref, size).await.expect("it is not damaged");
        assert_ne!(second.verified.path(), path, "another, for the first one is in use");
        drop(file);
        assert!(!path.exists());
    }

    #[tokio::test]
    async fn a_salvage_is_used_for_each_draft_until_it_is_damaged() {
        let fakes = FakePorts::new(4);
        let store = fakes.snapshots();
        let manifest = saved(&store, &SaveRequest::whole(SnapshotTrigger::Hand, 1)).await;
        let file = store.scratch();
        let path = file.0.clone();
        std::fs::write(&path, fakes.file()).expect("written");
        store.state.cache.keep_uploaded(&manifest, file, &manifest.sha256).await;
        let object_ref = ObjectRef { key: manifest.data, sha256: manifest.sha256 };
        let is_used = async || {
            let file = store.cached_or_fetched(UID, &object_ref, manifest.size).await;
            file.expect("the bucket has it").verified.path() == path
        };
        assert_eq!([is_used().await, is_used().await], [true; 2]);
        std::fs::write(&path, "damaged").expect("written");
        assert!(!is_used().await && !path.exists());
    }

    #[tokio::test]
    async fn a_changed_file_is_downloaded_again() {
        let fakes = FakePorts::new(4);
        type Damage = fn(&mut Vec<u8>);
        let damages: [Damage; 3] = [|file| file[5000] ^= 1, |file| file.truncate(4096), Vec::clear];
        for damage in damages {
            let store = fakes.snapshots();
            let (object_ref, size, path) = cache_file(&store).await;
            let mut bytes = fakes.file();
            damage(&mut bytes);
            std::fs::write(&path, bytes).expect("the scratch directory is writable");
            let file =
                store.cached_or_fetched(UID, &object_ref, size).await.expect("it is not damaged");
            assert_ne!(file.verified.path(), path);
            let read = std::fs::read(file.verified.path()).expect("it is there");
            assert_eq!(read, fakes.file(), "downloaded again");
            assert!(!path.exists(), "the changed file is removed");
            fakes.write(1);
        }
    }

    #[tokio::test]
    async fn the_file_of_another_snapshot_is_not_used() {
        let fakes = FakePorts::new(4);
        let store = fakes.snapshots();
        let (object_ref, size, path) = cache_file(&store).await;
        let other = ObjectRef { sha256: Digest::of(b"another"), ..object_ref };
        let refused = store.cached_or_fetched(UID, &other, size).await;
        assert!(refused.is_err(), "the bucket's object has another digest");
        assert!(!path.exists());
    }

    #[tokio::test]
    async fn a_preparation_uses_the_cached_file() {
        let fakes = FakePorts::new(4);
        let store = fakes.snapshots();
        let (object_ref, size, path) = cache_file(&store).await;
        fakes.put(Keys::new("p", UID).under(&object_ref.key), Vec::new()); // a download would fail
        let source = RestoreSource { object: Some(object_ref), size, ..RestoreSource::empty() };
        let draft = Plan::draft(UID.into(), 2, "token".into(), Vec::new(), source);
        let failed = store.prepare(UID, &draft).await.map_err(Failure::from);
        let failure = failed.expect_err("no etcdutl is here");
        assert!(failure.text.contains("does not provide this call"), "{}", failure.text);
        assert!(!path.exists(), "it takes no space beside a second download");
    }

    /// A starting member, a save and a salvage may need the space.
    #[tokio::test]
    async fn the_file_is_removed_when_others_need_the_space() {
        let fakes = FakePorts::new(4);
        let expected = ExpectedMember { member_id: MemberId(1), cluster_id: None };
        let start = StartEtcd { quarantined: false, member: expected, join: None };
        let executor = fakes.executor();
        let store = &executor.snapshots;
        let (_, _, path) = cache_file(store).await;
        executor
            .change_machine(&MachineEffect::Start(start, None))
            .await
            .expect_err("no etcd is here");
        assert!(!path.exists(), "gone before etcd starts");
        let (_, _, path) = cache_file(store).await;
        store
            .salvage(UID, SeatId(0), 1, ClusterId(1), false, false)
            .await
            .expect_err("no database is here");
        assert!(!path.exists(), "gone before a salvage");
        let (_, _, path) = cache_file(store).await;
        saved(store, &SaveRequest::whole(SnapshotTrigger::Hand, 1)).await;
        assert!(!path.exists(), "gone before a save");
        let (_, _, path) = cache_file(store).await;
        drop(executor);
        assert!(!path.exists(), "removed with the executor");
    }
}
