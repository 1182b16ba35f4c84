//! Tries whether this node could save, find and fetch a snapshot (docs/protocol/checks.md#ready), for agents and for `doctor`.
//!
//! The keys end like those of snapshots, because policies tell snapshots from votes by their keys.

use agent_ports::object_store::{ObjectStore, PutOutcome, StoreError};
use protocol::wire::Keys;

/// Larger than any packet, because a link may lose only those of full size.
const SMALL: usize = 64 << 10;
/// Larger than the 1 MiB that common proxies allow by default.
const LARGE: usize = 2 << 20;

/// Writes a small object. A conflict with another node's write shows the permission too.
///
/// # Errors
/// The bucket refuses it, or does not answer.
pub(crate) async fn probe_upload(store: &dyn ObjectStore, prefix: &str) -> Result<(), StoreError> {
    overwrite(store, &Keys::probe(prefix, "inc/0/data/check.pack"), fresh(SMALL)).await.map(drop)
}

/// Lists the end of a folder, as a restore does to find the newest snapshots.
///
/// # Errors
/// The bucket refuses that, or does not answer.
pub async fn probe_listing(store: &dyn ObjectStore, prefix: &str) -> Result<(), StoreError> {
    let folder = Keys::probe(prefix, "inc/0/snap/");
    store.list_after(&folder, &format!("{folder}0"), 1).await.map(drop)
}

/// Writes a large object, and reads all of it. No other process may use `name` at the same time.
///
/// # Errors
/// The bucket refuses that, does not answer, or returns other bytes.
pub async fn probe_transfer(
    store: &dyn ObjectStore,
    prefix: &str,
    name: &str,
) -> Result<(), StoreError> {
    let (key, content) = (Keys::probe(prefix, &format!("inc/0/data/{name}.pack")), fresh(LARGE));
    if let PutOutcome::Done { etag } = overwrite(store, &key, content.clone()).await?
        && store.get(&key, LARGE).await?.is_some_and(|read| read.bytes == content)
    {
        // Agents may not delete, and machines come and go.
        return store.put_if_match(&key, fresh(16), &etag).await.map(drop);
    }
    Err(StoreError::Unavailable(format!("{key} does not hold what was just written to it")))
}

async fn overwrite(
    store: &dyn ObjectStore,
    key: &str,
    content: Vec<u8>,
) -> Result<PutOutcome, StoreError> {
    match store.tail(key, 1).await? {
        Some(old) => store.put_if_match(key, content, &old.etag).await,
        None => store.put_if_absent(key, content).await,
    }
}

fn fresh(size: usize) -> Vec<u8> {
    uuid::Uuid::new_v4().as_bytes().repeat(size / 16)
}
