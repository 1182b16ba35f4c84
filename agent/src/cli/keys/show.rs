//! `keys get`, `keys ls` and `keys diff`.

use super::{
    compare::{Difference, differences},
    past::{Past, PastFlags, Sources},
};
use crate::{
    exit::{Code, Problem},
    local::keys::{KeyDocument, KeysDocument, escaped},
    render,
};
use agent_ports::keys::StoredKey;

async fn value(state: &Past, key: &StoredKey, is_wanted: bool) -> Result<Option<Vec<u8>>, Problem> {
    if is_wanted { state.value(key).await.map(Some) } else { Ok(None) }
}

pub(super) async fn get(sources: &Sources<'_>, flags: &PastFlags) -> Result<(), Problem> {
    let past = sources.find(flags).await?;
    let stored = past.list(&sources.keys).await?.pop().ok_or_else(|| {
        let key = escaped(&sources.keys.prefix);
        Problem::new(Code::NoSnapshot, format!("{key} did not exist at revision {}", past.revision))
            .next("`requorum keys log --prefix KEY` shows when it changed")
    })?;
    let key = KeyDocument::new(&stored, value(&past, &stored, true).await?);
    render::value(
        &KeysDocument::new(past.revision, past.name(), vec![key]),
        sources.context.output,
    );
    Ok(())
}

pub(super) async fn ls(
    sources: &Sources<'_>,
    flags: &PastFlags,
    values: bool,
) -> Result<(), Problem> {
    let (past, mut keys) = (sources.find(flags).await?, Vec::new());
    for stored in past.list(&sources.keys).await? {
        keys.push(KeyDocument::new(&stored, value(&past, &stored, values).await?));
    }
    render::keys(&KeysDocument::new(past.revision, past.name(), keys), sources.context.output);
    Ok(())
}

pub(super) async fn diff(
    sources: &Sources<'_>,
    flags: &PastFlags,
    values: bool,
) -> Result<(), Problem> {
    sources.live()?;
    let (past, mut keys) = (sources.find(flags).await?, Vec::new());
    let present = sources.present().await?;
    for difference in differences(&past, &present, &sources.keys).await? {
        let (since, state, stored) = match &difference {
            Difference::Deleted(then) => ("deleted", &past, then),
            Difference::Changed { then, .. } => ("changed", &past, then),
            Difference::Created(now) => ("created", &present, now),
        };
        let key = KeyDocument::new(stored, value(state, stored, values).await?);
        keys.push(KeyDocument { since: Some(since), ..key });
    }
    let document = KeysDocument::new(past.revision, past.name(), keys);
    let document = KeysDocument { compared_with: Some(present.revision), ..document };
    render::keys(&document, sources.context.output);
    Ok(())
}
