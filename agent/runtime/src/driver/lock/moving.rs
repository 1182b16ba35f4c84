//! Makes the writes that move a lock table (docs/protocol/lock-table.md#moving-the-lock-table).

use agent_ports::{
    object_store::StoreError,
    registry::{Registry, RowWrite},
};
use protocol::{
    limits::MOVED_BYTES,
    lock::LockAddress,
    registry::{ClusterRecord, Row, WriteOutcome},
    wire::{
        Rows,
        lock_move::{self, ClosedLock},
        row_name,
    },
};

/// The rows at one address.
pub(super) struct Partition<'a> {
    pub(super) table: &'a dyn Registry,
    pub(super) key: String,
    pub(super) address: &'a LockAddress,
}

impl Partition<'_> {
    pub(super) async fn read(&self) -> Result<Rows, StoreError> {
        let rows = self.table.read(&self.key).await?;
        Ok(rows.into_iter().map(|item| (item.row, item.attributes)).collect())
    }

    /// A refusal is no error: somebody else has made the same write.
    async fn write_all(&self, writes: &[RowWrite]) -> Result<(), StoreError> {
        for write in writes {
            self.table.write(&self.key, write).await?;
        }
        Ok(())
    }
}

pub(super) fn has_cluster(rows: &Rows) -> bool {
    rows.contains_key(&row_name(Row::Ctrl))
}

pub(super) fn closed(rows: &Rows) -> Result<Option<ClosedLock>, StoreError> {
    lock_move::parse_closed(rows).map_err(|why| StoreError::Bad(why.to_string()))
}

/// Closes the old table, unless its cluster record has changed since `ctrl` was read.
pub(super) async fn begin(
    old: &Partition<'_>,
    new: &Partition<'_>,
    ctrl: &ClusterRecord,
) -> Result<WriteOutcome, StoreError> {
    let size = serde_json::to_vec(&old.read().await?).map_or(0, |bytes| bytes.len());
    if size > MOVED_BYTES {
        return Err(StoreError::Bad(format!(
            "the rows of the lock table total {size} bytes, but at most {MOVED_BYTES} can be moved"
        )));
    }
    if new.table.write(&new.key, &lock_move::reserve(op_id)).await? != WriteOutcome::Applied {
        return Ok(WriteOutcome::Refused);
    }
    old.table.write(&old.key, &lock_move::close(ctrl, new.address, op_id)).await
}

/// Does what is left of a move, and returns the rows of the new table.
pub(super) async fn finish(old: &Partition<'_>, new: &Partition<'_>) -> Result<Rows, StoreError> {
    let mut rows = new.read().await?;
    if lock_move::is_reserved(&rows) {
        let state = final_state(old, new.address).await?;
        new.write_all(&lock_move::fill(&state, op_id)).await?;
    }
    // DynamoDB reads the rows at different moments, so only a read that begins after the last write has all
    if has_cluster(&rows) {
        rows = new.read().await?;
    }
    if has_cluster(&rows) && !lock_move::is_reserved(&rows) {
        return Ok(rows);
    }
    Err(StoreError::Missing(format!(
        "the lock table was moved to {} as {}, but this node does not find it there: compare its settings with \
         those of the node that ran `requorum move-lock`",
        new.address.kind.name(),
        new.key
    )))
}

/// Closes all rows of the old table, and returns the state that it has on record then.
async fn final_state(old: &Partition<'_>, to: &LockAddress) -> Result<Rows, StoreError> {
    // one read before each of the two steps, and one after them
    for _ in 0..3 {
        let rows = old.read().await?;
        let Some(closed) = closed(&rows)?.filter(|closed| closed.to == *to) else { break };
        if let Some(state) = closed.state {
            return Ok(state);
        }
        let mut writes = lock_move::close_rows(&rows, to, op_id);
        if writes.is_empty() {
            writes.push(lock_move::record_state(&rows, op_id));
        }
        old.write_all(&writes).await?;
    }
    Err(StoreError::Unavailable("the lock table reverted to an older state during the move".into()))
}

fn op_id() -> String {
    uuid::Uuid::new_v4().to_string()
}
