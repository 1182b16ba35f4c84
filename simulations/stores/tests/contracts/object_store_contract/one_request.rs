//! Large uploads in one request: the object is whole, or the upload fails.

use super::{
    BUCKET, Embedded, client,
    front::{Front, Message},
};
use agent_aws::{aws::BULK_OPERATION, s3::S3Store};
use agent_ports::{
    chunk_source::{ChunkSource, SizeAndDigest},
    object_store::{ObjectStore as _, StoreError},
};
use async_trait::async_trait;
use protocol::cluster::Digest;
use std::{
    path::Path,
    sync::{Arc, Barrier},
};
use tokio::sync::Notify;

/// More than two parts.
const SIZE: usize = 17 << 20;
const CRC32: &str = "x-amz-checksum-crc32";

/// Noise in chunks as small as etcd's.
pub(super) struct Source {
    bytes: Vec<u8>,
    read: usize,
    announced: Option<usize>,
    /// It fails after its last byte, as a snapshot with a wrong digest does.
    is_damaged: bool,
}

impl Source {
    pub(super) fn of(size: usize) -> Self {
        let mut bytes = vec![0; size];
        fastrand::Rng::with_seed(1).fill(&mut bytes);
        Self { bytes, read: 0, announced: Some(size), is_damaged: false }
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

    fn announced_size(&self) -> Option<u64> {
        self.announced.map(|size| size as u64)
    }
}

pub(super) async fn one_request_stores_all_or_nothing(store: &S3Store, scratch: &Path) {
    let unknown = Source { announced: None, ..Source::of(SIZE) };
    let whole = [Source::of(5), Source::of(16 << 20), Source::of(SIZE + 32), unknown];
    for (number, mut source) in whole.into_iter().enumerate() {
        let (key, file) = (format!("one/{number}"), scratch.join(number.to_string()));
        let moved = store.upload_in_one_request(&key, &mut source).await.expect(&key);
        assert_eq!(store.download(&key, &file).await, Ok(Some(moved)), "{key}");
        assert_eq!(moved.sha256, Digest::of(&source.bytes), "{key}");
    }
    for (announced, is_damaged) in [(SIZE, true), (SIZE - (1 << 20), false), (SIZE + 1, false)] {
        let mut source = Source { announced: Some(announced), is_damaged, ..Source::of(SIZE) };
        let failed = store.upload_in_one_request("one/broken", &mut source).await;
        let is_source = matches!(failed.expect_err("it is not stored"), StoreError::Source(_));
        assert_eq!(is_source, is_damaged, "{announced}");
        assert_eq!(store.list("one/broken").await, Ok(Vec::new()), "{announced}");
    }
}

#[tokio::test]
async fn an_upload_in_one_request_counts_only_with_the_right_checksum() {
    let embedded = Embedded::start().await;
    let front = Front::start(embedded.server.direct_url()).await;
    let store = S3Store::new(client(&front.url, "secret").await.s3, BUCKET);
    let upload = async |key| store.upload_in_one_request(key, &mut Source::of(SIZE)).await;
    upload("first").await.expect("it is stored");
    let mut pack = Source { announced: None, ..Source::of(15 << 20) };
    store.upload_in_one_request("pack", &mut pack).await.expect("it is stored");
    assert_eq!(front.count(|_| true), 2);
    upload("first").await.expect_err("keys are never reused");
    let is_unconfirmed =
        |stored| matches!(stored, Err(StoreError::Bad(why)) if why.contains("checksum"));
    front.answer(|_, pass| pass().without(CRC32));
    assert!(is_unconfirmed(upload("no checksum").await));
    front.answer(|_, pass| pass().with(CRC32, "AAAAAA=="));
    assert!(is_unconfirmed(upload("another checksum").await));
    front.answer_if(|it| it.is("PUT", ""), Message::error(501, "NotImplemented"));
    upload("third").await.expect_err("the store knows no trailers");
}

/// The bytes are gone, so a second request could only store a part of them.
#[tokio::test]
async fn an_upload_whose_answer_is_lost_fails_and_is_not_repeated() {
    let embedded = Embedded::start().await;
    let front = Front::start(embedded.server.direct_url()).await;
    let store = S3Store::new(client(&front.url, "secret").await.s3, BUCKET);
    front.answer(|request, pass| {
        if request.header("amz-sdk-request").is_some_and(|it| !it.contains("attempt=1")) {
            return Message::error(403, "Repeated");
        }
        pass();
        Message::error(503, "SlowDown")
    });
    let lost = store.upload_in_one_request("lost", &mut Source::of(SIZE)).await;
    assert!(matches!(lost, Err(StoreError::Unavailable(_))), "{lost:?}");
    let stored = embedded.store.list_stored("lost").await.expect("the store answers");
    assert_eq!(stored.iter().map(|it| it.size).collect::<Vec<_>>(), [SIZE as u64]);
}

#[tokio::test]
async fn an_upload_without_an_answer_ends_in_time() {
    let embedded = Embedded::start().await;
    let front = Front::start(embedded.server.direct_url()).await;
    let store = S3Store::new(client(&front.url, "secret").await.s3, BUCKET);
    let (received, test_ended) = (Arc::new(Notify::new()), Arc::new(Barrier::new(2)));
    let shared = (Arc::clone(&received), Arc::clone(&test_ended));
    front.answer(move |_, pass| {
        shared.0.notify_one();
        shared.1.wait();
        pass()
    });
    let mut source = Source::of(SIZE);
    let skip_time = async {
        received.notified().await;
        tokio::time::pause();
        tokio::time::Instant::now()
    };
    let (stalled, since) =
        tokio::join!(store.upload_in_one_request("stalled", &mut source), skip_time);
    test_ended.wait();
    assert!(matches!(stalled, Err(StoreError::Unavailable(_))), "{stalled:?}");
    assert!(since.elapsed() <= BULK_OPERATION);
}
