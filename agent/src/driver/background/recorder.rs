//! Writes this agent's events to the history, and reads it from time to time for what others wrote.

use super::{task::BackgroundTask, webhook::next_call};
use crate::driver::executor::Executor;
use crate::{ports::object_store::StoreError, report::history::HistoryDocument};

/// After so many times `timers.lin` the history is read although nothing happens: five minutes.
const READ_AFTER: u64 = 20;

pub(super) async fn run(task: BackgroundTask) {
    let (timers, executor) = (task.settings.timers, &task.executor);
    let (mut pause, mut read_at, mut has_warned) = (timers.poll.half(), None, false);
    while let Some(view) = task.view_after(pause).await {
        let Ok(status) = view.status else { continue };
        let now = executor.ports.clock.now();
        let period =
            if status.pace.is_slow() { timers.slow_reread() } else { timers.lin.times(READ_AFTER) };
        let is_due = read_at.is_none_or(|at| now.since(at) >= period);
        if !is_due && executor.reports.lock().events.is_empty() {
            continue;
        }
        match executor.write_events(&status.uid).await {
            Ok(history) => {
                (pause, read_at, has_warned) = (timers.poll.half(), Some(now), false);
                if next_call(&history, task.unix()).is_some() {
                    task.call_due.notify_one();
                }
            }
            Err(error) => {
                if !std::mem::replace(&mut has_warned, true) {
                    tracing::warn!(%error, "the history can't be written; the agent tries again");
                }
                pause = timers.lin;
            }
        }
    }
}

impl Executor {
    /// Adds the events that wait to the history, and takes from it what `status` shows.
    pub(crate) async fn write_events(&self, uid: &str) -> Result<HistoryDocument, StoreError> {
        let events = self.reports.lock().events.clone();
        let add = |history: &mut HistoryDocument| {
            events.iter().for_each(|event| history.add(event.clone()))
        };
        let history = self.change_history(uid, add).await?;
        let mut shared = self.reports.lock();
        shared.events.retain(|event| !events.contains(event));
        shared.unpruned_since = history.pruned.or(Some(history.began));
        if shared.events.is_empty() {
            shared.decided = history.events.iter().rev().find_map(|event| event.decision());
        }
        Ok(history)
    }
}
