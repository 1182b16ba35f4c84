//! What other stores answer differently (docs/reference/stores.md#differences-that-agents-handle), played by a
//! server in front of the drills' S3.

use super::{
    BUCKET, Embedded, client, done,
    front::{Front, Message},
    upload, write_noise,
};
use agent_aws::s3::S3Store;
use agent_ports::{
    object_store::{ObjectStore as _, ObjectVersion, PutOutcome, StoreError},
    preflight::BucketChecks as _,
};
use agent_runtime::driver::store_probe::probe_store;
use sim_stores::object_server::ObjectServer;
use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};
use tempfile::TempDir;

const CONTENT: &[u8] = b"content";

/// A store with the object `from`, reached through the front.
struct Other {
    front: Front,
    store: S3Store,
    from: ObjectVersion,
    server: Arc<ObjectServer>,
    scratch: TempDir,
}

impl Other {
    async fn start() -> Self {
        let Embedded { server, store, scratch } = Embedded::start().await;
        let etag = done(store.put_if_absent("from", CONTENT.to_vec()).await);
        let front = Front::start(server.direct_url()).await;
        let store = S3Store::new(client(&front.url, "secret").await.s3, BUCKET);
        let from = ObjectVersion { key: "from".into(), etag };
        Self { front, store, from, server: Arc::new(server), scratch }
    }

    async fn copies_to(&self, key: &str, over: Option<&str>) {
        done(self.store.copy(&self.from, key, over).await);
        assert_eq!(self.store.get(key, 99).await.expect("read").expect("there").bytes, CONTENT);
    }

    async fn moves_a_file(&self, size: usize) {
        let [up, down] = ["up", "down"].map(|it| self.scratch.path().join(format!("{it}{size}")));
        let (moved, key) = (write_noise(&up, size, 1), size.to_string());
        assert_eq!(upload(&self.store, &key, &up).await, Ok(moved));
        assert_eq!(self.store.download(&key, &down).await, Ok(Some(moved)));
    }

    /// The errors of all ways to read `from`. Each must fail.
    async fn read_errors(&self) -> [StoreError; 3] {
        let file = self.scratch.path().join("file");
        [
            self.store.get("from", 99).await.expect_err("get"),
            self.store.tail("from", 5).await.expect_err("tail"),
            self.store.download("from", &file).await.expect_err("download"),
        ]
    }

    /// Replaces `from` by a larger object as soon as the store has answered a chosen request.
    async fn replace_source_after(&self, chosen: fn(&Message) -> bool) {
        done(self.store.put_if_absent("larger", vec![7; 50]).await);
        let server = Arc::clone(&self.server);
        self.front.answer(move |request, pass| {
            let answer = pass();
            if chosen(request) {
                server.copy_to(BUCKET, "larger", ["from".to_owned()]).expect("replaced");
            }
            answer
        });
    }
}

pub(crate) fn is_copy(request: &Message) -> bool {
    request.header("x-amz-copy-source").is_some()
}

pub(crate) fn is_completion(request: &Message) -> bool {
    request.is("POST", "uploadId")
}

fn is_read(request: &Message) -> bool {
    request.is("GET", "GetObject") || request.is("HEAD", "")
}

#[tokio::test]
async fn copies_have_a_content_length() {
    let other = Other::start().await;
    let lacks_it = |it: &Message| it.is("PUT", "") && it.header("content-length").is_none();
    other.front.answer_if(lacks_it, Message::error(411, "MissingContentLength"));
    other.copies_to("to", None).await;
}

#[tokio::test]
async fn doctor_finds_each_kind_of_transfer_that_a_store_refuses() {
    let other = Other::start().await;
    let kinds: [fn(&Message) -> bool; 7] = [
        |it| it.is("POST", "uploads"),
        |it| it.is("PUT", "partNumber") && !is_copy(it),
        |it| is_completion(it) && it.header("if-match").is_some(),
        |it| it.header("range") == Some("bytes=2-4"),
        |it| it.header("x-amz-copy-source-range").is_some(),
        |it| is_copy(it) && it.header("x-amz-copy-source-range").is_none(),
        |it| is_completion(it) && it.is("POST", ".copy"),
    ];
    assert_eq!(other.store.transfers("probe").await, Ok(()));
    for (number, kind) in kinds.into_iter().enumerate() {
        other.front.answer_if(kind, Message::error(411, "MissingContentLength"));
        let refused = other.store.transfers("probe").await;
        assert!(matches!(refused, Err(StoreError::Bad(_))), "{number}: {refused:?}");
    }
    let left = other.store.list_stored("probe").await.expect("listed");
    assert!(left.iter().all(|it| it.size < 99) && other.server.uploads(BUCKET).is_empty());
}

/// Ceph answers so if the object is replaced at that moment.
#[tokio::test]
async fn a_read_that_gets_a_409_is_repeated_and_shows_no_damage() {
    let other = Other::start().await;
    let conflict = || Message::error(409, "ConcurrentModification");
    other.front.answer_if(is_read, conflict());
    for error in other.read_errors().await {
        assert!(matches!(error, StoreError::Unavailable(_)), "{error:?}");
    }
    for (key, answer) in [("one", conflict()), ("two", Message::error(503, "SlowDown"))] {
        let is_first =
            |it: &Message| it.header("amz-sdk-request").is_some_and(|it| it.contains("attempt=1"));
        other.front.answer_if(move |it| is_read(it) && is_first(it), answer);
        assert_eq!(probe_store(&other.store, "probe").await, Ok(()));
        other.copies_to(key, None).await;
    }
}

/// Ceph answers so to the losers of a race.
#[tokio::test]
async fn after_a_409_the_condition_decides() {
    let other = Other::start().await;
    for has_changed in [false, true] {
        let puts = AtomicUsize::new(0);
        let is_first =
            move |it: &Message| it.is("PUT", "") && puts.fetch_add(1, Ordering::Relaxed) == 0;
        other.front.answer_if(is_first, Message::error(409, "ConcurrentModification"));
        let bytes = vec![u8::from(has_changed)];
        let put = other.store.put_if_match("from", bytes, &other.from.etag).await;
        assert_eq!(put.map(|put| put == PutOutcome::Conflict), Ok(has_changed));
    }
}

#[tokio::test]
async fn small_objects_are_copied_without_a_range() {
    let other = Other::start().await;
    let has_range = |it: &Message| it.header("x-amz-copy-source-range").is_some();
    other.front.answer_if(has_range, Message::error(400, "InvalidRequest"));
    other.copies_to("to", None).await;
}

/// The client sees what it sees at a store that ignores the condition: 200, and the source is another one.
#[tokio::test]
async fn copy_of_a_replaced_source_is_not_completed() {
    let other = Other::start().await;
    other.replace_source_after(is_copy).await;
    let copy = other.store.copy(&other.from, "to", None).await;
    assert!(
        matches!(&copy, Err(StoreError::Unavailable(why)) if why.contains("replaced")),
        "{copy:?}"
    );
    assert_eq!((other.server.version(BUCKET, "to"), other.server.uploads(BUCKET)), (None, vec![]));
}

#[tokio::test]
async fn object_that_grows_after_a_refusal_is_a_conflict() {
    let other = Other::start().await;
    other.replace_source_after(is_read).await;
    for reads in 1..=2 {
        let put = other.store.put_if_match("from", b"another".to_vec(), "\"0\"").await;
        assert_eq!((put, other.front.count(is_read)), (Ok(PutOutcome::Conflict), reads));
    }
}

#[tokio::test]
async fn quotes_are_left_out_only_where_the_store_refuses_them() {
    let other = Other::start().await;
    let quoted = |it: &Message| it.header("if-match").is_some_and(|etag| etag.starts_with('"'));
    assert_eq!(probe_store(&other.store, "probe").await, Ok(()));
    assert_eq!(other.front.count(|it| it.header("if-match").is_some() && !quoted(it)), 0);

    other.front.answer_if(quoted, Message::error(412, "PreconditionFailed"));
    // a command may copy and download before any write has shown what the store wants
    let old = done(other.store.put_if_absent("to", b"old".to_vec()).await);
    other.copies_to("to", Some(&old)).await;
    other.moves_a_file(9 << 20).await;
    assert_eq!(probe_store(&other.store, "probe").await, Ok(()));
    let refused = other.front.count(quoted);
    assert_eq!(probe_store(&other.store, "probe").await, Ok(()));
    assert_eq!(other.store.copy(&other.from, "to", Some(&old)).await, Ok(PutOutcome::Conflict));
    assert_eq!(other.front.count(quoted), refused, "it is remembered");
}

#[tokio::test]
async fn unimplemented_conditions_are_reported_at_once() {
    let other = Other::start().await;
    for (status, code) in
        [(501, "NotImplemented"), (400, "NotImplemented"), (405, "MethodNotAllowed"), (501, "")]
    {
        other
            .front
            .answer_if(|it| it.header("if-none-match").is_some(), Message::error(status, code));
        let put = other.store.put_if_absent("new", vec![1]).await;
        assert_eq!(other.front.count(|_| true), 1);
        for write in [put, other.store.copy(&other.from, "new", None).await] {
            let cannot = matches!(&write, Err(StoreError::Unsupported(why)) if why.contains("not supported by this store"));
            assert!(cannot, "{status}: {write:?}");
        }
    }
}

#[tokio::test]
async fn answers_need_no_content_length() {
    for framed in [Message::chunked, std::convert::identity] {
        let other = Other::start().await;
        other.front.answer(move |_, pass| framed(pass().without("content-length")));
        assert_eq!(probe_store(&other.store, "probe").await, Ok(()));
        other.copies_to("to", None).await;
        for size in [0, 70_001, 9 << 20] {
            other.moves_a_file(size).await;
        }
        assert!(matches!(other.store.get("from", 3).await, Err(StoreError::Bad(_))));
    }
}

#[tokio::test]
async fn cut_answer_without_a_length_is_no_damaged_object() {
    let other = Other::start().await;
    other.front.answer(|_, pass| {
        let mut answer = pass().without("content-length");
        answer.body.truncate(3);
        answer
    });
    for error in other.read_errors().await {
        assert!(
            matches!(&error, StoreError::Unavailable(why) if why.contains("was interrupted")),
            "{error:?}"
        );
    }
}

#[tokio::test]
async fn every_kind_of_read_is_retried_after_a_truncated_body() {
    let other = Other::start().await;
    let reads = AtomicUsize::new(0);
    other.front.answer(move |request, pass| {
        let mut answer = pass();
        if request.is("GET", "") && reads.fetch_add(1, Ordering::SeqCst).is_multiple_of(2) {
            answer.body.truncate(answer.body.len() / 2);
        }
        answer
    });
    let store = &other.store;
    for read in [store.get("from", 99).await, store.poll("from", 99).await] {
        assert_eq!(read.expect("read").expect("there").bytes, CONTENT);
    }
    assert_eq!(store.tail("from", 99).await.expect("read").expect("there").bytes, CONTENT);
    assert_eq!(store.get("absent", 99).await, Ok(None));
    assert_eq!(store.list("from").await, Ok(vec!["from".to_owned()]));
    // a refused write reads the object to find out whether it is its own
    done(store.put_if_absent("from", CONTENT.to_vec()).await);
    for size in [70_001, 9 << 20] {
        other.moves_a_file(size).await;
        let file = other.scratch.path().join(format!("up{size}"));
        upload(store, &size.to_string(), &file).await.expect("the same file is there");
    }
}

/// Otherwise each connection would hold the whole object in memory.
#[tokio::test]
async fn answer_beyond_the_range_is_not_read() {
    let other = Other::start().await;
    done(other.store.put_if_absent("large", vec![7; 9 << 20]).await);
    other.front.answer(|request, pass| {
        let mut answer = pass();
        if request.header("range").is_some() {
            answer = answer.without("content-length");
            answer.body.push(7);
        }
        answer
    });
    let read = other.store.download("large", &other.scratch.path().join("file")).await;
    assert!(
        matches!(&read, Err(StoreError::Unavailable(why)) if why.contains("longer than the requested range")),
        "{read:?}"
    );
}

#[tokio::test]
async fn error_inside_a_200_is_no_success() {
    let other = Other::start().await;
    for step in [is_copy, is_completion] {
        for answer in [
            Message::error(200, "InternalError"),
            Message::error(200, "Other"),
            Message::answer(200, "  "),
        ] {
            other.front.answer_if(step, answer);
            let copy = other.store.copy(&other.from, "to", None).await;
            assert!(matches!(copy, Err(StoreError::Unavailable(_))), "{copy:?}");
        }
    }
    other.front.answer_if(is_completion, Message::error(200, "PreconditionFailed"));
    assert_eq!(other.store.copy(&other.from, "to", None).await, Ok(PutOutcome::Conflict));
    assert_eq!((other.server.version(BUCKET, "to"), other.server.uploads(BUCKET)), (None, vec![]));
}

#[tokio::test]
async fn unusable_key_or_wrong_region_is_no_damaged_object() {
    let other = Other::start().await;
    for (status, code, named) in [
        (400, "KMS.DisabledException", "KMS key"),
        (400, "KMS.NotFoundException", "KMS key"),
        (400, "KMS.KMSInvalidStateException", "KMS key"),
        (403, "AccessDenied", "access denied"),
        (301, "PermanentRedirect", "REQUORUM_S3_REGION"),
    ] {
        other.front.answer_if(is_read, Message::error(status, code));
        for error in other.read_errors().await {
            assert!(
                matches!(&error, StoreError::Forbidden(why) if why.contains(named)),
                "{error:?}"
            );
        }
    }
    other.front.answer_if(is_read, Message::error(400, "KMS.ThrottlingException"));
    assert!(matches!(other.store.get("from", 99).await, Err(StoreError::Unavailable(_))));
}

#[tokio::test]
async fn new_object_that_gets_a_404_is_not_absent() {
    let other = Other::start().await;
    let not_found = || Message::error(404, "NoSuchKey");
    other.front.answer_if(is_read, not_found());
    assert_eq!((other.store.poll("vote", 9).await, other.front.count(|_| true)), (Ok(None), 1));
    assert_eq!(other.store.get("fro", 9).await, Ok(None));
    for error in other.read_errors().await {
        assert!(
            matches!(&error, StoreError::Unavailable(why) if why.contains("versioning")),
            "{error:?}"
        );
    }

    let reads = AtomicUsize::new(0);
    let now_and_then =
        move |it: &Message| is_read(it) && reads.fetch_add(1, Ordering::Relaxed).is_multiple_of(2);
    other.front.answer_if(now_and_then, not_found());
    assert_eq!(probe_store(&other.store, "probe").await, Ok(()));

    other.front.answer_if(|it| it.is("PUT", ""), not_found());
    let put = other.store.put_if_match("from", vec![1], &other.from.etag).await;
    assert!(matches!(put, Err(StoreError::Unavailable(_))), "{put:?}");

    let left_over = "<ListBucketResult><Contents><Key>gone</Key>\
                     <LastModified>2020-01-01T00:00:00Z</LastModified></Contents></ListBucketResult>";
    other.front.answer_if(|it| it.is("GET", "list-type"), Message::answer(200, left_over));
    assert_eq!(other.store.get("gone", 9).await, Ok(None));
}

/// By default the SDK gives up on a body that is silent for 5 seconds.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_result_of_a_copy_may_come_long_after_its_headers() {
    let copy_with_late = async |method: &'static str| {
        let other = Other::start().await;
        let etag = done(other.store.put_if_absent("large", vec![7; 9 << 20]).await);
        other.front.answer(move |request, pass| {
            let seconds = if request.is(method, "uploadId=") { 8 } else { 0 };
            pass().with_late_body(std::time::Duration::from_secs(seconds))
        });
        other.store.copy(&ObjectVersion { key: "large".into(), etag }, "to", None).await
    };
    let copies = tokio::join!(copy_with_late("PUT"), copy_with_late("POST"));
    let is_done = |copy: &Result<_, _>| matches!(copy, Ok(PutOutcome::Done { .. }));
    assert!(is_done(&copies.0) && is_done(&copies.1), "{copies:?}");
}
