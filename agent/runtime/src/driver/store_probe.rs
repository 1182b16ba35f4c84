//! Tests at start whether the bucket and the lock table honour conditional writes.
//!
//! Some S3 and DynamoDB servers accept conditional writes and ignore the condition, or refuse all of them.
//! Others test the condition first and write later, which only racing writers show. With such a server two
//! agents could both become leader, so no agent acts before this test has passed.
//!
//! The test writes an object and rows of its own and leaves them there. Agents that test at the same time
//! only make each other repeat a step.

use crate::driver::lock::Locks;
use agent_ports::{
    object_store::{ObjectStore, PutOutcome, StoreError},
    registry::{PROBE_ROW, Registry, RowWrite},
};
use futures_util::future::join_all;
use protocol::{
    cluster::Instance,
    lock::LockKind,
    registry::{Guard, Scalar, WriteOutcome},
    wire::Keys,
};
use serde_json::{Map, Value};
use std::{fmt, time::Duration};
use tokio::time::{Instant, timeout};

/// How often a step is repeated if another agent's test interferes.
const TRIES: u32 = 10;
/// How many writers race.
const RACERS: usize = 8;
/// How often they race for an object.
const RACES: usize = 8;
/// After this time no further race begins, so that the test ends in time with a slow store too.
const RACING_TIME: Duration = Duration::from_secs(2);
/// How long the test waits for the table's description.
const DESCRIBING_TIME: Duration = Duration::from_secs(3);
/// The attribute that the test changes.
const TOKEN: &str = "token";
/// The attribute by which a running agent shows that it reaches the table.
const SIGN: &str = "agent";
/// The row that the test's transactions check.
const CHECKED: &str = "probe#checked";

/// Why an agent must not act on its own.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProbeError {
    /// A store did not answer, so the test has no result. Try again.
    #[error("could not test whether conditional writes are honoured: {0}")]
    Unknown(#[from] StoreError),
    /// A store does not honour conditions, and safety depends on them.
    #[error(
        "{by} does not honour conditional writes: {what}. Use a store that does; with this one the agent stays inactive"
    )]
    Broken {
        /// The store.
        by: ProbedStore,
        /// How it violated a condition.
        what: &'static str,
    },
    /// The bucket honours conditions only if writes come one after the other.
    #[error(
        "the bucket accepted more than one of several racing writes with the same condition, so it can hold \
         snapshots but not the lock table. This result is stored in {marker}"
    )]
    NotAtomic {
        /// The key of the object that records it.
        marker: String,
    },
    /// The table in DynamoDB is a global table.
    #[error(
        "the lock table is a global table, with replicas in {}; writes in two regions can both win there, so two clusters could be restored",
        .regions.join(", ")
    )]
    Global {
        /// The other regions.
        regions: Vec<String>,
    },
}

/// The stores that are tested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbedStore {
    /// The bucket.
    ObjectStore,
    /// The lock table.
    Registry,
}

impl fmt::Display for ProbedStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::ObjectStore => "the object store",
            Self::Registry => "the lock table",
        })
    }
}

/// The partition key under which the machine `instance` tests. No cluster has such a uid.
pub(crate) fn probe_uid(instance: &Instance) -> String {
    format!("probe/{instance}")
}

/// Tests the bucket, and the store of the lock table that the cluster under `prefix` uses.
pub async fn probe(
    store: &dyn ObjectStore,
    prefix: &str,
    locks: &Locks,
    instance: &Instance,
) -> Result<(), ProbeError> {
    probe_store(store, &Keys::probe(prefix, "conditions")).await?;
    probe_lock(store, prefix, locks, locks.in_use().await?, instance).await
}

/// Tests whether the store `kind` can hold a lock table. The bucket must pass [`probe_store`] too.
pub async fn probe_lock(
    store: &dyn ObjectStore,
    prefix: &str,
    locks: &Locks,
    kind: LockKind,
    instance: &Instance,
) -> Result<(), ProbeError> {
    match kind {
        LockKind::DynamoDb => {
            let (table, uid) = (locks.table(kind), &probe_uid(instance));
            let conditions = async {
                probe_registry(table, uid).await?;
                race_in_table(table, uid).await
            };
            let (conditions, replicas) = tokio::join!(conditions, refuse_global(table));
            replicas.and(conditions)
        }
        LockKind::S3 if locks.allows_not_atomic => {
            tracing::warn!(
                "REQUORUM_LOCK_NOT_ATOMIC=allow: two clusters could be restored; remove it"
            );
            Ok(())
        }
        LockKind::S3 => race_in_bucket(store, prefix, locks.not_atomic.clone(), instance).await,
    }
}

/// Fails if the table is known to be a global table. Without an answer it passes: the first release's policy does
/// not allow the question, and DynamoDB may describe no tables while it serves them.
pub async fn refuse_global(table: &dyn Registry) -> Result<(), ProbeError> {
    match timeout(DESCRIBING_TIME, table.replicas()).await {
        Ok(Ok(regions)) if !regions.is_empty() => Err(ProbeError::Global { regions }),
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Lets writers race for one object. A faulty store passes now and then, and agents repeat the test until it
/// passes. So a failure is stored.
async fn race_in_bucket(
    store: &dyn ObjectStore,
    prefix: &str,
    marker: String,
    instance: &Instance,
) -> Result<(), ProbeError> {
    if store.tail(&marker, 1).await?.is_some() {
        return Err(ProbeError::NotAtomic { marker });
    }
    let key = Keys::probe(prefix, &format!("race/{instance}"));
    let (begun, mut has_passed) = (Instant::now(), false);
    for _ in 0..RACES {
        let etag = store.tail(&key, 1).await?.map(|object| object.etag);
        let racers = (0..RACERS).map(|_| match &etag {
            Some(etag) => store.put_if_match(&key, fresh().into_bytes(), etag),
            None => store.put_if_absent(&key, fresh().into_bytes()),
        });
        let outcomes = join_all(racers).await;
        let winners = outcomes.iter().flatten().filter(|put| **put != PutOutcome::Conflict).count();
        if winners > 1 {
            let text = format!("{winners} of {RACERS} racing conditional writes were accepted\n");
            if let Err(error) = store.put_if_absent(&marker, text.into_bytes()).await {
                tracing::warn!(%error, "the result of the test was not stored");
            }
            return Err(ProbeError::NotAtomic { marker });
        }
        if winners == 1 && etag.is_none() {
            continue; // the lock table is written with If-Match, which has not raced yet
        }
        has_passed |= winners == 1;
        // a store may limit the writes to one key, and tell the losers to wait
        let error = outcomes.into_iter().find_map(Result::err);
        if has_passed && (error.is_some() || begun.elapsed() > RACING_TIME) {
            break;
        }
        error.map_or(Ok(()), Err)?;
    }
    if has_passed {
        return Ok(());
    }
    Err(StoreError::Unavailable(format!("{key} was overwritten by other processes {RACES} times"))
        .into())
}

/// Lets writers race for the test's row. None wins if another agent's test was faster.
async fn race_in_table(registry: &dyn Registry, uid: &str) -> Result<(), ProbeError> {
    let guard = token_is(attribute(registry, uid, TOKEN).await?.as_ref());
    let writes: Vec<RowWrite> = (0..RACERS).map(|_| write(guard.clone(), Vec::new())).collect();
    let outcomes = join_all(writes.iter().map(|write| registry.write(uid, write))).await;
    match outcomes.iter().filter(|outcome| **outcome == Ok(WriteOutcome::Applied)).count() {
        0 => outcomes.into_iter().try_for_each(|outcome| Ok(outcome.map(drop)?)),
        1 => Ok(()),
        _ => Err(ProbeError::Broken {
            by: ProbedStore::Registry,
            what: "several racing writes with the same guard were applied",
        }),
    }
}

/// Tests the bucket with the object at `key`, which exists afterwards.
pub async fn probe_store(store: &dyn ObjectStore, key: &str) -> Result<(), ProbeError> {
    let broken = |what| ProbeError::Broken { by: ProbedStore::ObjectStore, what };
    store.put_if_absent(key, fresh().into_bytes()).await?;
    if store.put_if_absent(key, fresh().into_bytes()).await? != PutOutcome::Conflict {
        return Err(broken("If-None-Match: * replaced an existing object"));
    }
    for _ in 0..TRIES {
        let before = version(store, key).await?;
        let PutOutcome::Done { etag } =
            store.put_if_match(key, fresh().into_bytes(), &before).await?
        else {
            if version(store, key).await? != before {
                continue; // another agent's test wrote in between
            }
            return Err(broken("If-Match was refused although the version was current"));
        };
        if etag == before {
            return Err(broken("two different objects had the same ETag"));
        }
        if store.put_if_match(key, fresh().into_bytes(), &before).await? != PutOutcome::Conflict {
            return Err(broken("If-Match with a stale ETag replaced a newer object"));
        }
        return Ok(());
    }
    Err(StoreError::Unavailable(format!("{key} was overwritten by other processes {TRIES} times"))
        .into())
}

/// The object's ETag. Only one byte is read, because the object that is there may be large.
async fn version(store: &dyn ObjectStore, key: &str) -> Result<String, ProbeError> {
    let object = store.tail(key, 1).await?;
    object.map(|object| object.etag).ok_or(ProbeError::Broken {
        by: ProbedStore::ObjectStore,
        what: "an object that was just written is missing",
    })
}

/// Tests the lock table with rows of the partition key `uid`.
pub(crate) async fn probe_registry(registry: &dyn Registry, uid: &str) -> Result<(), ProbeError> {
    let broken = |what| ProbeError::Broken { by: ProbedStore::Registry, what };
    make_probe_row(registry, uid).await?;
    let refused = [
        (never_met(), "a write was applied although the guarded value differs"),
        (Guard::Absent(TOKEN), "a write was applied although the attribute exists"),
    ];
    for (guard, what) in refused {
        if registry.write(uid, &write(guard, Vec::new())).await? != WriteOutcome::Refused {
            return Err(broken(what));
        }
    }
    let checks = vec![(CHECKED.to_owned(), never_met())];
    let failing = write(always_met(), checks);
    if registry.write(uid, &failing).await? != WriteOutcome::Refused {
        return Err(broken("a transaction was applied although a check on another row failed"));
    }
    if attribute(registry, uid, TOKEN).await? == failing.set.get(TOKEN).cloned() {
        return Err(broken("a transaction that was refused left its write behind"));
    }
    let checks = vec![(CHECKED.to_owned(), Guard::Absent(TOKEN))];
    if registry.write(uid, &write(always_met(), checks)).await? != WriteOutcome::Applied {
        return Err(broken("a transaction was refused although all its checks hold"));
    }
    Ok(())
}

/// Replaces the token in the test's row on the condition that it is still the one that was read. The write
/// must succeed unless another agent's test wrote in between.
async fn make_probe_row(registry: &dyn Registry, uid: &str) -> Result<(), ProbeError> {
    for _ in 0..TRIES {
        let before = attribute(registry, uid, TOKEN).await?;
        let change = write(token_is(before.as_ref()), Vec::new());
        let written = registry.write(uid, &change).await?;
        let after = attribute(registry, uid, TOKEN).await?;
        if written == WriteOutcome::Applied && after != before {
            return Ok(());
        }
        if after == before {
            return Err(ProbeError::Broken {
                by: ProbedStore::Registry,
                what: "a write was not applied although its guard holds",
            });
        }
    }
    let what = format!("the row {PROBE_ROW} was overwritten by other processes {TRIES} times");
    Err(StoreError::Unavailable(what).into())
}

/// Shows that the agent of `instance` reaches this table now.
pub(crate) async fn leave_sign(
    registry: &dyn Registry,
    instance: &Instance,
) -> Result<(), StoreError> {
    let set = ["op_id", SIGN].map(|name| (name.to_owned(), fresh().into())).into_iter().collect();
    let sign = RowWrite { set, ..write(always_met(), Vec::new()) };
    registry.write(&probe_uid(instance), &sign).await.map(drop)
}

/// The random text that [`leave_sign`] wrote last.
pub(crate) async fn last_sign(
    registry: &dyn Registry,
    instance: &Instance,
) -> Result<Option<Value>, StoreError> {
    attribute(registry, &probe_uid(instance), SIGN).await
}

async fn attribute(
    registry: &dyn Registry,
    uid: &str,
    name: &str,
) -> Result<Option<Value>, StoreError> {
    let items = registry.read(uid).await?;
    let item = items.into_iter().find(|item| item.row == PROBE_ROW);
    Ok(item.and_then(|item| item.attributes.get(name).cloned()))
}

fn write(guard: Guard, checks: Vec<(String, Guard)>) -> RowWrite {
    let set: Map<_, _> = [("op_id", fresh()), (TOKEN, fresh())]
        .map(|(k, v)| (k.to_owned(), v.into()))
        .into_iter()
        .collect();
    RowWrite { row: PROBE_ROW.to_owned(), guard, set, remove: Vec::new(), checks }
}

fn token_is(token: Option<&Value>) -> Guard {
    match token {
        Some(Value::String(text)) => Guard::Is(TOKEN, Scalar::Text(text.clone())),
        Some(_) | None => Guard::Absent(TOKEN),
    }
}

/// A condition that is never met: its value was never stored.
fn never_met() -> Guard {
    Guard::Is(TOKEN, Scalar::Text(fresh()))
}

/// A condition that is always met.
fn always_met() -> Guard {
    Guard::All(Vec::new())
}

fn fresh() -> String {
    uuid::Uuid::new_v4().to_string()
}
