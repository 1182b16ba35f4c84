//! Writes this agent's events to the history, and reads it from time to time for what others wrote.

use super::{task::BackgroundTask, webhook::next_call};
use crate::{
    driver::{events::event, executor::Executor},
    report::history::{EventKind, HistoryDocument, incidents::ObservedCluster},
};
use agent_ports::object_store::StoreError;
use protocol::coordinator::ClusterState;

/// After so many times `timers.lin` the history is read although nothing happens: five minutes.
const READ_AFTER: u64 = 20;

pub(super) async fn run(task: BackgroundTask) {
    let (timers, executor) = (task.settings.timers, &task.executor);
    let (mut pause, mut read_at, mut has_warned) = (timers.poll.half(), None, false);
    // Only a template with a topic can tell which alarm an event resolves, so no other needs such events.
    let resolves = task.settings.webhook.as_ref().is_some_and(|it| it.template.uses_topic());
    let mut last_read = HistoryDocument::new(0);
    while let Some(view) = task.view_after(pause).await {
        let Ok(status) = view.status else { continue };
        let now = executor.ports.clock.now();
        let period =
            if status.pace.is_slow() { timers.slow_reread() } else { timers.lin.times(READ_AFTER) };
        let is_due = read_at.is_none_or(|at| now.since(at) >= period);
        let seen = resolves.then(|| ObservedCluster {
            event: event(
                &status,
                EventKind::Resolved,
                &executor.config.name,
                String::new(),
                task.unix(),
            ),
            is_parked: status.parked.is_some()
                || executor.reports.lock().divergence.open_choice.is_some(),
            is_healthy: view.outlook.is_some_and(|it| it.state == ClusterState::Healthy),
            snapshot: view.overview.snapshot,
        });
        let is_resolved =
            seen.as_ref().is_some_and(|seen| !seen.resolutions(&last_read).is_empty());
        if !is_due && !is_resolved && executor.reports.lock().events.is_empty() {
            continue;
        }
        match executor.write_and_resolve(&status.uid, seen.as_ref()).await {
            Ok(history) => {
                (pause, read_at, has_warned) = (timers.poll.half(), Some(now), false);
                if next_call(&history, task.unix()).is_some() {
                    task.call_due.notify_one();
                }
                last_read = history;
            }
            Err(error) => {
                if !std::mem::replace(&mut has_warned, true) {
                    tracing::warn!(%error, "can't write the history; retrying");
                }
                pause = timers.lin;
            }
        }
    }
}

impl Executor {
    /// Adds the events that wait to the history, and takes from it what `status` shows.
    pub async fn write_events(&self, uid: &str) -> Result<HistoryDocument, StoreError> {
        self.write_and_resolve(uid, None).await
    }

    /// Also resolves the incidents that are over. That is decided on the stored history, where a new one may have begun.
    async fn write_and_resolve(
        &self,
        uid: &str,
        seen: Option<&ObservedCluster>,
    ) -> Result<HistoryDocument, StoreError> {
        let events = self.reports.lock().events.clone();
        let add = |history: &mut HistoryDocument| {
            events.iter().for_each(|event| history.add(event.clone()));
            if let Some(seen) = seen {
                history.events.extend(seen.resolutions(history));
            }
        };
        let history = self.change_history(uid, add).await?;
        let mut shared = self.reports.lock();
        shared.events.retain(|event| !events.contains(event));
        shared.pruned = history.pruned;
        shared.unpruned_since = history.pruned.or(Some(history.began));
        if shared.events.is_empty() {
            shared.decided = history.events.iter().rev().find_map(|event| event.decision());
        }
        Ok(history)
    }
}
