//! What only the lock table in the bucket has to do.

use super::{
    RACERS, always, bucket,
    faulty::{Breaks, Faulty},
    number, row, write,
};
use agent_aws::s3::S3Store;
use agent_ports::{
    object_store::{Object, ObjectStore, StoreError},
    registry::Registry,
};
use agent_runtime::driver::lock::in_bucket::BucketTable;
use futures::future::join_all;
use protocol::{
    limits::LOCK_BYTES,
    registry::WriteOutcome::{Applied, Refused},
};
use serde_json::json;
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

const KEY: &str = "p/requorum/c/lock.json";

/// A table whose row `ctrl` has `n` = 0.
async fn begun(store: &S3Store) -> BucketTable {
    let table = BucketTable::new(Arc::new(store.clone()), "p");
    assert_eq!(
        table.write("c", &write("ctrl", "first", always(), json!({"n": 0}))).await,
        Ok(Applied)
    );
    table
}

async fn object(store: &S3Store) -> Object {
    store.get(KEY, usize::MAX).await.expect("reachable").expect("written")
}

async fn overwrite(store: &S3Store, bytes: Vec<u8>) {
    store.delete(KEY).await.expect("deleted");
    store.put_if_absent(KEY, bytes).await.expect("written");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn racing_writes_whose_conditions_hold_are_all_applied() {
    let (_server, store) = bucket().await;
    let table = begun(&store).await;
    let names = (0..RACERS).map(|racer| format!("racer {racer}"));
    let writes: Vec<_> =
        names.map(|name| write("ctrl", &name, number("n", 0), json!({&name: 1}))).collect();
    for outcome in join_all(writes.iter().map(|write| table.write("c", write))).await {
        assert_eq!(outcome, Ok(Applied));
    }
    assert_eq!(row(&table, "c", "ctrl").await.expect("written").len(), writes.len() + 2);
}

/// Others write to the same row before the write is repeated, and its condition still holds.
#[tokio::test]
async fn a_write_whose_answer_is_lost_is_never_applied_twice() {
    for (others, is_known) in [(0, true), (1, true), (63, true), (64, false)] {
        let (_server, store) = bucket().await;
        let table = begun(&store).await;
        let lossy = Arc::new(Faulty::new(&store, Breaks::Answer));
        lossy.pause.at.store(1, Ordering::Relaxed);
        let meanwhile = async {
            lossy.pause.reached.notified().await;
            for n in 1..=others {
                let other = write("ctrl", &format!("other {n}"), always(), json!({"n": n}));
                assert_eq!(table.write("c", &other).await, Ok(Applied));
            }
            lossy.pause.ended.notify_one();
        };
        let (slow, own) =
            (BucketTable::new(lossy.clone(), "p"), write("ctrl", "own", always(), json!({"n": 0})));
        let (outcome, ()) = tokio::join!(slow.write("c", &own), meanwhile);
        assert_eq!(outcome.ok(), is_known.then_some(Applied), "after {others} writes");
        assert_eq!(row(&table, "c", "ctrl").await.expect("written")["n"], others);
    }
}

#[tokio::test]
async fn no_etag_comes_back_after_an_older_version_was_put_back() {
    let (_server, store) = bucket().await;
    let table = begun(&store).await;
    let backup = object(&store).await;
    let next = write("ctrl", "next", number("n", 0), json!({"n": 1}));
    assert_eq!(table.write("c", &next).await, Ok(Applied));
    let lost = object(&store).await;
    overwrite(&store, backup.bytes).await;
    assert_eq!(
        table.write("c", &write("ctrl", "later", number("n", 1), json!({}))).await,
        Ok(Refused)
    );
    assert_eq!(table.write("c", &next).await, Ok(Applied));
    assert_ne!(object(&store).await.etag, lost.etag);
}

#[tokio::test]
async fn a_table_at_rest_is_rewritten_daily() {
    let (_server, store) = bucket().await;
    let table = begun(&store).await;
    let rows = table.read("c").await;
    for (hours, is_rewritten) in [(23, false), (1, true), (0, false), (24, true)] {
        let before = object(&store).await.etag;
        tokio::time::pause();
        tokio::time::advance(Duration::from_secs(hours * 3600)).await;
        tokio::time::resume();
        assert_eq!(table.read("c").await, rows);
        assert_eq!(object(&store).await.etag != before, is_rewritten, "{hours} hours later");
    }
}

#[tokio::test]
async fn an_object_that_is_no_lock_table_is_neither_empty_nor_overwritten() {
    let (server, store) = bucket().await;
    let table = begun(&store).await;
    let large = write("ctrl", "large", always(), json!({"text": "x".repeat(LOCK_BYTES)}));
    assert!(matches!(table.write("c", &large).await, Err(StoreError::Bad(_))));
    let own = String::from_utf8(object(&store).await.bytes).expect("JSON");
    for (text, cause) in [
        (String::new(), "invalid JSON"),
        (own.replace("\"v\": 1", "\"v\": 2"), "upgrade requorum"),
        (own.replace("\"c\"", "\"other\""), "lock table of other"),
        (" ".repeat(LOCK_BYTES) + &own, "bytes"),
    ] {
        overwrite(&store, text.clone().into_bytes()).await;
        let any = write("ctrl", "any", always(), json!({}));
        for error in [table.read("c").await.err(), table.write("c", &any).await.err()] {
            assert!(
                matches!(&error, Some(StoreError::Bad(why)) if why.contains(KEY) && why.contains(cause)),
                "{error:?}"
            );
        }
        assert!(object(&store).await.bytes == text.as_bytes());
    }
    server.cut(true);
    assert!(matches!(table.read("c").await, Err(StoreError::Unavailable(_))));
}
