//! Reads and changes the history in the bucket. Several agents change it, each on the condition of its ETag.

use crate::{
    driver::executor::Executor,
    report::history::{EventKind, HISTORY_BYTES, HistoryDocument, HistoryEvent, SCHEMA},
};
use agent_ports::object_store::{PutOutcome, StoreError};
use protocol::registry::ClusterRecord;
use std::time::Duration;

/// Its key below the cluster's prefix.
const KEY: &str = "history.json";
/// How often a change is tried if others are faster. In a restore all agents write at once.
const TRIES: u64 = 12;

/// The history as it is stored.
struct StoredHistory {
    /// Why it can't be read, if so.
    history: Result<HistoryDocument, String>,
    etag: Option<String>,
}

impl Executor {
    /// The history; an empty one if nothing was recorded yet.
    pub async fn history(&self, uid: &str) -> Result<HistoryDocument, StoreError> {
        self.stored_history(uid).await?.history.map_err(StoreError::Bad)
    }

    async fn stored_history(&self, uid: &str) -> Result<StoredHistory, StoreError> {
        let key = self.keys(uid).under(KEY);
        let object = match self.ports.store.get(&key, HISTORY_BYTES).await {
            Err(StoreError::Bad(why)) => {
                let etag = self.ports.store.tail(&key, 1).await?.map(|tail| tail.etag);
                return Ok(StoredHistory { history: Err(why), etag });
            }
            read => read?,
        };
        let Some(object) = object else {
            let history = Ok(HistoryDocument::new(self.ports.clock.unix()));
            return Ok(StoredHistory { history, etag: None });
        };
        let any: serde_json::Value = serde_json::from_slice(&object.bytes).unwrap_or_default();
        let schema = any["schema"].as_str().filter(|it| it.starts_with("requorum.history/"));
        if let Some(later) = schema.filter(|schema| *schema != SCHEMA) {
            let text = format!("{key} has format {later}: upgrade requorum on this node");
            return Err(StoreError::Unsupported(text));
        }
        let history = serde_json::from_value(any).map_err(|why| format!("{key} is damaged: {why}"));
        Ok(StoredHistory { history, etag: Some(object.etag) })
    }

    /// Adds an operator's command that no agent takes part in.
    pub async fn record_command(
        &self,
        ctrl: &ClusterRecord,
        verb: &str,
        by: String,
        text: String,
    ) -> Result<(), StoreError> {
        self.record_event(ctrl, EventKind::Command, verb, by, text).await
    }

    /// Adds an event without the help of an agent.
    pub(crate) async fn record_event(
        &self,
        ctrl: &ClusterRecord,
        kind: EventKind,
        code: &str,
        by: String,
        text: String,
    ) -> Result<(), StoreError> {
        let event = HistoryEvent {
            id: uuid::Uuid::new_v4().simple().to_string(),
            at: self.ports.clock.unix(),
            kind,
            by,
            text,
            code: Some(code.into()),
            inc: ctrl.inc,
            attempt: ctrl.attempt,
            version: ctrl.version,
            revision: None,
            revisions_lost: None,
            webhook: None,
        };
        self.change_history(&ctrl.uid, |history| history.add(event.clone())).await.map(drop)
    }

    /// Changes the history and returns the result. `change` may be called several times, also on its own result. A
    /// history that is damaged is begun anew.
    pub(crate) async fn change_history(
        &self,
        uid: &str,
        change: impl Fn(&mut HistoryDocument),
    ) -> Result<HistoryDocument, StoreError> {
        let (store, key) = (&self.ports.store, self.keys(uid).under(KEY));
        for tried in 1..=TRIES {
            let StoredHistory { history: before, etag } = self.stored_history(uid).await?;
            let mut history = before.clone().unwrap_or_else(|why| {
                tracing::warn!(why, "starting a new history");
                HistoryDocument::new(self.ports.clock.unix())
            });
            change(&mut history);
            if before.as_ref() == Ok(&history) {
                return Ok(history);
            }
            let put = match etag {
                Some(etag) => store.put_if_match(&key, history.encode(), &etag).await?,
                None => store.put_if_absent(&key, history.encode()).await?,
            };
            if put != PutOutcome::Conflict {
                return Ok(history);
            }
            let random = u64::from(uuid::Uuid::new_v4().as_bytes()[0]);
            tokio::time::sleep(Duration::from_millis(tried * random / 4)).await;
        }
        Err(StoreError::Unavailable(format!("other agents keep writing {key}")))
    }
}
