//! Looks for the marks of rebuilds, so that `status` on an old machine names the rebuild instead of advising a restore.

use super::task::BackgroundTask;
use crate::driver::messages::AgentView;
use protocol::coordinator::ClusterState;
use std::time::Duration;
use tokio::time::Instant;

const AT_REST: Duration = Duration::from_hours(1);
/// While `status` may advise a restore, or an operator may be deleting a mark.
const IN_TROUBLE: Duration = Duration::from_secs(30);

pub(super) async fn watch(task: BackgroundTask) {
    let (executor, mut looked) = (&task.executor, None::<Instant>);
    while executor.bundle().is_some()
        && let Some(view) = task.view_after(task.settings.timers.poll).await
    {
        let every = if is_at_rest(&task, &view) { AT_REST } else { IN_TROUBLE };
        if looked.is_none_or(|at| at.elapsed() >= every)
            && let Some(uid) = executor.known_cluster().await
        {
            looked = Some(Instant::now());
            if let Err(why) = executor.look_for_rebuilds(&uid).await {
                tracing::warn!(%why, "cannot tell whether this cluster was rebuilt elsewhere");
            }
        }
    }
}

fn is_at_rest(task: &BackgroundTask, view: &AgentView) -> bool {
    let shared = task.executor.reports.lock();
    view.outlook.as_ref().is_some_and(|it| it.state == ClusterState::Healthy)
        && shared.divergence.open_choice.is_none()
        && shared.rebuilt_in.is_empty()
}
