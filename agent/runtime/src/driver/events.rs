//! Makes the events of the history from what this agent did, and from operators' commands.

use crate::report::history::{EventKind, HistoryEvent};
use protocol::{
    checks::{Check, CheckKind, CheckResult},
    coordinator::ClusterStatus,
    manifest::SnapshotTrigger,
    reason::{Reason, ReasonCode},
    registry::{Change, RecordChange},
    turn::{Command, DataEffect, DraftEffect, Effect, EtcdEffect, MachineEffect, TableEffect},
};

/// Writes of the lock table that say nothing to an operator.
const ROUTINE: [&str; 9] = [
    "origin",
    "diverged further",
    "pace",
    "renew",
    "release",
    "progress",
    "save turn",
    "claim",
    "first start",
];

/// An event at the present state of the cluster. `at`: seconds since 1970.
pub(super) fn event(
    status: &ClusterStatus,
    kind: EventKind,
    by: &str,
    text: String,
    at: u64,
) -> HistoryEvent {
    HistoryEvent {
        id: uuid::Uuid::new_v4().simple().to_string(),
        at,
        kind,
        by: by.into(),
        text,
        code: None,
        inc: status.inc,
        attempt: status.attempt,
        version: status.version,
        revision: None,
        revisions_lost: None,
        webhook: None,
    }
}

/// The text of the event that a check is; `None` for a look that passed.
pub(super) fn of_check(check: &Check, result: &CheckResult) -> Option<String> {
    let key = check.snapshots().next().unwrap_or_default();
    match result {
        // The error has figures, such as the free space, that would make each failure an event.
        CheckResult::Failed(..) if check.is_of_readiness() => {
            Some("a check of this node failed; `requorum doctor` shows why".into())
        }
        CheckResult::Failed(_, _, why) => Some(format!("a check of the snapshots failed: {why}")),
        CheckResult::Verified(why) => Some(format!("has only verified {key}: {why}")),
        CheckResult::Passed if check.kind() == CheckKind::Verify => {
            Some(format!("has verified {key}"))
        }
        CheckResult::Passed
        | CheckResult::Ready(..)
        | CheckResult::Listed(..)
        | CheckResult::Links(..) => {
            check.is_test().then(|| format!("has tested a restore of {key}"))
        }
    }
}

/// The kind and text of the event that an effect is if it succeeds; `None` for routine.
pub(super) fn of_effect(effect: &Effect, reason: &Reason) -> Option<(EventKind, String)> {
    if let Effect::Table(TableEffect::Write(change)) = effect {
        return of_write(change, reason);
    }
    if matches!(
        effect,
        Effect::Machine(MachineEffect::MoveAside { .. } | MachineEffect::Swap { .. })
    ) && reason.code == ReasonCode::Degraded
    {
        return Some((EventKind::Replacement, reason.text.to_string())); // it has writes that the cluster lacks
    }
    let is_routine_save = matches!(effect, Effect::Data(DataEffect::Save(save))
        if matches!(save.reason, SnapshotTrigger::Timer | SnapshotTrigger::Hand));
    let matters = matches!(
        effect,
        Effect::Data(
            DataEffect::Save(_)
                | DataEffect::SalvageCopy { .. }
                | DataEffect::SalvageRunning { .. }
                | DataEffect::SalvageDiverged { .. }
                | DataEffect::UploadLocal(_)
                | DataEffect::Verify(_)
        ) | Effect::Draft(DraftEffect::Prepare(_))
            | Effect::Machine(
                MachineEffect::Start(..)
                    | MachineEffect::Swap { .. }
                    | MachineEffect::MoveAside { .. }
            )
            | Effect::Etcd(EtcdEffect::Disarm { .. })
    );
    (matters && !is_routine_save).then(|| (EventKind::Step, reason.text.to_string()))
}

fn of_write(change: &Change, reason: &Reason) -> Option<(EventKind, String)> {
    // an operator's command is recorded with the operator's name
    let is_command = matches!(change.name, "operator" | "attest")
        && matches!(reason.code, ReasonCode::Requested | ReasonCode::Replacing);
    if is_command || ROUTINE.contains(&change.name) {
        return None;
    }
    let text = reason.text.to_string();
    Some(match (&*change.record, change.name) {
        (_, "start fencing" | "commit" | "abort" | "replan") => (EventKind::Attempt, text),
        // These name the snapshot of diverged data.
        (_, "diverged") if reason.code == ReasonCode::Salvaging => (EventKind::Attempt, text),
        (_, "diverged") if reason.code == ReasonCode::Replacing => (EventKind::Replacement, text),
        (RecordChange::Ctrl { before: Some(before), after }, _)
            if before.op.is_none() && after.op.is_some() =>
        {
            (EventKind::Replacement, text)
        }
        (RecordChange::Ctrl { before: Some(before), after }, _)
            if reason.code == ReasonCode::MembershipDrift && before.members != after.members =>
        {
            (EventKind::Replacement, text)
        }
        (RecordChange::Seat { after, .. }, "report") => {
            let text = match &after.restore {
                Some(report) if report.failed => "can't restore the snapshot",
                Some(report) if report.started.is_some() => {
                    "runs the restored member, without clients"
                }
                Some(_) | None => "has restored the snapshot beside its old data",
            };
            (EventKind::Step, text.into())
        }
        (_, _) => (EventKind::Step, text),
    })
}

/// What an operator asked for on `node`, with the reason; `None` if it is not worth an event.
pub(super) fn of_command(
    command: &Command,
    node: &str,
    status: &ClusterStatus,
) -> Option<(EventKind, String)> {
    let name = |seat_id| {
        let mut members = status.members.iter();
        members.find(|member| member.seat_id == seat_id).map_or("a member", |member| &member.name)
    };
    let text = match command {
        Command::Save | Command::DryRun(_) => return None,
        Command::EndPause { .. } => {
            return Some((EventKind::Expiry, "ends the pause because it has expired".into()));
        }
        Command::Restore(request) => {
            let what = if request.rollback { "a rollback" } else { "a restore" };
            let source =
                request.source.as_ref().map(|key| format!(" to {key}")).unwrap_or_default();
            format!("requests {what}{source}: {}", request.because)
        }
        Command::Attest { seat_id, because, .. } => {
            format!("attests that the machine of {} is gone: {because}", name(*seat_id))
        }
        Command::AttestNamed { name, because, .. } => {
            format!("attests that the machine of {name} is gone: {because}")
        }
        Command::RestoreWithout { names, request } => {
            format!("requests a restore without {}: {}", names.join(", "), request.because)
        }
        Command::Join { replaces, because } => {
            let old =
                replaces.as_ref().map(|old| format!(" in place of {old}")).unwrap_or_default();
            format!("requests that {node} joins{old}: {because}")
        }
        Command::Remove { name, because } => format!("removes {name}: {because}"),
        Command::Approve { attempt } => format!("approves attempt {attempt}"),
        Command::ApproveQuestion { attempt, question } => {
            format!("approves question {question} of attempt {attempt}")
        }
        Command::Abort => "aborts the attempt, request or replacement".into(),
        Command::Replace { seat_id, because } => format!("replaces {}: {because}", name(*seat_id)),
        Command::Rename { old, new } => format!("renames {old} to {new}"),
        Command::Adopt { sha256, because, .. } => {
            format!("adopts snapshot {}: {because}", sha256.short())
        }
        Command::Pause { because, .. } => format!("pauses automation: {because}"),
        Command::Resume => "resumes automation".into(),
    };
    Some((EventKind::Command, text))
}
