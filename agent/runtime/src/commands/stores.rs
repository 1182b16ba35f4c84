//! Finds a cluster, and reads its records, votes and plans for a command.

use crate::{
    driver::{Executor, perform, store_failed},
    exit::{Code, Problem},
};
use agent_ports::object_store::StoreError;
use protocol::{
    cluster::Digest,
    limits::PLAN_BYTES,
    plan::Plan,
    registry::{Change, ClusterRecord, ObjectRef, Records, WriteOutcome},
    turn::{DataEffect, Effect, Failure, FailureKind, Outcome, TableEffect},
    vote::Vote,
    wire::{Keys, parse_plan},
};
use std::sync::Arc;

/// The cluster record of `uid`, if the lock table has one.
pub async fn read_cluster_record(
    executor: &Executor,
    uid: String,
) -> Result<Option<ClusterRecord>, Problem> {
    Ok(read_records(executor, &uid).await?.ctrl.clone())
}

/// All records of `uid`.
pub async fn read_records(executor: &Executor, uid: &str) -> Result<Arc<Records>, Problem> {
    let cluster = perform::EffectContext { uid: Some(uid.into()), seat_id: None };
    let read = executor.perform(&cluster, &TableEffect::ReadRecords.into()).await;
    let read = succeeded(unless_unreadable(read)?, "reading the table")?;
    let Outcome::Records(records) = read else { return Err(wrong_outcome(&read)) };
    Ok(records)
}

/// Makes a conditional write. Returns whether it is known to be applied.
pub async fn write_record(executor: &Executor, uid: &str, change: Change) -> Result<bool, Problem> {
    let cluster = perform::EffectContext { uid: Some(uid.into()), seat_id: None };
    let write = TableEffect::Write(change).into();
    let written = executor.perform(&cluster, &write).await;
    Ok(succeeded(written, "writing the table")? == Outcome::Written(WriteOutcome::Applied))
}

/// The valid votes of `uid`. Fails unless the store delivers all of them, because callers rely on what is absent.
pub(crate) async fn read_votes(executor: &Executor, uid: &str) -> Result<Vec<Arc<Vote>>, Problem> {
    let effect_context = perform::EffectContext { uid: Some(uid.to_owned()), seat_id: None };
    let read = executor.perform(&effect_context, &Effect::ReadVotes).await;
    let read = succeeded(read, "reading the votes")?;
    let Outcome::Votes { read: votes, failed: errors, .. } = read else {
        return Err(wrong_outcome(&read));
    };
    if let Some((_, text)) = errors.into_iter().next() {
        return Err(failed(Failure { kind: FailureKind::Unavailable, text }, "reading the votes"));
    }
    Ok(votes)
}

/// The uid of the cluster under the prefix, if there is one.
pub async fn discover(executor: &Executor) -> Result<Option<String>, Problem> {
    let found = executor
        .perform(&perform::EffectContext::default(), &Effect::Table(TableEffect::Discover))
        .await;
    let found = succeeded(unless_unreadable(found)?, "looking for the cluster")?;
    let Outcome::Discovered(uid) = found else { return Err(wrong_outcome(&found)) };
    Ok(uid)
}

/// The outcome of an effect, unless it failed. `what` names the effect in the message.
pub fn succeeded(outcome: Outcome, what: &str) -> Result<Outcome, Problem> {
    if let Some(failure) = outcome.failure() {
        return Err(failed(failure.clone(), what));
    }
    Ok(outcome)
}

/// The failure of an effect as the verb's failure.
pub fn failed(failure: Failure, what: &str) -> Problem {
    let (code, next) = match failure.kind {
        FailureKind::Unavailable => (Code::StoreUnreachable, "requorum doctor"),
        FailureKind::NoSpace => (Code::Failed, "requorum doctor"),
        FailureKind::Bad => (Code::Failed, "requorum check"),
    };
    Problem::new(code, format!("{what} failed")).because(failure.text).next(next)
}

/// Gives a record that can't be read the exit code of an unreachable store: both times the records are
/// unknown.
fn unless_unreadable(outcome: Outcome) -> Result<Outcome, Problem> {
    if let Outcome::Failed(Failure { kind: FailureKind::Bad, text }) = outcome {
        return Err(Problem::new(Code::StoreUnreachable, "a record can't be read")
            .because(text)
            .next("requorum explain"));
    }
    Ok(outcome)
}

/// An outcome that does not belong to its effect.
pub fn wrong_outcome(outcome: &Outcome) -> Problem {
    Problem::new(Code::Failed, "internal error: an effect returned an unexpected outcome")
        .because(format!("{outcome:?}"))
}

/// The bucket or the lock table can't be used.
pub fn store_problem(what: &str, error: &StoreError) -> Problem {
    let next = match error {
        StoreError::Missing(_) => {
            "check its name, and the region or account in the settings, or create it"
        }
        StoreError::Forbidden(_) => {
            "check the credentials and their permissions; after a change of variables, restart the agent or its pod"
        }
        StoreError::Unsupported(_) => "use another store: docs/reference/stores.md#tested-stores",
        StoreError::Unavailable(_)
        | StoreError::Source(_)
        | StoreError::Local(_)
        | StoreError::NoSpace(_)
        | StoreError::Bad(_) => {
            "check the network, and the region and endpoints in the settings: docs/reference/configuration.md#bucket-and-lock-table"
        }
    };
    Problem::new(Code::StoreUnreachable, format!("{what} can't be used")).because(error).next(next)
}

/// An error of a store as the failure of `what`.
pub fn unread(error: StoreError, what: &str) -> Problem {
    failed(store_failed(error), what)
}

/// The plans in the bucket that create incarnation `inc`.
pub async fn plans(
    executor: &Executor,
    uid: &str,
    inc: u64,
) -> Result<Vec<(ObjectRef, Plan)>, Problem> {
    each_plan(executor, uid, inc).await?.into_iter().collect()
}

/// The same, with a problem in the place of each damaged one.
pub(super) async fn each_plan(
    executor: &Executor,
    uid: &str,
    inc: u64,
) -> Result<Vec<Result<(ObjectRef, Plan), Problem>>, Problem> {
    let keys = executor.keys(uid);
    let unread = |error| unread(error, "reading the plans");
    let mut plans = Vec::new();
    let listed = executor.ports.store.list(&keys.under(&Keys::plan_folder(inc))).await;
    let is_named =
        |full: &String| keys.strip(full).is_some_and(|key| Keys::attempt_of(key, inc).is_some());
    for full in listed.map_err(unread)?.into_iter().filter(is_named) {
        let key = keys.strip(&full).unwrap_or(&full);
        let plan = match executor.ports.store.get(&full, PLAN_BYTES).await {
            Ok(None) => continue,
            Ok(Some(object)) => {
                let pin = ObjectRef { key: key.into(), sha256: Digest::of(&object.bytes) };
                parse_plan(&object.bytes).map(|it| (pin, it)).map_err(|it| it.to_string())
            }
            Err(StoreError::Bad(why)) => Err(why),
            Err(error) => return Err(unread(error)),
        };
        plans.push(plan.map_err(|why| {
            let text = format!("the plan {key}: {why}; if this object is not a plan, delete it");
            failed(Failure { kind: FailureKind::Bad, text }, "reading the plans")
        }));
    }
    Ok(plans)
}

/// The plan that a cluster record refers to.
pub(super) async fn read_plan(
    executor: &Executor,
    uid: &str,
    pin: ObjectRef,
) -> Result<Arc<Plan>, Problem> {
    let cluster = perform::EffectContext { uid: Some(uid.into()), seat_id: None };
    let read = executor.perform(&cluster, &DataEffect::FetchPlan(pin).into()).await;
    let read = succeeded(read, "reading the plan")?;
    let Outcome::Plan(plan) = read else { return Err(wrong_outcome(&read)) };
    Ok(plan.into())
}
