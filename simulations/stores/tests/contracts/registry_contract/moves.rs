//! Moves of the lock table between DynamoDB and the bucket, and how nodes find it afterwards.

use super::{
    always, bucket,
    faulty::{Breaks, Faulty, Pause},
    table, write,
};
use agent_aws::{dynamodb::DynamoTable, s3::S3Store};
use agent_host::disk::cluster_copy::ClusterCopyFile;
use agent_ports::object_store::{ObjectStore, StoreError};
use agent_runtime::driver::lock::Locks;
use protocol::{
    change,
    cluster::{Seat, SeatId},
    lock::LockKind::{self, DynamoDb, S3},
    registry::{
        ClusterRecord, SeatRecord,
        WriteOutcome::{self, Applied, Refused},
    },
    wire::{self, ClusterFile, Keys},
};
use sim_stores::{object_server::ObjectServer, table_server::TableServer};
use std::sync::{Arc, atomic::Ordering};

struct Stores {
    objects: ObjectServer,
    store: S3Store,
    tables: TableServer,
    table: DynamoTable,
}

impl Stores {
    async fn start() -> Self {
        let ((objects, store), (tables, table)) = (bucket().await, table().await);
        Self { objects, store, tables, table }
    }

    /// A process that knows nothing but its settings.
    fn node(&self, kind: LockKind) -> Locks {
        Locks::new(kind, Arc::new(self.table.clone()), Arc::new(self.store.clone()), "p")
    }

    /// The same, held up before its write number `at`.
    fn pausing_node(&self, kind: LockKind, at: i64) -> (Locks, Arc<Pause>) {
        let (mut table, store) =
            (Faulty::new(&self.table, Breaks::Nothing), Faulty::new(&self.store, Breaks::Nothing));
        let pause = store.pause.clone();
        pause.at.store(at, Ordering::Relaxed);
        table.pause = pause.clone();
        (Locks::new(kind, Arc::new(table), Arc::new(store), "p"), pause)
    }

    /// Founds a cluster whose first seat has generation 1.
    async fn found(&self, kind: LockKind, uid: &str) -> ClusterRecord {
        let url = "http://a:2380".to_owned();
        let seat = Seat { id: SeatId(0), name: "a".into(), peer_url: url.clone(), client_url: url };
        let (node, ctrl) = (self.node(kind), ClusterRecord::new(uid.into(), vec![seat]));
        let genesis = wire::changed(&change::genesis(ctrl.clone()), "genesis");
        assert_eq!(node.write(uid, genesis).await, Ok(Applied));
        assert_eq!(set_generation(&node, uid, 0, 1).await, Applied);
        ctrl
    }
}

/// A write that has no condition of its own.
async fn set_generation(node: &Locks, uid: &str, seat: u8, gen_: u64) -> WriteOutcome {
    let set = wire::encode_slot(&SeatRecord { gen_, ..SeatRecord::default() });
    let change = write(&format!("slot#{seat}"), &format!("{seat} to {gen_}"), always(), set.into());
    node.write(uid, change).await.expect("an answer")
}

/// The cluster record, and the generations of the first two seats.
async fn read(node: &Locks, uid: &str) -> (ClusterRecord, [u64; 2]) {
    let rows = node.read(uid).await.expect("reachable");
    let records =
        wire::parse_records(rows.iter().map(|(name, row)| (name.as_str(), row))).expect("readable");
    let generations = [0, 1].map(|seat| records.seat(SeatId(seat)).gen_);
    (ClusterRecord { op_id: String::new(), ..records.ctrl.expect("a cluster record") }, generations)
}

async fn moved(node: &Locks, uid: &str, to: LockKind) {
    assert_eq!(node.begin_move(&read(node, uid).await.0, to).await, Ok(Applied));
    read(node, uid).await;
    assert_eq!(node.address(uid).kind, to);
}

/// For the others, a command that is held up has crashed. That it goes on later is the worse case.
#[tokio::test]
async fn a_move_that_stops_before_any_of_its_writes_loses_nothing() {
    let stores = Stores::start().await;
    for (from, to) in [(DynamoDb, S3), (S3, DynamoDb)] {
        let mut at = 1;
        while move_with_pause(&stores, from, to, at).await {
            at += 1;
        }
        assert!(at > 12, "a move has more writes than {at}");
    }
}

/// Returns whether the move has a write number `at`.
async fn move_with_pause(stores: &Stores, from: LockKind, to: LockKind, at: i64) -> bool {
    let uid = &format!("{}-{at}", from.name());
    let ctrl = stores.found(from, uid).await;
    let (command, pause) = stores.pausing_node(from, at);
    let mut moving = Box::pin(moved(&command, uid, to));
    tokio::select! {
        () = &mut moving => return false,
        () = pause.reached.notified() => {}
    }
    // an agent that knows nothing of the move writes a row that exists, and one that does not
    let (agent, mut acknowledged) = (stores.node(from), [1, 0]);
    for seat in 0..2 {
        if set_generation(&agent, uid, seat, 2).await == Applied {
            acknowledged[usize::from(seat)] = 2;
        }
    }
    assert_eq!(read(&agent, uid).await.1, acknowledged, "{uid}");
    assert_eq!(agent.address(uid).kind, if at > 2 { to } else { from }, "the second write decides");
    assert_eq!(set_generation(&agent, uid, 0, 3).await, Applied, "{uid}");

    pause.ended.notify_one();
    moving.await;
    let expected =
        (ClusterRecord { version: ctrl.version + 1_000_000, ..ctrl }, [3, acknowledged[1]]);
    assert_eq!(set_generation(&stores.node(from), uid, 1, 4).await, Refused, "{uid}");
    for node in [&agent, &command, &stores.node(from)] {
        assert_eq!(read(node, uid).await, expected, "{uid}");
    }
    true
}

#[tokio::test]
async fn one_of_two_moves_wins_and_none_after_the_record_has_changed() {
    let stores = Stores::start().await;
    let ctrl = stores.found(DynamoDb, "c").await;
    let (one, other) = (stores.node(DynamoDb), stores.node(DynamoDb));
    let changed = wire::changed(&change::operator_command(&ctrl, ctrl.clone()), "operator");
    assert_eq!(one.write("c", changed).await, Ok(Applied));
    assert_eq!(one.begin_move(&ctrl, S3).await, Ok(Refused));

    let (ctrl, _) = read(&one, "c").await;
    let begun = tokio::join!(one.begin_move(&ctrl, S3), other.begin_move(&ctrl, S3));
    assert!(matches!(begun, (Ok(Applied), Ok(Refused)) | (Ok(Refused), Ok(Applied))), "{begun:?}");
    let (first, second) = tokio::join!(read(&one, "c"), read(&other, "c"));
    assert_eq!((first, one.address("c")), (second, other.address("c")));
}

#[tokio::test]
async fn a_node_with_another_table_makes_no_second_lock_table() {
    let stores = Stores::start().await;
    let ctrl = stores.found(S3, "c").await;
    assert_eq!(stores.node(S3).begin_move(&ctrl, DynamoDb).await, Ok(Applied));
    let (_server, other_table) = table().await;
    let stray = Locks::new(S3, Arc::new(other_table), Arc::new(stores.store.clone()), "p");
    assert!(
        matches!(stray.read("c").await, Err(StoreError::Missing(why)) if why.contains("settings"))
    );
    assert_eq!(read(&stores.node(S3), "c").await.1, [1, 0]);
}

#[tokio::test]
async fn a_deleted_table_does_not_come_back_from_the_closed_one() {
    let stores = Stores::start().await;
    stores.found(DynamoDb, "c").await;
    let node = stores.node(DynamoDb);
    moved(&node, "c", S3).await;
    stores
        .store
        .delete(&Keys::lock("p", &node.address("c").partition("c")))
        .await
        .expect("deleted");
    assert!(matches!(stores.node(DynamoDb).read("c").await, Err(StoreError::Missing(_))));
    assert_eq!(node.read("c").await, Ok(wire::Rows::new()));

    // unless an operator reserves it again, as docs/reference/lock-table.md says
    let partition = node.address("c").partition("c");
    let by_hand = serde_json::json!({"v": 1, "uid": partition, "version": "by hand", "applied": [], "rows": {"ctrl": {"reserved": true}}});
    stores
        .store
        .put_if_absent(&Keys::lock("p", &partition), by_hand.to_string().into_bytes())
        .await
        .expect("written");
    assert!(
        matches!(node.read("c").await, Err(StoreError::Bad(why)) if why.contains("taken during a move"))
    );
    assert_eq!(read(&stores.node(DynamoDb), "c").await.1, [1, 0]);
}

#[tokio::test]
async fn the_table_is_found_without_the_old_store_and_without_the_bucket() {
    let stores = Stores::start().await;
    let ctrl = stores.found(DynamoDb, "c").await;
    let state_dir = tempfile::tempdir().expect("a scratch directory");
    let with_copy =
        |kind| stores.node(kind).with_copy(Arc::new(ClusterCopyFile::new(state_dir.path())));
    let node = with_copy(DynamoDb);
    moved(&node, "c", S3).await;
    let file =
        wire::encode_cluster(&ClusterFile { uid: "c".into(), seats: 1, lock: node.address("c") });
    stores.store.put_if_absent(&Keys::cluster_json("p"), file).await.expect("written");
    stores.tables.cut(true);
    assert_eq!(read(&stores.node(DynamoDb), "c").await.1, [1, 0], "by cluster.json");
    assert_eq!(stores.node(DynamoDb).in_use().await, Ok(S3));

    stores.tables.cut(false);
    moved(&node, "c", DynamoDb).await;
    assert_eq!(set_generation(&node, "c", 0, 2).await, Applied);
    assert_eq!(read(&stores.node(DynamoDb), "c").await.1, [2, 0], "through both closed tables");
    node.update_copy(&ctrl).await;
    assert_eq!(with_copy(S3).in_use().await, Ok(DynamoDb), "although cluster.json is older");
    stores.objects.cut(true);
    assert_eq!(read(&with_copy(S3), "c").await.1, [2, 0], "by the machine's copy");
}

#[tokio::test]
async fn a_cluster_of_the_first_release_stays_in_dynamodb_whatever_the_settings() {
    let stores = Stores::start().await;
    stores.found(DynamoDb, "c").await;
    let file = br#"{"v": 1, "uid": "c", "seats": 1}"#.to_vec();
    stores.store.put_if_absent(&Keys::cluster_json("p"), file).await.expect("written");
    assert_eq!(stores.node(S3).in_use().await, Ok(DynamoDb));
    assert_eq!(read(&stores.node(S3), "c").await.1, [1, 0]);
}

#[tokio::test]
async fn a_write_is_refused_if_it_rests_on_a_table_that_was_opened_again_by_a_backup() {
    let stores = Stores::start().await;
    stores.found(S3, "c").await;
    let key = Keys::lock("p", "c");
    let backup = stores.store.get(&key, usize::MAX).await.expect("reachable").expect("written");
    let (mover, late) = (stores.node(S3), stores.node(S3));
    moved(&mover, "c", DynamoDb).await;
    assert_eq!(set_generation(&mover, "c", 0, 2).await, Applied);
    stores.store.delete(&key).await.expect("deleted");
    stores.store.put_if_absent(&key, backup.bytes).await.expect("written");
    assert_eq!(read(&late, "c").await.1, [1, 0]);

    let file =
        wire::encode_cluster(&ClusterFile { uid: "c".into(), seats: 1, lock: mover.address("c") });
    stores.store.put_if_absent(&Keys::cluster_json("p"), file).await.expect("written");
    assert_eq!(late.in_use().await, Ok(DynamoDb));
    assert_eq!(set_generation(&late, "c", 0, 3).await, Refused);
    assert_eq!(read(&late, "c").await.1, [2, 0]);
}
