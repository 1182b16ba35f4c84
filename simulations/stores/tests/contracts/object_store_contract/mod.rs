//! What the port for object stores requires, tested with the clients of S3 and of [Azure](azure).
//!
//! The same tests run against the drills' S3 server and against moto, an independent implementation. Tests
//! that need lost answers or a check of signatures run only against the drills' server.

mod interrupted;
mod buckets;
mod copies;
mod encryption;
mod reads;
mod listings;
mod exports;
mod part_reuse;
mod few_requests;
use sim_stores::moto;
mod certificates;
mod addresses;
use sim_stores::front;
mod differences;
mod azure;

use agent_aws::{
    aws::{AwsClients, AwsOverrides, clients},
    s3::S3Store,
};
use agent_ports::{
    chunk_source::SizeAndDigest,
    local_file::LocalFile,
    object_store::{ObjectStore, PutOutcome, StoreError},
    preflight::BucketChecks as _,
};
use copies::{
    copies_create_objects_once, copies_replace_only_the_named_version, one_of_many_copies_wins,
};
use exports::{
    adoptable_files_stay_in_place, exports_without_an_answer_leave_no_copies,
    files_that_appear_during_an_export_are_kept, foreign_files_are_kept,
    uploaded_exports_replace_only_the_seen_version,
};
use few_requests::{
    a_source_that_fails_at_its_end_replaces_nothing, few_requests_store_all_or_nothing,
};
use interrupted::{downloads_never_mix_versions, failed_uploads_store_nothing};
use listings::lists_begin_after_any_key;
use part_reuse::similar_files_are_stored_whole;
use protocol::cluster::Digest;
use reads::{
    deleted_objects_are_gone, last_bytes_are_read, lists_return_all_pages,
    too_large_objects_can_be_replaced,
};
use sha2::{Digest as _, Sha256};
use sim_stores::{
    object_files::Files,
    object_server::{Credentials, ObjectServer},
    relay::Relay,
};
use std::net::{Ipv4Addr, SocketAddr};
use tempfile::TempDir;
use tokio::task::JoinSet;

const BUCKET: &str = "contract";
const RACERS: usize = 32;
const ROUNDS: usize = 10;

/// A client of any store.
pub(crate) trait Store: ObjectStore + Clone + 'static {}

impl<T: ObjectStore + Clone + 'static> Store for T {}

/// The drills' S3 server, a client for it, and a scratch directory.
struct Embedded {
    server: ObjectServer,
    store: S3Store,
    scratch: TempDir,
}

impl Embedded {
    async fn start() -> Self {
        let scratch = tempfile::tempdir().expect("a scratch directory");
        let bodies = scratch.path().join("bodies");
        std::fs::create_dir(&bodies).expect("a directory for bodies");
        let credentials = Credentials { access: "contract".into(), secret: "secret".into() };
        let server = ObjectServer::start(loopback(), &credentials, Files::new(bodies))
            .await
            .expect("a server");
        server.create_bucket(BUCKET);
        let store = S3Store::new(client(&server.url(), "secret").await.s3, BUCKET);
        Self { server, store, scratch }
    }
}

pub(crate) fn loopback() -> SocketAddr {
    (Ipv4Addr::LOCALHOST, 0).into()
}

pub(crate) async fn client(url: &str, secret: &str) -> AwsClients {
    let settings = AwsOverrides {
        region: Some("us-east-1".into()),
        s3_endpoint: Some(url.to_owned()),
        dynamodb_endpoint: Some(url.to_owned()),
        credentials: Some(("contract".into(), secret.to_owned())),
        ..AwsOverrides::default()
    };
    clients(&settings).await.expect("a region is set")
}

/// Makes a test of each function, with a new server.
macro_rules! embedded {
    (test $part:ident) => {
        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        async fn $part() {
            let embedded = super::Embedded::start().await;
            super::$part(&embedded.store, embedded.scratch.path()).await;
            assert_eq!(embedded.server.uploads(super::BUCKET), Vec::<String>::new());
            embedded.server.stop().await;
        }
    };
    (also moto: $($part:ident),*; races: $($race:ident),* $(,)?) => {
        mod embedded {
            $(embedded!(test $part);)*
            $(embedded!(test $race);)*
        }

        /// Runs the tests against three buckets of one moto, because it takes seconds to start.
        ///
        /// Not the races: moto checks a condition and writes without a lock in between, so two writers may
        /// win on a busy machine. It also ignores If-Match when an upload is completed, and the condition on
        /// the version that a part is copied from.
        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        #[ignore = "needs moto"]
        async fn moto_passes_the_same_tests() {
            let (_moto, url) = moto::Moto::start();
            let s3 = client(&url, "secret").await.s3;
            for bucket in buckets::buckets(&s3).await {
                let store = S3Store::new(s3.clone(), bucket);
                $(
                    let scratch = tempfile::tempdir().expect("a scratch directory");
                    $part(&store, scratch.path()).await;
                )*
            }
            // only in one bucket: with versions moto takes seconds to list a thousand keys
            lists_return_all_pages(&S3Store::new(s3.clone(), BUCKET), std::path::Path::new("")).await;
            encryption::every_write_is_encrypted(&s3, BUCKET).await;
        }
    };
}

embedded!(
    also moto:
    absent_objects_are_none,
    conditions_are_honoured,
    files_are_uploaded_and_downloaded,
    similar_files_are_stored_whole,
    few_requests_store_all_or_nothing,
    a_source_that_fails_at_its_end_replaces_nothing,
    failed_uploads_store_nothing,
    downloads_never_mix_versions,
    copies_create_objects_once,
    foreign_files_are_kept,
    adoptable_files_stay_in_place,
    last_bytes_are_read,
    lists_begin_after_any_key,
    too_large_objects_can_be_replaced,
    deleted_objects_are_gone;
    races:
    lists_return_all_pages,
    copies_replace_only_the_named_version,
    uploaded_exports_replace_only_the_seen_version,
    exports_without_an_answer_leave_no_copies,
    files_that_appear_during_an_export_are_kept,
    one_of_many_copies_wins,
    one_of_many_creations_wins,
    one_of_many_replacements_wins,
);

async fn absent_objects_are_none(store: &impl Store, scratch: &std::path::Path) {
    assert_eq!(store.get("absent/x", usize::MAX).await, Ok(None));
    let file = scratch.join("absent");
    assert_eq!(store.download("absent/x", &file).await, Ok(None));
    assert!(!file.exists());
    assert_eq!(store.list("absent/").await, Ok(vec![]));
}

async fn conditions_are_honoured(store: &impl Store, _: &std::path::Path) {
    let key = "conditions/a b+ü";
    let first = done(store.put_if_absent(key, b"one".to_vec()).await);
    assert_eq!(store.put_if_absent(key, b"two".to_vec()).await, Ok(PutOutcome::Conflict));
    // The same bytes count as a repetition of the agent's own write, whose answer was lost.
    assert_eq!(done(store.put_if_absent(key, b"one".to_vec()).await), first);
    let object = store.get(key, usize::MAX).await.expect("reachable").expect("there");
    assert_eq!((object.bytes.as_slice(), &object.etag), (b"one".as_slice(), &first));

    let second = done(store.put_if_match(key, b"two".to_vec(), &first).await);
    assert_ne!(second, first);
    assert_eq!(store.put_if_match(key, b"three".to_vec(), &first).await, Ok(PutOutcome::Conflict));
    assert_eq!(done(store.put_if_match(key, b"two".to_vec(), &first).await), second);
    let absent = store.put_if_match("conditions/absent", b"x".to_vec(), &second).await;
    assert_eq!(absent, Ok(PutOutcome::Conflict));
    assert_eq!(store.get("conditions/absent", usize::MAX).await, Ok(None));
}

async fn one_of_many_creations_wins(store: &impl Store, _: &std::path::Path) {
    for round in 0..ROUNDS {
        let key = format!("create/{round}");
        let mut racers = JoinSet::new();
        for racer in 0..RACERS {
            let (store, key) = (store.clone(), key.clone());
            racers.spawn(async move {
                let bytes = format!("{round} {racer}").into_bytes();
                (store.put_if_absent(&key, bytes.clone()).await, bytes)
            });
        }
        winner_is_stored(store, &key, racers).await;
    }
}

async fn one_of_many_replacements_wins(store: &impl Store, _: &std::path::Path) {
    let key = "replace";
    let mut etag = done(store.put_if_absent(key, b"start".to_vec()).await);
    for round in 0..ROUNDS {
        let mut racers = JoinSet::new();
        for racer in 0..RACERS {
            let (store, etag) = (store.clone(), etag.clone());
            racers.spawn(async move {
                let bytes = format!("{round} {racer}").into_bytes();
                (store.put_if_match(key, bytes.clone(), &etag).await, bytes)
            });
        }
        etag = winner_is_stored(store, key, racers).await;
    }
}

/// Exactly one of the racers must have won, and its bytes must be stored.
async fn winner_is_stored(
    store: &impl Store,
    key: &str,
    racers: JoinSet<(Result<PutOutcome, StoreError>, Vec<u8>)>,
) -> String {
    let mut winners = Vec::new();
    for (outcome, bytes) in racers.join_all().await {
        match outcome.expect("the store answers under load") {
            PutOutcome::Done { etag } => winners.push((etag, bytes)),
            PutOutcome::Conflict => {}
        }
    }
    assert_eq!(winners.len(), 1, "{key}");
    let (etag, bytes) = winners.remove(0);
    let object = store.get(key, usize::MAX).await.expect("reachable").expect("there");
    assert_eq!((object.etag, object.bytes), (etag.clone(), bytes));
    etag
}

async fn files_are_uploaded_and_downloaded(store: &impl Store, scratch: &std::path::Path) {
    for (name, size) in [("empty", 0), ("small", 70_001), ("large", 20 << 20)] {
        let key = format!("files/{name}");
        let (up, down) = (scratch.join(format!("{name}.up")), scratch.join(format!("{name}.down")));
        let moved = write_noise(&up, size, 1);
        assert_eq!(upload(store, &key, &up).await, Ok(moved));
        assert_eq!(store.download(&key, &down).await, Ok(Some(moved)));
        assert!(std::fs::read(&up).ok() == std::fs::read(&down).ok(), "{name}");
        // A repeated upload succeeds, as after a lost answer. An upload of other bytes does not.
        assert_eq!(upload(store, &key, &up).await, Ok(moved), "{name} again");
        write_noise(&up, size + 1, 2);
        let other = upload(store, &key, &up).await;
        assert!(matches!(other, Err(StoreError::Bad(_))), "{name}: {other:?}");
        let over = store.download(&key, &down).await;
        assert!(matches!(over, Err(StoreError::Local(_))), "{name}: {over:?}");
    }
    let large = store.get("files/large", 16 << 20).await;
    assert!(matches!(large, Err(StoreError::Bad(_))), "{large:?}");
    let nowhere = upload(store, "files/none", &scratch.join("none")).await;
    assert!(matches!(nowhere, Err(StoreError::Source(_))), "{nowhere:?}");
}

async fn upload(
    store: &impl Store,
    key: &str,
    file: &std::path::Path,
) -> Result<SizeAndDigest, StoreError> {
    store.upload(key, &mut LocalFile::open(file).await.map_err(StoreError::Source)?).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_of_many_large_uploads_is_completed() {
    let Embedded { server, store, scratch } = Embedded::start().await;
    one_of_many_large_uploads_wins(&store, scratch.path()).await;
    assert_eq!(server.uploads(BUCKET), Vec::<String>::new(), "parts of uploads are left");
}

async fn one_of_many_large_uploads_wins(store: &impl Store, scratch: &std::path::Path) {
    let file = |racer: u64| {
        let file = scratch.join(racer.to_string());
        (write_noise(&file, 17 << 20, racer), file)
    };
    let files: Vec<_> = (0..8).map(file).collect(); // all files exist before the first upload begins
    let mut racers = JoinSet::new();
    for (moved, file) in files {
        let store = store.clone();
        racers.spawn(async move { (upload(&store, "raced", &file).await, moved) });
    }
    let (won, lost): (Vec<_>, Vec<_>) =
        racers.join_all().await.into_iter().partition(|(outcome, _)| outcome.is_ok());
    assert_eq!(won.len(), 1, "{won:?} {lost:?}");
    for (outcome, _) in lost {
        assert!(matches!(outcome, Err(StoreError::Bad(_))), "{outcome:?}");
    }
    let down = store.download("raced", &scratch.join("down")).await;
    assert_eq!(down, Ok(Some(won[0].1)));
}

#[tokio::test]
async fn write_is_applied_once_although_answers_are_lost() {
    let Embedded { server, store, scratch } = Embedded::start().await;
    lost_answers_apply_once(&store, server.relay(), scratch.path()).await;
}

async fn lost_answers_apply_once(store: &impl Store, relay: &Relay, scratch: &std::path::Path) {
    relay.lose_answers(1);
    let first = done(store.put_if_absent("key", b"one".to_vec()).await);
    assert_eq!(relay.answers_to_lose(), 0);
    relay.lose_answers(1);
    let second = done(store.put_if_match("key", b"two".to_vec(), &first).await);
    assert_eq!(relay.answers_to_lose(), 0);
    let object = store.get("key", usize::MAX).await.expect("reachable").expect("there");
    assert_eq!((object.bytes.as_slice(), object.etag), (b"two".as_slice(), second.clone()));

    let file = scratch.join("file");
    let moved = write_noise(&file, 1_000, 3);
    relay.lose_answers(1);
    assert_eq!(upload(store, "file", &file).await, Ok(moved));

    // If all answers are lost, the outcome is unknown. A repetition finds that the write was applied.
    relay.lose_answers(u32::MAX);
    let unknown = store.put_if_match("key", b"three".to_vec(), &second).await;
    assert!(matches!(unknown, Err(StoreError::Unavailable(_))), "{unknown:?}");
    relay.lose_answers(0);
    done(store.put_if_match("key", b"three".to_vec(), &second).await);
}

#[tokio::test]
async fn failures_have_the_right_kind() {
    let Embedded { server, store, scratch } = Embedded::start().await;
    let stranger = S3Store::new(client(&server.url(), "wrong").await.s3, BUCKET);
    let elsewhere = S3Store::new(client(&server.url(), "secret").await.s3, "elsewhere");
    failures_are_told_apart([&stranger, &elsewhere, &store], server.relay(), scratch.path()).await;
}

/// The clients have a wrong key, a bucket that does not exist, and the right settings.
async fn failures_are_told_apart(
    [stranger, elsewhere, store]: [&impl Store; 3],
    relay: &Relay,
    scratch: &std::path::Path,
) {
    let file = scratch.join("absent");
    done(store.put_if_absent("kept", b"one".to_vec()).await);
    for error in errors_of(stranger, &file).await {
        assert!(matches!(error, StoreError::Forbidden(_)), "{error:?}");
    }
    for error in errors_of(elsewhere, &file).await {
        assert!(
            matches!(&error, StoreError::Missing(why) if why.contains("elsewhere")),
            "{error:?}"
        );
    }
    relay.cut(true);
    for error in errors_of(store, &file).await {
        assert!(matches!(error, StoreError::Unavailable(_)), "{error:?}");
    }
    relay.cut(false);
    let object =
        store.get("kept", usize::MAX).await.expect("reachable again").expect("still there");
    assert_eq!(object.bytes, b"one");
}

/// Settings from environment variables, with and without checksums, and from a profile with an endpoint for
/// S3 only. A child process reads them, because a process with threads can't change its own environment.
#[tokio::test]
async fn settings_come_from_the_environment() {
    let Embedded { server, store, scratch } = Embedded::start().await;
    done(store.put_if_absent("key", b"one".to_vec()).await);
    // With a name and not an address, because the SDK puts the bucket into the path of an address anyway.
    let url = server.url().replace("127.0.0.1", "localhost");
    let profile = format!(
        "[default]\nregion = us-east-1\naws_access_key_id = contract\naws_secret_access_key = secret\n\
         services = local\n[services local]\ns3 =\n  endpoint_url = {url}\n"
    );
    let config = scratch.path().join("config");
    std::fs::write(&config, profile).expect("scratch space");
    let variables = [
        ("AWS_REGION", "us-east-1"),
        ("AWS_ACCESS_KEY_ID", "contract"),
        ("AWS_SECRET_ACCESS_KEY", "secret"),
        ("AWS_ENDPOINT_URL_S3", &url),
        ("AWS_CONFIG_FILE", "/dev/null"),
    ];
    let file = [("AWS_CONFIG_FILE", config.to_str().expect("a plain path"))];
    let bare = [
        ("AWS_REQUEST_CHECKSUM_CALCULATION", "when_required"),
        ("AWS_RESPONSE_CHECKSUM_VALIDATION", "when_required"),
    ];
    let bare = [&variables[..], &bare[..]].concat();
    for environment in [&variables[..], &bare[..], &file[..]] {
        let child = tokio::process::Command::new(std::env::current_exe().expect("this test"))
            .args(["--exact", "object_store_contract::in_a_child_process", "--ignored"])
            .env_clear()
            .envs(environment.iter().copied())
            .env("AWS_EC2_METADATA_DISABLED", "true")
            .kill_on_drop(true)
            .output();
        let output = child.await.expect("a child");
        let stdout = String::from_utf8_lossy(&output.stdout);
        assert!(
            output.status.success() && stdout.contains("1 passed"),
            "{environment:?}: {stdout}"
        );
    }
}

#[tokio::test]
#[ignore = "settings_come_from_the_environment runs it with an environment of its own"]
async fn in_a_child_process() {
    let clients = clients(&AwsOverrides::default()).await.expect("a region");
    let store = S3Store::new(clients.s3, BUCKET);
    let object = store.get("key", usize::MAX).await;
    assert_eq!(object.expect("reachable").expect("there").bytes, b"one");
    let scratch = tempfile::tempdir().expect("a scratch directory");
    files_are_uploaded_and_downloaded(&store, scratch.path()).await;
    store.aborts_an_upload("upload").await.expect("an upload can be aborted");
    similar_files_are_stored_whole(&store, scratch.path()).await;
    for key in store.list("like/").await.expect("a list") {
        store.delete(&key).await.expect("deleted, for the next child");
    }
}

/// The errors of all calls. Each must fail.
async fn errors_of(store: &impl Store, file: &std::path::Path) -> Vec<StoreError> {
    vec![
        store.get("key", usize::MAX).await.expect_err("get"),
        store.put_if_absent("key", b"x".to_vec()).await.expect_err("put_if_absent"),
        store.put_if_match("key", b"x".to_vec(), "\"0\"").await.expect_err("put_if_match"),
        store.download("key", file).await.expect_err("download"),
        store.list("").await.expect_err("list"),
    ]
}

fn done(put: Result<PutOutcome, StoreError>) -> String {
    match put {
        Ok(PutOutcome::Done { etag }) => etag,
        Ok(PutOutcome::Conflict) => panic!("a write was refused whose condition holds"),
        Err(error) => panic!("a write failed: {error}"),
    }
}

/// Writes `size` bytes without repetitions to a file. Returns what an upload of it must return.
fn write_noise(file: &std::path::Path, size: usize, seed: u64) -> SizeAndDigest {
    let mut bytes = vec![0; size];
    fastrand::Rng::with_seed(seed).fill(&mut bytes);
    std::fs::write(file, &bytes).expect("scratch space");
    SizeAndDigest { size: size as u64, sha256: Digest(Sha256::digest(&bytes).into()) }
}
