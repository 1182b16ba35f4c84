//! Prunes snapshots if `REQUORUM_PRUNE` is `automatic`, and finds out whether the bucket keeps old versions for ever.
//!
//! The history says when snapshots were last pruned, so the agents need no leader for this. Two runs at the same
//! time are safe, and only cost requests.

use super::task::{BackgroundTask, at_rest, lasting};
use crate::report::storage::{OldVersions, old_versions};
use agent_ports::pruner::Pruner;
use protocol::{coordinator::ClusterStatus, wire::Keys};
use std::time::Duration;

/// Seconds between two runs. Each reads a day's manifests, which costs about as much as storing a GB for a day.
const PRUNE_EVERY: u64 = 6 * 3600;
/// A run that hangs must not prevent the next.
const PRUNE_TIMEOUT: Duration = Duration::from_secs(PRUNE_EVERY);
/// Seconds between two looks at the bucket's rules.
const LOOK_EVERY: u64 = 3600;

pub(super) async fn watch_versions(task: BackgroundTask) {
    let (prefix, mut next) = (&task.executor.config.prefix, 0);
    while let Some(view) = task.view_after(task.settings.timers.lin).await {
        if at_rest(&view).is_some() && task.unix() >= next {
            let sample = Keys::cluster_json(prefix);
            let is_forever =
                old_versions(&*task.settings.bucket, prefix, &sample).await == OldVersions::Forever;
            task.executor.reports.lock().storage.keeps_versions_forever = is_forever;
            next = task.unix() + LOOK_EVERY;
        }
    }
}

pub(super) async fn prune(task: BackgroundTask) {
    let Some(pruner) = &task.settings.pruner else { return };
    task.executor.reports.lock().storage.prunes = true;
    let mut tried = None;
    while let Some(view) = task.view_after(task.settings.timers.lin).await {
        let pruned = task.executor.reports.lock().pruned;
        if pruned > tried {
            task.executor.reports.lock().storage.prune_failure = None;
        }
        let Some(status) = at_rest(&view).filter(|_| is_due(&task, pruned.max(tried))) else {
            continue;
        };
        if let Some(result) = take_turn(&task, status, &**pruner).await {
            tried = Some(task.unix());
            match &result {
                Ok(()) => tracing::info!("pruned the snapshots"),
                Err(why) => tracing::warn!(why, "cannot prune the snapshots; retrying in 6 hours"),
            }
            task.executor.reports.lock().storage.prune_failure = result.err();
        }
    }
}

/// A time in the future is from a wrong clock, and must not stop the pruning.
fn is_due(task: &BackgroundTask, last: Option<u64>) -> bool {
    last.is_none_or(|last| task.unix().abs_diff(last) >= PRUNE_EVERY)
}

/// Prunes, unless an agent before this one has done it by now.
async fn take_turn(
    task: &BackgroundTask,
    status: &ClusterStatus,
    pruner: &dyn Pruner,
) -> Option<Result<(), String>> {
    let earlier = status.members.iter().position(|it| it.name == task.executor.config.name)?;
    tokio::time::sleep(lasting(task.settings.timers.lin.times(4 * earlier as u64))).await;
    at_rest(&task.view_after(task.settings.timers.poll).await?)?;
    let pruned = task.executor.history(&status.uid).await.ok()?.pruned;
    task.executor.reports.lock().pruned = pruned;
    if !is_due(task, pruned) {
        return None;
    }
    let ended = tokio::time::timeout(PRUNE_TIMEOUT, pruner.prune()).await;
    Some(ended.unwrap_or_else(|_| Err("it did not end within 6 hours".into())))
}
