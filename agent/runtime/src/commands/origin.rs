//! `<prefix>/requorum/<uid>/origin.json`: the source that `restore --new-cluster` was given. Only that command reads
//! it, on other hosts, and compares digests if it is missing.

use super::stores::failed;
use crate::{
    driver::{Executor, store_failed},
    exit::Problem,
};
use protocol::limits::PLAN_BYTES;
use serde::{Deserialize, Serialize};

/// The values of `--from` and `--snapshot`.
#[derive(PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct OriginFile {
    pub(super) from: String,
    pub(super) snapshot: String,
}

impl OriginFile {
    pub(super) const KEY: &str = "origin.json";

    pub(super) fn new(from: &str, snapshot: Option<&str>) -> Self {
        Self {
            from: from.trim_end_matches('/').into(),
            snapshot: snapshot.unwrap_or("latest").into(),
        }
    }

    pub(super) async fn write(&self, executor: &Executor, uid: &str) -> Result<(), Problem> {
        let bytes = serde_json::json!(self).to_string().into_bytes();
        let stored =
            executor.ports.store.put_if_absent(&executor.keys(uid).under(Self::KEY), bytes).await;
        stored.map(drop).map_err(|error| failed(store_failed(error), "writing origin.json"))
    }

    pub(super) async fn read(executor: &Executor, uid: &str) -> Result<Option<Self>, Problem> {
        let stored =
            executor.ports.store.get(&executor.keys(uid).under(Self::KEY), PLAN_BYTES).await;
        let stored = stored.map_err(|error| failed(store_failed(error), "reading origin.json"))?;
        Ok(stored.and_then(|object| serde_json::from_slice(&object.bytes).ok()))
    }
}
