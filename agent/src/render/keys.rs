//! The output of `keys` as text.

use super::tables::{Align, table};
use agent_runtime::report::{
    keys::{
        KeyDocument, KeyLogDocument, KeysDocument, RestoredKeysDocument, RevisionDocument, escaped,
    },
    units::moment,
};
use protocol::limits::BUMP_MIN;

/// How many keys the plan of `keys restore` names.
const PLANNED_MAX: usize = 20;

fn count(keys: usize) -> String {
    if keys == 1 { "1 key".into() } else { format!("{keys} keys") }
}

/// A key is not padded like a table's cell, because one long key would make all lines long.
fn line(key: &KeyDocument) -> String {
    let since = key.since.map(|since| format!("{since}  ")).unwrap_or_default();
    let value = key.value_base64.as_ref().map(|it| format!("\n    {}", escaped(&it.0)));
    let lease = if key.leased { "  (leased)" } else { "" };
    format!("  {since}{}{lease}{}", key.key, value.unwrap_or_default())
}

pub(super) fn keys_text(document: &KeysDocument) -> String {
    let KeysDocument { revision, source, keys, .. } = document;
    let head = match document.compared_with {
        Some(now) => format!(
            "revision {revision}, from {source}, and revision {now} differ in {}",
            count(keys.len())
        ),
        None => format!("revision {revision}, from {source}: {}", count(keys.len())),
    };
    Vec::from_iter([head].into_iter().chain(keys.iter().map(line))).join("\n")
}

fn change(it: &RevisionDocument) -> String {
    let key = &it.key;
    let under = if key.is_empty() { String::new() } else { format!(" under {key}") };
    match (it.written, it.deleted) {
        (1, 0) => format!("wrote {key}"),
        (0, 1) => format!("deleted {key}"),
        (written, 0) => format!("wrote {written} keys{under}"),
        (0, deleted) => format!("deleted {deleted} keys{under}"),
        (written, deleted) => format!("wrote {written} and deleted {}{under}", count(deleted)),
    }
}

pub(super) fn log_text(log: &KeyLogDocument) -> String {
    let time = |time: Option<u64>, unknown: &str| time.map_or_else(|| unknown.into(), moment);
    let row = |it: &RevisionDocument| {
        [it.revision.to_string(), time(it.after, "-"), time(it.before, "now"), change(it)]
    };
    let mut lines = vec![match log.revisions.is_empty() {
        true if log.first > log.last => format!("no changes; the last revision is {}", log.last),
        true => format!("no changes in revisions {} to {}", log.first, log.last),
        false => {
            let [after, before, change] = ["AFTER", "BEFORE", "CHANGE"].map(|it| (it, Align::Left));
            let head = [("REVISION", Align::Right), after, before, change];
            table(head, log.revisions.iter().map(row).collect())
        }
    }];
    let missing = |[first, last]: &[u64; 2]| {
        if last - first < BUMP_MIN / 2 {
            return format!("no source has the changes of revisions {first} to {last}");
        }
        format!(
            "no source has revisions {first} to {last}; a restore skips this many numbers, so most or all of them \
             may never have existed"
        )
    };
    lines.extend(log.missing.iter().map(missing));
    lines.join("\n")
}

pub(super) fn plan_text(plan: &RestoredKeysDocument) -> String {
    let RestoredKeysDocument { revision, source, keys, .. } = plan;
    let mut lines =
        vec![format!("{} to write as of revision {revision}, from {source}", count(keys.len()))];
    lines.extend(keys.iter().take(PLANNED_MAX).map(line));
    let more = keys.len().saturating_sub(PLANNED_MAX);
    lines.extend((more > 0).then(|| format!("  and {more} more; `--dry-run -o json` lists all")));
    lines.extend(plan.skipped.iter().map(|(reason, keys)| {
        let why = match *reason {
            "leased" => "leased",
            "exists" => "exists with another value; see --overwrite",
            "made-by-controller" => "made again by a Kubernetes controller",
            "being-deleted" => "Kubernetes was already deleting it",
            other => other,
        };
        format!("{} skipped: {why}", count(*keys))
    }));
    lines.extend(plan.warnings.iter().map(|warning| format!("warning: {warning}")));
    lines.join("\n")
}

pub(super) fn restored_text(done: &RestoredKeysDocument) -> String {
    if done.dry_run {
        return "dry run, nothing was changed".into();
    }
    let mut parts = vec![format!("wrote {}", count(done.written))];
    let changed = done.skipped.get("changed-meanwhile").copied().unwrap_or(0);
    parts.extend(
        (changed > 0).then(|| format!("{} changed meanwhile, and stayed so", count(changed))),
    );
    parts.extend(done.saved.as_ref().map(|key| format!("the state before is saved as {key}")));
    parts.join("; ")
}
