//! The lock table as one object in the bucket (docs/protocol/lock-table.md#the-lock-table-in-the-bucket).
//!
//! A write reads the object, tests its conditions on it, and replaces it with `If-Match`. If somebody else was
//! faster, it begins again.

use agent_ports::{
    object_store::{ObjectStore, PutOutcome, StoreError, too_large},
    registry::{PROBE_ROW, Registry, RowWrite, TableRow},
};
use async_trait::async_trait;
use protocol::{
    limits::LOCK_BYTES,
    registry::WriteOutcome,
    wire::{Keys, LockObject, encode_lock, parse_lock, row_names},
};
use serde_json::Value;
use std::{sync::Arc, time::Duration};
use tokio::{sync::Mutex, time::Instant};

/// How many writes an object names, and how often a write is tried. Each try that fails was lost to another
/// write, so this many writers at once all get through.
const WRITES: usize = 64;
/// An object that has not changed for this long is written again, because buckets often delete old objects.
const REWRITE_AFTER: Duration = Duration::from_secs(24 * 3600);

/// The lock tables below one prefix.
pub struct BucketTable {
    store: Arc<dyn ObjectStore>,
    prefix: String,
    /// The version that was read last, and when it was first read.
    unchanged: Mutex<Option<(String, Instant)>>,
}

/// An object as it was read.
struct Stored {
    lock: LockObject,
    /// `None` if there is no object.
    etag: Option<String>,
}

impl BucketTable {
    /// The lock tables below `prefix`.
    pub fn new(store: Arc<dyn ObjectStore>, prefix: &str) -> Self {
        Self { store, prefix: prefix.to_owned(), unchanged: Mutex::default() }
    }

    async fn get(&self, uid: &str) -> Result<Stored, StoreError> {
        let key = Keys::lock(&self.prefix, uid);
        let Some(object) = self.store.get(&key, LOCK_BYTES).await? else {
            let lock = LockObject { uid: uid.to_owned(), ..LockObject::default() };
            return Ok(Stored { lock, etag: None });
        };
        let why = match parse_lock(&object.bytes) {
            Ok(lock) if lock.uid == uid => return Ok(Stored { lock, etag: Some(object.etag) }),
            Ok(lock) => format!("it is the lock table of {}", lock.uid),
            Err(why) => why.to_string(),
        };
        Err(StoreError::Bad(format!(
            "{key}: {why}; if it was overwritten, restore its last good version"
        )))
    }

    /// Writes a new version over the one that was read.
    async fn put(&self, Stored { mut lock, etag }: Stored) -> Result<PutOutcome, StoreError> {
        lock.version = uuid::Uuid::new_v4().to_string();
        let (key, bytes) = (Keys::lock(&self.prefix, &lock.uid), encode_lock(&lock));
        if bytes.len() > LOCK_BYTES {
            return Err(too_large(&format!("writing {key}"), bytes.len(), LOCK_BYTES));
        }
        match etag {
            Some(etag) => self.store.put_if_match(&key, bytes, &etag).await,
            None => self.store.put_if_absent(&key, bytes).await,
        }
    }

    /// Whether this process has read the same version for a day. An agent that starts writes anyway.
    async fn is_rewrite_due(&self, version: &str) -> bool {
        let mut unchanged = self.unchanged.lock().await;
        let since =
            unchanged.as_ref().filter(|(known, _)| known == version).map(|(_, since)| *since);
        let is_due = since.is_some_and(|since| since.elapsed() >= REWRITE_AFTER);
        if since.is_none() || is_due {
            *unchanged = Some((version.to_owned(), Instant::now()));
        }
        is_due
    }
}

#[async_trait]
impl Registry for BucketTable {
    async fn read(&self, uid: &str) -> Result<Vec<TableRow>, StoreError> {
        let stored = self.get(uid).await?;
        let is_known = |row: &str| row == PROBE_ROW || row_names().any(|known| known == row);
        let rows = stored.lock.table.read().filter(|(row, _)| is_known(row));
        let rows = rows
            .map(|(row, all)| TableRow { row: row.to_owned(), attributes: all.clone() })
            .collect();
        if stored.etag.is_some()
            && self.is_rewrite_due(&stored.lock.version).await
            && let Err(error) = self.put(stored).await
        {
            tracing::warn!(%error, "the daily rewrite of the lock table failed");
        }
        Ok(rows)
    }

    async fn write(&self, uid: &str, write: &RowWrite) -> Result<WriteOutcome, StoreError> {
        let doing = format!("writing {} in {}", write.row, Keys::lock(&self.prefix, uid));
        let op_id = write.set.get("op_id").and_then(Value::as_str);
        let Some(op_id) = op_id.filter(|_| !write.set.values().any(Value::is_null)) else {
            return Err(StoreError::Bad(format!(
                "{doing}: the write has no op_id or contains a null"
            )));
        };
        // the last write before this one's last try
        let mut tried_after: Option<String> = None;
        for _ in 0..WRITES {
            let mut stored = self.get(uid).await?;
            let LockObject { applied, table, .. } = &mut stored.lock;
            if applied.iter().any(|id| id == op_id) {
                return Ok(WriteOutcome::Applied); // its answer was lost
            }
            if applied.len() >= WRITES && tried_after.is_some_and(|id| !applied.contains(&id)) {
                break; // the object no longer shows whether that try was applied
            }
            if table.write(write) == WriteOutcome::Refused {
                return Ok(WriteOutcome::Refused);
            }
            tried_after = Some(applied.last().cloned().unwrap_or_default());
            applied.push(op_id.to_owned());
            applied.drain(..applied.len().saturating_sub(WRITES));
            if self.put(stored).await? != PutOutcome::Conflict {
                return Ok(WriteOutcome::Applied);
            }
        }
        Err(StoreError::Unavailable(format!("{doing}: too many concurrent writes")))
    }

    async fn create_table(&self) -> Result<(), StoreError> {
        Ok(()) // the first write creates the object
    }

    async fn replicas(&self) -> Result<Vec<String>, StoreError> {
        Ok(Vec::new())
    }
}
