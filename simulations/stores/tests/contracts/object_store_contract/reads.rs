//! Reads of an object's last bytes, lists, and deletions.

use super::{BUCKET, Embedded, RACERS, Store, client, done};
use agent_aws::s3::S3Store;
use agent_ports::object_store::{
    ListedObject, ObjectStore as _, ObjectVersion, PutOutcome, StoreError,
};
use bytes::Bytes;
use http_body_util::Full;
use hyper::{Response, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use std::{convert::Infallible, net::Ipv4Addr, path::Path};
use tokio::{net::TcpListener, task::JoinSet};

/// The last bytes come with the size of the whole object, and the first ones without. An empty object is not an absent one.
pub(crate) async fn last_bytes_are_read(store: &impl Store, _: &Path) {
    let bytes: Vec<u8> = (0..100_000_u32).map(|at| (at % 251) as u8).collect();
    store.put_if_absent("ends/some", bytes.clone()).await.expect("it is written");
    store.put_if_absent("ends/empty", Vec::new()).await.expect("it is written");
    for most in [1, 56, 4_096, 99_999, 100_000, 100_001, 1 << 20] {
        let tail = store.tail("ends/some", most).await.expect("it is read").expect("it is there");
        let from = bytes.len().saturating_sub(usize::try_from(most).expect("small"));
        assert_eq!((tail.size, tail.bytes.as_slice()), (100_000, &bytes[from..]), "{most}");
        let whole =
            store.get("ends/some", usize::MAX).await.expect("it is read").expect("it is there");
        assert_eq!(tail.etag, whole.etag);
        let head = store.head("ends/some", usize::try_from(most).expect("small")).await;
        assert_eq!(head, Ok(Some(bytes[..bytes.len() - from].to_vec())), "{most}");
    }
    let empty = store.tail("ends/empty", 56).await.expect("it is read").expect("it is there");
    assert_eq!((empty.size, empty.bytes.len()), (0, 0));
    assert_eq!(store.tail("ends/none", 56).await, Ok(None));
    assert_eq!(store.head("ends/empty", 56).await, Ok(Some(Vec::new())));
    let etag = store.tail("ends/some", 1).await.expect("it is read").expect("it is there").etag;
    done(store.put_if_match("ends/some", Vec::new(), &etag).await);
    assert_eq!(store.head("ends/some", 8 << 20).await, Ok(Some(Vec::new())), "it was emptied");
    assert_eq!(store.head("ends/none", 56).await, Ok(None));
}

/// An object above the size limit is not read, but it can be replaced with a condition as any other.
pub(crate) async fn too_large_objects_can_be_replaced(store: &impl Store, _: &Path) {
    let key = "ends/larger";
    store.put_if_absent(key, vec![7; 17 << 20]).await.expect("it is written");
    let refused = store.get(key, 16).await;
    assert!(matches!(&refused, Err(StoreError::Bad(why)) if why.contains(key)), "{refused:?}");
    assert_eq!(store.put_if_absent(key, b"ours".to_vec()).await, Ok(PutOutcome::Conflict));
    assert_eq!(store.put_if_match(key, b"ours".to_vec(), "\"0\"").await, Ok(PutOutcome::Conflict));
    let there = store.tail(key, 1).await.expect("it is read").expect("it is there");
    let listed = store.list_stored(key).await.expect("it is listed");
    let [ListedObject { etag: Some(etag), .. }] = listed.as_slice() else { panic!("{listed:?}") };
    assert_eq!(
        *etag, there.etag,
        "a list has the ETag, even if the object is too large to be read"
    );
    done(store.put_if_match(key, b"ours".to_vec(), etag).await);
    let ours = store.get(key, 16).await.expect("it is read").expect("it is there");
    assert_eq!(ours.bytes, b"ours");
}

/// A deletion removes one object, with versions and locks too, and its key can be used again. Lists have
/// sizes and ages.
pub(crate) async fn deleted_objects_are_gone(store: &impl Store, _: &Path) {
    for (key, size) in [("bin/a", 1), ("bin/b", 22), ("bin/c", 333)] {
        store.put_if_absent(key, vec![7; size]).await.expect("it is written");
    }
    let seen = |listed: &[ListedObject]| {
        let line = |stored: &ListedObject| (stored.key.clone(), stored.size);
        listed.iter().map(line).collect::<Vec<_>>()
    };
    let listed = store.list_stored("bin/").await.expect("it is listed");
    let wanted = [("bin/a".to_owned(), 1), ("bin/b".to_owned(), 22), ("bin/c".to_owned(), 333)];
    assert_eq!(seen(&listed), wanted);
    assert!(listed.iter().all(|stored| stored.age.is_some_and(|age| age < 3600)), "{listed:?}");
    store.delete("bin/b").await.expect("it is deleted");
    store.delete("bin/b").await.expect("it is gone already");
    store.delete("bin/never").await.expect("it was never there");
    assert_eq!(store.get("bin/b", usize::MAX).await, Ok(None));
    let listed = store.list_stored("bin/").await.expect("it is listed");
    assert_eq!(seen(&listed), [wanted[0].clone(), wanted[2].clone()]);
    let again = store.put_if_absent("bin/b", b"again".to_vec()).await;
    assert!(matches!(again, Ok(PutOutcome::Done { .. })), "{again:?}");
    let there = store.get("bin/b", usize::MAX).await.expect("it is read").expect("it is there");
    assert_eq!(there.bytes, b"again");
}

pub(crate) async fn lists_return_all_pages(store: &impl Store, _: &Path) {
    const KEYS: usize = 1_005;
    for batch in (0..KEYS).collect::<Vec<_>>().chunks(RACERS) {
        let mut writers = JoinSet::new();
        for number in batch {
            let (store, key) = (store.clone(), format!("list/{number:05}"));
            writers.spawn(async move { store.put_if_absent(&key, Vec::new()).await });
        }
        writers.join_all().await.into_iter().for_each(|put| drop(done(put)));
    }
    done(store.put_if_absent("list0", Vec::new()).await);
    let expected: Vec<_> = (0..KEYS).map(|number| format!("list/{number:05}")).collect();
    assert_eq!(store.list("list/").await.as_ref(), Ok(&expected));
    assert_eq!(store.list("list/00").await.as_deref(), Ok(&expected[..1_000]));
}

/// If the store refuses a deletion, the error says so, and the object stays.
#[tokio::test]
async fn refused_deletions_are_reported() {
    let Embedded { server, store, .. } = Embedded::start().await;
    for key in ["held/a", "held/b"] {
        done(store.put_if_absent(key, vec![7]).await);
    }
    server.hold(BUCKET, "/a");
    let refused = store.delete("held/a").await;
    assert!(
        matches!(&refused, Err(StoreError::Forbidden(why)) if why.contains("held/a")),
        "{refused:?}"
    );
    assert_eq!(store.delete("held/b").await, Ok(()));
    assert_eq!(store.list("held/").await, Ok(vec!["held/a".to_owned()]));
}

/// A proxy in front of the store may answer 404 for a moment. Only an answer of the store proves that an object
/// does not exist.
#[tokio::test]
async fn a_proxys_404_proves_nothing() {
    let scratch = tempfile::tempdir().expect("a directory");
    for answer in ["", "404 page not found\n", "<html><body><h1>404 Not Found</h1></body></html>"] {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a port");
        let url = format!("http://{}", listener.local_addr().expect("its address"));
        let mut proxy = JoinSet::new();
        proxy.spawn(async move {
            let mut calls = JoinSet::new();
            loop {
                let (stream, _) = listener.accept().await.expect("a connection");
                let service = service_fn(move |_| async move {
                    let answer =
                        Response::builder().status(404).body(Full::new(Bytes::from(answer)));
                    Ok::<_, Infallible>(answer.expect("a valid response"))
                });
                calls.spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
            }
        });
        let store = S3Store::new(client(&url, "secret").await.s3, BUCKET);
        let version = ObjectVersion { key: "key".to_owned(), etag: "\"1\"".to_owned() };
        let outcomes = [
            store.get("key", 16).await.map(drop),
            store.download("key", &scratch.path().join("file")).await.map(drop),
            store.tail("key", 1).await.map(drop),
            store.put_if_match("key", b"new".to_vec(), &version.etag).await.map(drop),
            store.copy(&version, "copy", None).await.map(drop),
            store.delete("key").await,
            store.list("key").await.map(drop),
        ];
        let wrong = outcomes.iter().find(
            |outcome| !matches!(outcome, Err(StoreError::Unavailable(why)) if why.contains("404")),
        );
        assert_eq!(wrong, None, "{answer:?}: {outcomes:?}");
    }
}
