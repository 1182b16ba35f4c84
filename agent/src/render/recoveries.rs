//! `history` and `restore --dry-run` as text.

use super::{
    tables::{Align, labelled, table},
    terminal::one_line,
};
use crate::local::preview::DryRunDocument;
use agent_runtime::report::{
    history::{HistoryDocument, HistoryEvent},
    units::{duration, moment, size},
};

/// `history` as a table, the oldest event first. `is_recovery`: times are counted from the first event.
pub(super) fn history_text(history: &HistoryDocument, is_recovery: bool) -> String {
    let Some(first) = history.events.first() else {
        let what = if is_recovery { "no restore, restart or replacement" } else { "no events" };
        return format!("{what} recorded since {}", moment(history.began));
    };
    let head = [
        (if is_recovery { "AFTER" } else { "TIME" }, Align::Left),
        ("EVENT", Align::Left),
        ("BY", Align::Left),
        ("", Align::Left),
    ];
    let row = |event: &HistoryEvent| {
        let time = if is_recovery {
            duration(event.at.saturating_sub(first.at))
        } else {
            moment(event.at)
        };
        let kind = serde_json::json!(event.kind).as_str().unwrap_or_default().to_owned();
        [time, kind, one_line(&event.by), one_line(&event.text)]
    };
    let rows = table(head, history.events.iter().map(row).collect());
    if is_recovery {
        format!("the last recovery began at {}\n\n{rows}", moment(first.at))
    } else {
        rows
    }
}

/// `restore --dry-run` as text.
pub(super) fn dry_run_text(dry_run: &DryRunDocument) -> String {
    let age = dry_run.age.map(|age| format!(", {} old", duration(age))).unwrap_or_default();
    let mut lines = vec![
        (
            "snapshot",
            format!(
                "revision {}{age}, {}: {}",
                dry_run.revision,
                size(dry_run.size),
                dry_run.source
            ),
        ),
        ("loses", dry_run.loses.clone()),
    ];
    lines.extend(dry_run.estimate.zip(dry_run.measured_ms).map(|(estimate, measured)| {
        let text = format!(
            "about {} of downtime; this node read and verified the snapshot in {:.1}s",
            duration(estimate),
            measured as f64 / 1000.0
        );
        ("takes", text)
    }));
    let nodes = dry_run.nodes.iter().map(|node| {
        let left_out = node.left_out.as_ref().map(|why| format!("is left out: {why}"));
        (node.name.as_str(), left_out.unwrap_or_else(|| node.steps.join(", ")))
    });
    let obstacles: Vec<_> =
        dry_run.obstacles.iter().map(|it| (it.code.as_str(), it.text.clone())).collect();
    let end = if obstacles.is_empty() {
        let verdict = match dry_run.warnings.is_empty() {
            false => "Nothing is known to block this restore, but read the warnings above",
            true => "Nothing blocks this restore",
        };
        format!("{verdict}. To run it, replace --dry-run with --because TEXT.")
    } else {
        format!("Blocked by:\n{}", labelled(&obstacles))
    };
    format!(
        "Dry run; nothing was changed.\n\n{}\n\n{}\n\n{end}",
        labelled(&lines),
        labelled(&nodes.collect::<Vec<_>>())
    )
}
