//! The output of `snapshot ls`, `inspect`, `prune` and `rehearse` as text.

use super::tables::{Align, or_dash, table};
use agent_runtime::report::{
    rehearsed::RehearsalDocument,
    snapshots::{
        AdoptionDocument, ListedSnapshot, PruneDocument, SnapshotListDocument,
        SnapshotPartsDocument,
    },
    units::{moment, size},
};
use std::fmt::Write as _;

/// `snapshot ls` as a table. A star marks the snapshot that a restore would use now.
pub(crate) fn listing_text(listing: &SnapshotListDocument) -> String {
    let head = [
        ("ID", Align::Left),
        ("REVISION", Align::Right),
        ("KEYS", Align::Right),
        ("SIZE", Align::Right),
        ("FORMAT", Align::Left),
        ("TAKEN", Align::Left),
        ("BY", Align::Left),
        ("FOR", Align::Left),
        ("DOUBT", Align::Left),
        ("KEY", Align::Left),
    ];
    let row = |listed: &ListedSnapshot| {
        let star = if listed.newest { "*" } else { "" };
        [
            listed.id.clone(),
            format!("{}{star}", listed.revision),
            or_dash(listed.live_keys),
            size(listed.size),
            listed.format.to_owned(),
            or_dash(listed.taken.map(moment)),
            or_dash(listed.taken_by.clone()),
            if listed.old_member { "old-member" } else { listed.reason }.to_owned(),
            doubt(listed),
            listed.key.clone(),
        ]
    };
    let mut text = format!("cluster {}   incarnation {}", listing.uid, listing.inc);
    if listing.snapshots.is_empty() {
        text.push_str("\n\nno snapshot");
    } else {
        let rows = listing.snapshots.iter().map(row).collect();
        let _ = write!(text, "\n\n{}", table(head, rows));
    }
    for listed in &listing.snapshots {
        if let Some(adopted) = &listed.adopted {
            let _ = write!(text, "\n  adopted     {} {}", listed.key, adopted_text(adopted));
        }
    }
    for key in &listing.unreadable {
        let _ = write!(text, "\n  unreadable  {key}");
    }
    text
}

/// Who adopted a snapshot, when and why.
pub(super) fn adopted_text(adopted: &AdoptionDocument) -> String {
    let when = adopted.said.map(|said| format!(", {}", moment(said))).unwrap_or_default();
    format!("by {}{when}: {}", adopted.by, adopted.because)
}

/// The doubt about a snapshot, in brackets if an operator overruled it.
fn doubt(listed: &ListedSnapshot) -> String {
    match listed.doubt {
        Some(doubt) if listed.trusted => format!("({doubt})"),
        doubt => or_dash(doubt),
    }
}

/// `snapshot inspect` as text.
pub(crate) fn parts_text(parts: &SnapshotPartsDocument) -> String {
    let listed = &parts.listed;
    let lines = [
        ("revision", listed.revision.to_string()),
        ("keys", or_dash(listed.live_keys)),
        ("size", format!("{} bytes", listed.size)),
        ("sha256", listed.sha256.clone()),
        ("HashKV", or_dash(parts.hash_kv.clone())),
        ("compacted", or_dash(parts.compact_revision)),
        ("taken", or_dash(listed.taken.map(moment))),
        ("of", or_dash(listed.taken_by.clone())),
        ("for", listed.reason.to_owned()),
        ("doubt", doubt(listed)),
        ("adopted", or_dash(listed.adopted.as_ref().map(adopted_text))),
        ("etcd", format!("{}, cluster {}", parts.etcd_version, parts.cluster_id)),
        (
            "needs",
            or_dash(parts.min_etcd.as_ref().map(|version| format!("etcd {version} or newer"))),
        ),
    ];
    let mut text = listed.key.clone();
    for (name, value) in lines {
        let _ = write!(text, "\n  {name:9}  {value}");
    }
    for part in &parts.objects {
        let size = part.size.map_or_else(|| "MISSING".into(), size);
        let _ = write!(text, "\n  object     {size:>9}  {}", part.key);
    }
    text
}

/// `snapshot prune` as text.
pub(crate) fn pruned_text(pruned: &PruneDocument) -> String {
    let head = [("SNAPSHOT", Align::Left), ("", Align::Left)];
    let gone = if pruned.dry_run { "would be deleted" } else { "deleted" };
    let rows = pruned.snapshots.iter().map(|verdict| {
        let what = verdict.because.map_or_else(|| gone.into(), |why| format!("kept: {why}"));
        [verdict.key.clone(), what]
    });
    let kept = pruned.snapshots.iter().filter(|verdict| verdict.kept).count();
    let mut text = table(head, rows.collect());
    for key in &pruned.garbage {
        let _ = write!(text, "\n  unreferenced data, {gone}: {key}");
    }
    for refused in &pruned.refused {
        let _ = write!(text, "\n  could not be deleted: {}: {}", refused.key, refused.because);
    }
    let all = pruned.snapshots.len();
    let _ = write!(text, "\n\n{kept} kept, {} {gone}", all - kept);
    text
}

/// `snapshot rehearse` as text.
pub(crate) fn rehearsal_text(rehearsal: &RehearsalDocument) -> String {
    format!(
        "the rehearsal passed: {}, revision {}\n  HashKV     {}\n  live keys  {}",
        rehearsal.key, rehearsal.revision, rehearsal.hash_kv, rehearsal.live_keys
    )
}
