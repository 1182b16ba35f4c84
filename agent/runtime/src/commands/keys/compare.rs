//! Compares a past state with the present one.

use super::past::Past;
use crate::exit::Problem;
use agent_ports::keys::{KeySelection, StoredKey};
use protocol::snapshot_checks::holds_the_past;
use std::collections::BTreeMap;

/// A key that is not as it was.
pub(super) enum Difference {
    Deleted(StoredKey),
    Changed { then: StoredKey, now: StoredKey },
    Created(StoredKey),
}

/// The differences, in the order of their keys.
pub(super) async fn differences(
    past: &Past,
    present: &Past,
    keys: &KeySelection,
) -> Result<Vec<Difference>, Problem> {
    let mut both: BTreeMap<Vec<u8>, [Option<StoredKey>; 2]> = BTreeMap::new();
    for (side, state) in [past, present].into_iter().enumerate() {
        for stored in state.list(keys).await? {
            let sides = both.entry(stored.key.clone()).or_default();
            sides[side] = Some(stored);
        }
    }
    // only in this cluster's real past does a revision stand for one value
    let is_own = past.snapshot.as_ref().is_none_or(|(manifest, _)| holds_the_past(manifest));
    let mut found = Vec::new();
    for sides in both.into_values() {
        found.push(match sides {
            [Some(then), None] => Difference::Deleted(then),
            [None, Some(now)] => Difference::Created(now),
            // a key that was written back has its old value at a new revision
            [Some(then), Some(now)]
                if (!is_own || then.modified != now.modified)
                    && past.value(&then).await? != present.value(&now).await? =>
            {
                Difference::Changed { then, now }
            }
            [Some(_), Some(_)] | [None, None] => continue,
        });
    }
    Ok(found)
}
