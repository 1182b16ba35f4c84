//! Uploads of packs: the object is whole, or the upload fails.

use super::{BUCKET, Embedded, Store, client, done, front::Front};
use agent_aws::s3::S3Store;
use agent_ports::{
    chunk_source::{ChunkSource, SizeAndDigest},
    object_store::{ObjectStore as _, StoreError},
};
use async_trait::async_trait;
use protocol::cluster::Digest;
use std::path::Path;

/// More than two parts.
const SIZE: usize = 17 << 20;

/// Noise in chunks as small as etcd's.
struct Source {
    bytes: Vec<u8>,
    read: usize,
    /// It fails after its last byte, as a snapshot with a wrong digest does.
    is_damaged: bool,
}

impl Source {
    fn of(size: usize) -> Self {
        let mut bytes = vec![0; size];
        fastrand::Rng::with_seed(1).fill(&mut bytes);
        Self { bytes, read: 0, is_damaged: false }
    }
}

#[async_trait]
impl ChunkSource for Source {
    async fn next(&mut self, into: &mut Vec<u8>) -> Result<bool, String> {
        let Some(chunk) = self.bytes[self.read..].chunks(32 << 10).next() else {
            tokio::time::sleep(std::time::Duration::from_millis(200)).await; // for the store to act too early
            return if self.is_damaged { Err("it is damaged".into()) } else { Ok(false) };
        };
        into.extend_from_slice(chunk);
        self.read += chunk.len();
        Ok(true)
    }

    fn size_and_digest(&self) -> SizeAndDigest {
        SizeAndDigest { size: self.read as u64, sha256: Digest::of(&self.bytes[..self.read]) }
    }
}

pub(super) async fn few_requests_store_all_or_nothing(store: &impl Store, scratch: &Path) {
    for size in [5, 15 << 20, 16 << 20, SIZE] {
        let (key, file) = (format!("few/{size}"), scratch.join(size.to_string()));
        let mut source = Source::of(size);
        let moved = store.upload_in_few_requests(&key, &mut source).await.expect(&key);
        assert_eq!(store.download(&key, &file).await, Ok(Some(moved)), "{key}");
        assert_eq!(moved.sha256, Digest::of(&source.bytes), "{key}");
        let mut damaged = Source { is_damaged: true, ..Source::of(size) };
        let failed = store.upload_in_few_requests("few/broken", &mut damaged).await;
        assert!(matches!(failed, Err(StoreError::Source(_))), "{size}: {failed:?}");
        assert_eq!(store.list("few/broken").await, Ok(Vec::new()), "{size}");
    }
}

/// That is how an export of a doubtful snapshot ends.
pub(super) async fn a_source_that_fails_at_its_end_replaces_nothing(store: &impl Store, _: &Path) {
    let etag = done(store.put_if_absent("kept", b"sound".to_vec()).await);
    for size in [5, SIZE] {
        let mut damaged = Source { is_damaged: true, ..Source::of(size) };
        let failed = store.replace("kept", &mut damaged, Some(&etag)).await;
        assert!(matches!(failed, Err(StoreError::Source(_))), "{size}: {failed:?}");
        let there = store.get("kept", 100).await.expect("the store answers");
        assert_eq!(there.map(|it| it.bytes), Some(b"sound".to_vec()), "{size}");
    }
}

#[tokio::test]
async fn less_than_two_parts_take_one_request() {
    let embedded = Embedded::start().await;
    let front = Front::start(embedded.server.direct_url()).await;
    let store = S3Store::new(client(&front.url, "secret").await.s3, BUCKET);
    let stored = store.upload_in_few_requests("pack", &mut Source::of(15 << 20)).await;
    stored.expect("it is stored");
    assert_eq!(front.count(|_| true), 1);
}
