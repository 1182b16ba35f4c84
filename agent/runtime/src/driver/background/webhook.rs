//! Calls the webhook for the events of the history, in their order, once for the whole cluster.
//!
//! An agent claims a call in the history before it makes it, and records the answer afterwards. If it gets none, or
//! ends in between, any agent tries again after a while. So a receiver may get a call twice, with the same id.

use super::task::{BackgroundTask, WebhookTarget, lasting};
use crate::report::history::{HistoryDocument, HistoryEvent, WebhookCall};
use agent_ports::object_store::StoreError;
use protocol::time::Span;

/// For how many seconds a call is tried. After that it would only confuse.
const RETRY_WINDOW_SECS: u64 = 3600;

/// The oldest event whose call was not answered yet.
pub(super) fn next_call(history: &HistoryDocument, now: u64) -> Option<&HistoryEvent> {
    history.events.iter().find(|event| {
        let is_open = event.webhook.as_ref().is_some_and(|call| call.answer.is_none());
        is_open && now.saturating_sub(event.at) < RETRY_WINDOW_SECS
    })
}

pub(super) async fn run(task: BackgroundTask) {
    let Some(target) = task.settings.webhook.clone() else { return };
    loop {
        task.call_due.notified().await;
        let mut pause = Span(0);
        while let Some(view) = task.view_after(pause).await {
            let Ok(status) = view.status else { break };
            pause = match call_next(&task, &target, &status.uid).await {
                Ok(CallOutcome::NoneIsOpen) => break,
                Ok(CallOutcome::Answered) => Span(0),
                Ok(CallOutcome::Open) | Err(_) => task.settings.timers.vote,
            };
        }
    }
}

enum CallOutcome {
    NoneIsOpen,
    Answered,
    /// Another agent has claimed the call, or the receiver did not take it.
    Open,
}

async fn call_next(
    task: &BackgroundTask,
    target: &WebhookTarget,
    uid: &str,
) -> Result<CallOutcome, StoreError> {
    // a claim outlasts the call and the write of its answer, also if clocks differ by the 30 s that are not corrected
    let (patience, lasts) = (task.settings.timers.lin, task.settings.timers.lin.times(6).0 / 1000);
    let claim = (uuid::Uuid::new_v4().simple().to_string(), task.unix());
    let take = |history: &mut HistoryDocument| {
        let Some(id) = next_call(history, claim.1).map(|event| event.id.clone()) else { return };
        let is_free = |call: &&mut WebhookCall| {
            call.claim.as_ref().is_none_or(|(_, at)| at.abs_diff(claim.1) >= lasts)
        };
        if let Some(call) = call_of(history, &id).filter(is_free) {
            call.claim = Some(claim.clone());
        }
    };
    let history = task.executor.change_history(uid, take).await?;
    let Some(event) = next_call(&history, claim.1) else { return Ok(CallOutcome::NoneIsOpen) };
    if event.webhook.as_ref().is_none_or(|call| call.claim.as_ref() != Some(&claim)) {
        return Ok(CallOutcome::Open);
    }
    if !target.template.accepts(event) {
        return record_answer(task, uid, event, "not sent: the template has no topic").await;
    }
    let post = target.receiver.post(target.template.body(event, &target.cluster, uid));
    let late = |_| format!("no answer within {} s", patience.0 / 1000);
    let status = match tokio::time::timeout(lasting(patience), post).await.map_err(late).flatten() {
        Ok(status @ (408 | 429 | 500..)) => Err(format!("HTTP {status}")),
        answer => answer,
    };
    let status = match status {
        Ok(status) => status,
        Err(why) => {
            tracing::warn!(why, "the webhook failed; retrying in {lasts} s");
            return Ok(CallOutcome::Open);
        }
    };
    if status >= 300 {
        tracing::warn!(
            status,
            "the webhook receiver rejected the request: check REQUORUM_WEBHOOK_URL and its template"
        );
    }
    record_answer(task, uid, event, &format!("HTTP {status}")).await
}

async fn record_answer(
    task: &BackgroundTask,
    uid: &str,
    event: &HistoryEvent,
    answer: &str,
) -> Result<CallOutcome, StoreError> {
    let answered = |history: &mut HistoryDocument| {
        if let Some(call) = call_of(history, &event.id) {
            call.answer = Some(answer.into());
        }
    };
    task.executor.change_history(uid, answered).await.map(|_| CallOutcome::Answered)
}

fn call_of<'a>(history: &'a mut HistoryDocument, id: &str) -> Option<&'a mut WebhookCall> {
    history.events.iter_mut().find(|event| event.id == id)?.webhook.as_mut()
}
