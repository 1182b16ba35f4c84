//! Reads one key, lists keys, or compares them with the present ones.

use super::{
    compare::{Difference, differences},
    past::{Past, PastPoint, Sources},
};
use crate::{
    exit::{Code, Problem},
    report::keys::{KeyDocument, KeysDocument, escaped},
};
use agent_ports::keys::StoredKey;

async fn value(state: &Past, key: &StoredKey, is_wanted: bool) -> Result<Option<Vec<u8>>, Problem> {
    if is_wanted { state.value(key).await.map(Some) } else { Ok(None) }
}

impl Sources<'_, '_> {
    /// The one selected key with its value.
    pub async fn get(&self, point: &PastPoint) -> Result<KeysDocument, Problem> {
        let past = self.find(point).await?;
        let stored = past.list(&self.keys).await?.pop().ok_or_else(|| {
            let key = escaped(&self.keys.prefix);
            Problem::new(
                Code::NoSnapshot,
                format!("{key} did not exist at revision {}", past.revision),
            )
            .next("`requorum keys log --prefix KEY` shows when it changed")
        })?;
        let key = KeyDocument::new(&stored, value(&past, &stored, true).await?);
        Ok(KeysDocument::new(past.revision, past.name(), vec![key]))
    }

    /// The selected keys.
    pub async fn list(&self, point: &PastPoint, values: bool) -> Result<KeysDocument, Problem> {
        let (past, mut keys) = (self.find(point).await?, Vec::new());
        for stored in past.list(&self.keys).await? {
            keys.push(KeyDocument::new(&stored, value(&past, &stored, values).await?));
        }
        Ok(KeysDocument::new(past.revision, past.name(), keys))
    }

    /// The selected keys that were deleted, changed or created since.
    pub async fn diff(&self, point: &PastPoint, values: bool) -> Result<KeysDocument, Problem> {
        self.live()?;
        let (past, mut keys) = (self.find(point).await?, Vec::new());
        let present = self.present().await?;
        for difference in differences(&past, &present, &self.keys).await? {
            let (since, state, stored) = match &difference {
                Difference::Deleted(then) => ("deleted", &past, then),
                Difference::Changed { then, .. } => ("changed", &past, then),
                Difference::Created(now) => ("created", &present, now),
            };
            let key = KeyDocument::new(stored, value(state, stored, values).await?);
            keys.push(KeyDocument { since: Some(since), ..key });
        }
        let document = KeysDocument::new(past.revision, past.name(), keys);
        Ok(KeysDocument { compared_with: Some(present.revision), ..document })
    }
}
