//! The lock table in memory, behind the same port as the DynamoDB adapter.

use agent_ports::{
    object_store::StoreError,
    registry::{Registry, RowWrite, TableRow},
};
use async_trait::async_trait;
use protocol::{registry::WriteOutcome, wire::InMemoryTable};
use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
};

/// The rows of each cluster.
#[derive(Default)]
pub(crate) struct MemoryTable(Mutex<BTreeMap<String, InMemoryTable>>);

#[async_trait]
impl Registry for MemoryTable {
    async fn read(&self, uid: &str) -> Result<Vec<TableRow>, StoreError> {
        let tables = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let rows = tables.get(uid).into_iter().flat_map(InMemoryTable::read);
        let item = |(row, attributes): (&str, &serde_json::Map<_, _>)| TableRow {
            row: row.to_owned(),
            attributes: attributes.clone(),
        };
        Ok(rows.map(item).collect())
    }

    async fn write(&self, uid: &str, write: &RowWrite) -> Result<WriteOutcome, StoreError> {
        if !write.set.contains_key("op_id") || write.set.values().any(serde_json::Value::is_null) {
            return Err(StoreError::Bad("a write has an op_id and no null".into()));
        }
        let mut tables = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        Ok(tables.entry(uid.to_owned()).or_default().write(write))
    }

    async fn create_table(&self) -> Result<(), StoreError> {
        Ok(())
    }

    async fn replicas(&self) -> Result<Vec<String>, StoreError> {
        Ok(Vec::new())
    }
}
