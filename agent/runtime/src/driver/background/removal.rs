//! Removes old members once their time is over (docs/reference/data-directory.md#old-members).
//!
//! Each is stored in the bucket first, then downloaded again and rehearsed. One that etcd can't open stays. The work
//! ends as soon as the cluster is not healthy, because a repair may need the disk.

use super::task::{BackgroundTask, at_rest};
use crate::{
    driver::{events::event, messages::AgentView},
    report::history::EventKind,
};
use agent_ports::old_members::OldMember;
use protocol::{cluster::SeatId, coordinator::ClusterStatus, old_members::removal_time};
use std::{collections::BTreeMap, path::PathBuf};

/// The old members that could not be removed: why, and when that is tried again.
type Failures = BTreeMap<PathBuf, (String, u64)>;

pub(super) async fn run(task: BackgroundTask) {
    // a removal that was killed has left copies, and a restore may need their space
    let all = task.on_disk(|task| task.settings.old_members.list()).await.unwrap_or_default();
    for old in &all {
        drop(task.settings.old_members.tools(old).clear_scratch().await); // the removal tries again
    }
    let mut failures = Failures::new();
    while let Some(view) = task.view_after(task.settings.timers.lin).await {
        let Ok(all) = task.on_disk(|task| task.settings.old_members.list()).await else { continue };
        failures.retain(|dir, _| all.iter().any(|old| old.dir == *dir));
        let members = view.status.iter().flat_map(|status| &status.members);
        let own = members.into_iter().find(|member| member.name == task.executor.config.name);
        let seat_id = own.map_or(SeatId(0), |member| member.seat_id);
        let due = |old: &OldMember| {
            let again = failures.get(&old.dir).map(|(_, again)| *again);
            again.or_else(|| Some(removal_time(old.seen?, task.settings.keep_old?, seat_id)))
        };
        {
            let disk = &mut task.executor.reports.lock().disk;
            (disk.old_members, disk.old_bytes) = (all.len(), all.iter().map(|old| old.bytes).sum());
            disk.old_due = all.iter().filter_map(due).min();
            disk.old_kept =
                failures.iter().next().map(|(dir, (why, _))| format!("{}: {why}", dir.display()));
        }
        // only now is the clock known to be corrected by the stores'
        let Some(status) = at_rest(&view) else { continue };
        let now = task.unix();
        let unseen: Vec<OldMember> = all.iter().filter(|old| old.seen.is_none()).cloned().collect();
        let marked = task.on_disk(move |task| {
            unseen.iter().try_for_each(|old| task.settings.old_members.mark_seen(old, now))
        });
        drop(marked.await); // then they are not removed, and the next round tries again
        let Some(old) = all.iter().find(|old| due(old).is_some_and(|due| due <= now)) else {
            continue;
        };
        if let Err(why) = remove(&task, status, seat_id, old).await {
            tracing::warn!(dir = %old.dir.display(), why, "an old member was kept; delete it manually if it is no longer needed");
            let again = now + (task.settings.keep_old.unwrap_or(0) / 7).max(3600);
            failures.insert(old.dir.clone(), (why, again));
        }
    }
}

/// Succeeds too if it was interrupted: the next round begins anew.
async fn remove(
    task: &BackgroundTask,
    status: &ClusterStatus,
    seat_id: SeatId,
    old: &OldMember,
) -> Result<(), String> {
    let disturbed = async {
        let stays = |view: AgentView| at_rest(&view).is_some_and(|now| now.inc == status.inc);
        while task.view_after(task.settings.timers.poll).await.is_some_and(stays) {}
    };
    let inc = old.inc.clamp(1, status.inc.max(1));
    let (snapshots, all) = (&task.executor.snapshots, &task.settings.old_members);
    let stored = snapshots.store_old_member(&status.uid, seat_id, inc, all, old);
    let manifest = tokio::select! {
        stored = stored => stored.map_err(|failure| failure.text)?,
        () = disturbed => return Ok(()),
    };
    let removed = old.clone();
    task.on_disk(move |task| task.settings.old_members.remove(&removed))
        .await
        .map_err(|why| why.to_string())?;
    let text = format!(
        "removes the old member {}; its last state is snapshot {}",
        old.dir.display(),
        manifest.key()
    );
    tracing::info!("{text}");
    let event = event(status, EventKind::Expiry, &task.executor.config.name, text, task.unix());
    task.executor.reports.lock().record(event);
    Ok(())
}
