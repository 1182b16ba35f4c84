//! The lock table. Each cluster has several rows in it, and they are changed by conditional writes
//! (docs/protocol/records.md#conditional-writes).
//!
//! Reads are consistent (DynamoDB: `ConsistentRead`). A write is applied at most once, and only if its guard
//! and all its checks hold at that moment. Of racing writes with the same guard exactly one is applied. Each
//! write has an `op_id`, so that a lost answer does no harm: if the guard fails and the row already has this
//! `op_id`, an earlier try was applied, and the result is `Applied`. The row comes with DynamoDB's refusal
//! (`ReturnValuesOnConditionCheckFailure=ALL_OLD`) or from a consistent read.

use super::object_store::StoreError;
use async_trait::async_trait;
use protocol::{registry::WriteOutcome, wire::WireChange};
use serde_json::{Map, Value};

/// The row with which agents test whether the table honours conditions.
pub const PROBE_ROW: &str = "probe";

/// One row: its sort key (`ctrl`, `slot#0`) and its attributes as JSON. Values that no record uses, such as
/// bytes, are read as JSON null.
#[derive(Clone, Debug, PartialEq)]
pub struct TableRow {
    /// The sort key.
    pub row: String,
    /// The attributes without the partition key and the sort key.
    pub attributes: Map<String, Value>,
}

/// A conditional write to one row. Other attributes of the row are not touched.
pub type RowWrite = WireChange;

/// This machine's copy of `cluster.json`, by which it finds the lock table without the bucket.
pub trait ClusterCopy: Send + Sync {
    /// Reads it; `None` if there is none, or it can't be read.
    fn read(&self) -> Option<Vec<u8>>;
    /// Replaces it.
    fn write(&self, bytes: &[u8]) -> std::io::Result<()>;
}

/// The lock table.
#[async_trait]
pub trait Registry: Send + Sync {
    /// Reads the rows of `uid` that agents write: those of [`row_names`](protocol::wire::row_names), and
    /// the row `probe`. Any others are left out.
    async fn read(&self, uid: &str) -> Result<Vec<TableRow>, StoreError>;
    /// Applies a conditional write. It never returns `WriteOutcome::Unknown`: an unknown outcome is an error.
    async fn write(&self, uid: &str, write: &RowWrite) -> Result<WriteOutcome, StoreError>;
    /// Creates the table with on-demand billing and waits until it is active. Succeeds if it exists.
    async fn create_table(&self) -> Result<(), StoreError>;
    /// The other regions in which the table accepts writes.
    async fn replicas(&self) -> Result<Vec<String>, StoreError>;
}
