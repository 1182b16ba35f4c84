//! The format of the lock table in the bucket, version 1: `<prefix>/requorum/<partition>/lock.json`. It holds
//! all rows of a cluster, with the same attributes as in DynamoDB (`docs/protocol/lock-table.md#the-lock-table-in-the-bucket`).

use super::{
    InMemoryTable, WireError,
    fields::{Node, Rows, parse_file},
    file,
};
use crate::limits::LOCK_BYTES;
use alloc::{string::String, vec::Vec};
use serde::Serialize;

const VERSION: u64 = 1;

/// The content of `lock.json`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LockObject {
    /// The partition key: the cluster's uid, and the id of the last move.
    pub uid: String,
    /// A random text that is new in each version. An ETag is a hash of the content, so repeated content would match the
    /// `If-Match` of a stale write (the ABA problem).
    pub version: String,
    /// The `op_id` of the latest writes, oldest first.
    pub applied: Vec<String>,
    /// The rows.
    pub table: InMemoryTable,
}

#[derive(Serialize)]
struct LockV1<'a> {
    v: u64,
    uid: &'a str,
    version: &'a str,
    applied: &'a [String],
    rows: &'a Rows,
}

/// The stored form of `lock.json`.
pub fn encode_lock(lock: &LockObject) -> Vec<u8> {
    let LockObject { uid, version, applied, table } = lock;
    file(&LockV1 { v: VERSION, uid, version, applied, rows: &table.rows })
}

/// Reads a stored `lock.json`. The attributes of its rows are not checked.
///
/// # Errors
/// A sentence that names the field that is missing or wrong.
pub fn parse_lock(bytes: &[u8]) -> Result<LockObject, WireError> {
    parse_file("lock table", (bytes, LOCK_BYTES), VERSION..=VERSION, |at| {
        Ok(LockObject {
            uid: at.get("uid").text()?,
            version: at.get("version").text()?,
            applied: at.get("applied").list(Node::text)?,
            table: InMemoryTable { rows: at.get("rows").rows()? },
        })
    })
}
