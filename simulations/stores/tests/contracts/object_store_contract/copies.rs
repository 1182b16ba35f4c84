//! Copies that the store makes, with conditions on the target and on the source.

use super::{RACERS, ROUNDS, Store, done};
use agent_ports::object_store::{ObjectVersion, PutOutcome, StoreError};
use std::path::Path;
use tokio::task::JoinSet;

async fn write_object(store: &impl Store, key: &str, bytes: &[u8]) -> ObjectVersion {
    let etag = done(store.put_if_absent(key, bytes.to_vec()).await);
    ObjectVersion { key: key.to_owned(), etag }
}

async fn read_bytes(store: &impl Store, key: &str) -> Vec<u8> {
    store.get(key, usize::MAX).await.expect("reachable").expect("there").bytes
}

/// A copy creates an object of any size and name, but replaces none.
pub(crate) async fn copies_create_objects_once(store: &impl Store, _: &Path) {
    let large = vec![7; 9 << 20];
    for (name, bytes) in [("empty", &[][..]), ("small a+ü%41", b"new"), ("large", &large)] {
        let (from, to) = (format!("copy/from {name}"), format!("copy/to {name}"));
        let from = write_object(store, &from, bytes).await;
        done(store.copy(&from, &to, None).await);
        assert!(read_bytes(store, &to).await == bytes, "{name}");
        let other = write_object(store, &format!("copy/other {name}"), b"other").await;
        assert_eq!(store.copy(&other, &to, None).await, Ok(PutOutcome::Conflict), "{name}");
        assert!(read_bytes(store, &to).await == bytes, "{name}");
    }
    let absent = ObjectVersion { key: "copy/absent".into(), etag: "\"0\"".into() };
    let absent = store.copy(&absent, "copy/to absent", None).await;
    assert!(matches!(absent, Err(StoreError::Bad(_))), "{absent:?}");
}

/// A copy replaces only the version that it names, and copies only the version that it names.
pub(crate) async fn copies_replace_only_the_named_version(store: &impl Store, _: &Path) {
    let (from, to) = (write_object(store, "from", b"new").await, "to");
    assert_eq!(
        store.copy(&from, to, Some("\"0\"")).await,
        Ok(PutOutcome::Conflict),
        "nothing is there"
    );
    assert_eq!(store.get(to, usize::MAX).await, Ok(None));
    let seen = write_object(store, to, b"old").await.etag;
    let newer = done(store.put_if_match(to, b"newer".to_vec(), &seen).await);
    assert_eq!(store.copy(&from, to, Some(&seen)).await, Ok(PutOutcome::Conflict));
    assert_eq!(read_bytes(store, to).await, b"newer");
    let copied = done(store.copy(&from, to, Some(&newer)).await);
    assert_eq!(read_bytes(store, to).await, b"new");

    done(store.put_if_match("from", b"newest".to_vec(), &from.etag).await);
    let other = store.copy(&from, to, Some(&copied)).await;
    assert!(matches!(other, Err(StoreError::Unavailable(_))), "{other:?}");
    assert_eq!(read_bytes(store, to).await, b"new");
}

pub(crate) async fn one_of_many_copies_wins(store: &impl Store, _: &Path) {
    let mut over = write_object(store, "raced", b"start").await.etag;
    for round in 0..ROUNDS {
        let mut racers = JoinSet::new();
        for racer in 0..RACERS {
            let (store, over) = (store.clone(), over.clone());
            racers.spawn(async move {
                let bytes = format!("{round} {racer}");
                let from = write_object(&store, &format!("racer/{bytes}"), bytes.as_bytes()).await;
                (store.copy(&from, "raced", Some(&over)).await, bytes)
            });
        }
        let ended = racers.join_all().await.into_iter();
        let won = ended.filter_map(|(outcome, bytes)| match outcome.expect("an answer") {
            PutOutcome::Done { etag } => Some((etag, bytes)),
            PutOutcome::Conflict => None,
        });
        let won: Vec<_> = won.collect();
        assert_eq!(won.len(), 1, "{won:?}");
        assert_eq!(read_bytes(store, "raced").await, won[0].1.as_bytes());
        over.clone_from(&won[0].0);
    }
}
