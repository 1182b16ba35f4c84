//! The tasks that run beside the agent's loop: they keep the history, call the webhook, look at this node, end a
//! pause whose time is over, remove old members, prune snapshots, look for rebuilds, and probe the other members.
//!
//! They ask the loop as a command does, and the loop waits for none of them. So a slow receiver, bucket or disk can't
//! delay a recovery.

mod changes;
mod node_facts;
mod prober;
mod rebuilds;
mod recorder;
mod removal;
mod storage;
mod task;
mod webhook;

use crate::driver::{executor::Executor, messages::AgentMessage};
pub use prober::with_probes;
use task::BackgroundTask;
pub use task::{BackgroundSettings, WebhookTarget};
use tokio::{sync::mpsc, task::JoinSet};

/// Starts all tasks. They end when the result is dropped.
pub fn start(
    executor: Executor,
    messages: mpsc::Sender<AgentMessage>,
    settings: BackgroundSettings,
) -> JoinSet<()> {
    let task = BackgroundTask::new(executor, messages, settings);
    let mut tasks = JoinSet::new();
    tasks.spawn(changes::watch(task.clone()));
    tasks.spawn(recorder::run(task.clone()));
    tasks.spawn(webhook::run(task.clone()));
    tasks.spawn(node_facts::run(task.clone()));
    tasks.spawn(storage::watch_versions(task.clone()));
    tasks.spawn(storage::prune(task.clone()));
    tasks.spawn(rebuilds::watch(task.clone()));
    tasks.spawn(removal::run(task));
    tasks
}
