//! Tests the agents' start-up check of both stores, with stores that honour conditions and with stores that
//! ignore some.

use super::{
    always, bucket,
    faulty::{Breaks, Faulty},
    table, write,
};
use agent_ports::{
    object_store::{ObjectStore, StoreError},
    registry::Registry,
};
use agent_runtime::driver::{
    lock::Locks,
    store_probe::{self, ProbeError, ProbedStore},
};
use protocol::{
    cluster::Instance,
    lock::LockKind::{self, DynamoDb, S3},
};
use std::sync::Arc;
use tokio::task::JoinSet;

async fn probe(
    kind: LockKind,
    store: impl ObjectStore + 'static,
    table: impl Registry + 'static,
) -> Result<(), ProbeError> {
    let store = Arc::new(store);
    let locks = Locks::new(kind, Arc::new(table), store.clone(), "cluster");
    store_probe::probe(&*store, "cluster", &locks, &Instance("i-1".into())).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn probe_names_the_store_that_ignores_conditions() {
    let ((objects, store), (_tables, table)) = (bucket().await, table().await);
    let agents: JoinSet<_> =
        (0..8).map(|_| probe(DynamoDb, store.clone(), table.clone())).collect();
    assert_eq!(agents.join_all().await, vec![Ok(()); 8]);

    for (breaks, word) in [
        (Breaks::Nothing, None),
        (Breaks::IfNoneMatch, Some("If-None-Match")),
        (Breaks::IfMatch, Some("stale")),
        (Breaks::EveryIfMatch, Some("current")),
    ] {
        for kind in [DynamoDb, S3] {
            let probed = probe(kind, Faulty::new(&store, breaks), table.clone()).await;
            check_result(probed, ProbedStore::ObjectStore, word);
        }
    }
    for (breaks, word) in [
        (Breaks::Nothing, None),
        (Breaks::Guards, Some("guarded value")),
        (Breaks::Checks, Some("check")),
        (Breaks::Races, Some("racing")),
    ] {
        let probed = probe(DynamoDb, store.clone(), Faulty::new(&table, breaks)).await;
        check_result(probed, ProbedStore::Registry, word);
    }
    objects.cut(true);
    let unknown = probe(DynamoDb, store, table).await;
    assert!(matches!(unknown, Err(ProbeError::Unknown(StoreError::Unavailable(_)))), "{unknown:?}");
}

#[tokio::test]
async fn a_bucket_with_several_winners_holds_snapshots_but_no_lock_table() {
    let ((_objects, store), (tables, table)) = (bucket().await, table().await);
    let racy = || Faulty::new(&store, Breaks::Races);
    let refused = probe(S3, racy(), table.clone()).await;
    let Err(ProbeError::NotAtomic { marker }) = refused.clone() else { panic!("{refused:?}") };
    assert_eq!(probe(DynamoDb, racy(), table.clone()).await, Ok(()));
    assert_eq!(probe(S3, store.clone(), table.clone()).await, refused, "luck does not count");

    store.delete(&marker).await.expect("deleted");
    tables.cut(true);
    assert_eq!(probe(S3, store, table).await, Ok(()), "DynamoDB is not needed");
}

#[tokio::test]
async fn an_agent_that_passed_by_luck_stops_writing_unless_that_is_allowed() {
    let ((_objects, store), (_tables, table)) = (bucket().await, table().await);
    let node = || Locks::new(S3, Arc::new(table.clone()), Arc::new(store.clone()), "cluster");
    let (lucky, allowed) = (node(), node().allowing_not_atomic(true));
    let passes = async |locks| {
        store_probe::probe(&store, "cluster", locks, &Instance("i-2".into())).await.is_ok()
    };
    let writes = async |locks: &Locks, op_id: &str| {
        locks.check_atomic().await;
        locks.write("c", write("ctrl", op_id, always(), serde_json::json!({}))).await
    };
    assert!(passes(&lucky).await && writes(&lucky, "before").await.is_ok());

    let refused = probe(S3, Faulty::new(&store, Breaks::Races), table.clone()).await;
    let Err(ProbeError::NotAtomic { marker }) = refused else { panic!("{refused:?}") };
    let stopped = writes(&lucky, "after").await;
    assert!(matches!(&stopped, Err(StoreError::Unsupported(why)) if why.contains(&marker)));
    assert!(passes(&allowed).await && writes(&allowed, "allowed").await.is_ok());
    store.delete(&marker).await.expect("deleted");
    assert!(writes(&lucky, "mended").await.is_ok());
}

fn check_result(probed: Result<(), ProbeError>, who: ProbedStore, word: Option<&str>) {
    match (probed, word) {
        (Ok(()), None) => {}
        (Err(ProbeError::Broken { by, what }), Some(word)) => {
            assert_eq!(by, who);
            assert!(what.contains(word), "{what}");
        }
        (probed, word) => panic!("{probed:?} instead of {word:?}"),
    }
}
