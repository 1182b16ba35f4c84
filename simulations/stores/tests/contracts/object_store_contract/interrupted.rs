//! Uploads and downloads of large objects that are interrupted must not leave half an object or half a file.

use super::{BUCKET, Embedded, Store};
use agent_aws::s3::target::OpenUploads;
use agent_ports::{
    chunk_source::{ChunkSource, SizeAndDigest},
    object_store::{ObjectStore, ObjectVersion, PutOutcome, StoreError},
};
use async_trait::async_trait;
use protocol::cluster::Digest;
use std::{cell::Cell, future::pending, path::Path, sync::Arc};
use tokio::sync::Notify;

/// Gives this number of MiB, and then an error.
struct FailingSource(u32);

#[async_trait]
impl ChunkSource for FailingSource {
    async fn next(&mut self, into: &mut Vec<u8>) -> Result<bool, String> {
        self.0 = self.0.checked_sub(1).ok_or("it broke off")?;
        into.extend_from_slice(&vec![7; 1 << 20]);
        Ok(true)
    }

    fn size_and_digest(&self) -> SizeAndDigest {
        unreachable!("nothing of it is stored")
    }
}

/// Gives this number of MiB, and then waits for ever.
struct StalledSource(u32, Arc<Notify>);

#[async_trait]
impl ChunkSource for StalledSource {
    async fn next(&mut self, into: &mut Vec<u8>) -> Result<bool, String> {
        let Some(left) = self.0.checked_sub(1) else {
            self.1.notify_one();
            return pending().await;
        };
        self.0 = left;
        into.extend_from_slice(&vec![7; 1 << 20]);
        Ok(true)
    }

    fn size_and_digest(&self) -> SizeAndDigest {
        unreachable!("nothing of it is stored")
    }
}

/// A timeout or a signal cancels uploads. Before the process ends, their parts are deleted.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cancelled_uploads_leave_no_parts() {
    let embedded = Embedded::start().await;
    let unfinished = OpenUploads::default();
    let store = embedded.store.clone().with_open_uploads(unfinished.clone());
    for mebibytes in [9, 20, 61] {
        let still = Arc::new(Notify::new());
        let mut pieces = StalledSource(mebibytes, Arc::clone(&still));
        let mut upload = store.upload("given up", &mut pieces);
        tokio::select! {
            stored = &mut upload => panic!("{stored:?}"),
            () = still.notified() => {}
        }
        assert_eq!(embedded.server.uploads(BUCKET).len(), 1, "the upload has begun");
        drop(upload);
        unfinished.wait_until_done().await;
        assert_eq!(embedded.server.uploads(BUCKET), Vec::<String>::new(), "{mebibytes} MiB");
    }
    embedded.server.stop().await;
}

/// If an upload fails, whatever its size, neither an object nor parts of it are stored.
pub(super) async fn failed_uploads_store_nothing(store: &impl Store, _: &Path) {
    for mebibytes in [0, 3, 8, 20, 61] {
        let broken = store.upload("broken", &mut FailingSource(mebibytes)).await;
        assert_eq!(broken, Err(StoreError::Source("it broke off".to_owned())));
        assert_eq!(store.list("broken").await, Ok(Vec::new()), "{mebibytes} MiB");
    }
}

/// A download while the object is replaced again and again gives one version or an error.
pub(super) async fn downloads_never_mix_versions(store: &impl Store, scratch: &Path) {
    let mut versions = Vec::new();
    for version in [0, 1] {
        let key = format!("version/{version}");
        let put = store.put_if_absent(&key, vec![version; 40 << 20]).await;
        let Ok(PutOutcome::Done { etag }) = put else { panic!("{put:?}") };
        versions.push(ObjectVersion { key, etag });
    }
    let Ok(PutOutcome::Done { etag: mut over }) = store.copy(&versions[0], "replaced", None).await
    else {
        panic!("nothing was there");
    };
    let read_all = Cell::new(false);
    let replace = async {
        for version in versions.iter().cycle().take_while(|_| !read_all.get()) {
            match store.copy(version, "replaced", Some(&over)).await {
                Ok(PutOutcome::Done { etag }) => over = etag,
                other => panic!("only this test replaces it: {other:?}"),
            }
        }
    };
    let read = async {
        for read in 0..10 {
            downloads_one_version_or_fails(store, &scratch.join(read.to_string())).await;
        }
        read_all.set(true);
    };
    tokio::join!(replace, read);
    assert!(
        downloads_one_version_or_fails(store, &scratch.join("at rest")).await,
        "nothing replaces it any more"
    );
}

async fn downloads_one_version_or_fails(store: &impl Store, file: &Path) -> bool {
    match store.download("replaced", file).await {
        Ok(moved) => {
            let bytes = std::fs::read(file).expect("a file");
            let whole = SizeAndDigest { size: bytes.len() as u64, sha256: Digest::of(&bytes) };
            assert_eq!(moved, Some(whole));
            assert!(bytes.iter().all(|byte| *byte == bytes[0]), "bytes of two versions");
            true
        }
        Err(StoreError::Unavailable(_)) => {
            assert!(!file.exists(), "an incomplete file is left");
            false
        }
        Err(error) => panic!("{error}"),
    }
}
