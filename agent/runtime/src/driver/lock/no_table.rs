//! Takes the place of DynamoDB beside a store outside AWS, where the bucket always holds the lock table.

use agent_ports::{
    object_store::StoreError,
    registry::{Registry, RowWrite, TableRow},
};
use async_trait::async_trait;
use protocol::registry::WriteOutcome;

/// Refuses every request.
pub(super) struct NoTable;

fn refusal<T>() -> Result<T, StoreError> {
    Err(StoreError::Unsupported("with this store, only the bucket can hold the lock table".into()))
}

#[async_trait]
impl Registry for NoTable {
    async fn read(&self, _: &str) -> Result<Vec<TableRow>, StoreError> {
        refusal()
    }

    async fn write(&self, _: &str, _: &RowWrite) -> Result<WriteOutcome, StoreError> {
        refusal()
    }

    async fn create_table(&self) -> Result<(), StoreError> {
        refusal()
    }

    async fn replicas(&self) -> Result<Vec<String>, StoreError> {
        Ok(Vec::new())
    }
}
