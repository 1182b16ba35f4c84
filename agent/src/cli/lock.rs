//! `create-table` and `move-lock` (docs/reference/lock-table.md).

use super::Context;
use crate::{
    cli::{
        agent::unproven,
        waking::wake_agents,
        without_agent::{open_founded_cluster, registry_lost},
    },
    config::Settings,
    render,
};
use agent_ports::object_store::StoreError;
use agent_runtime::{
    commands::{lock_table::moving::LockMove, stores::store_problem},
    driver::{
        lock::Locks,
        store_probe::{probe_lock, refuse_global},
    },
    exit::{Code, Problem},
};
use protocol::lock::LockKind;

pub(super) async fn create_table(context: &Context<'_>) -> Result<(), Problem> {
    let settings = context.settings()?;
    let locks = context.factory.ports(settings).await?.registry;
    let was_missing = is_table_missing(&locks).await;
    let text = if create_table_if_needed(&locks).await? {
        refuse_global(locks.table(LockKind::DynamoDb)).await.map_err(|error| unproven(&error))?;
        let state = if was_missing { "was created" } else { "exists" };
        format!("the lock table {} {state}", settings.table)
    } else if super::azure::is_used(settings) {
        "no table is needed, because the container holds the lock table".to_owned()
    } else {
        "no table is needed, because the bucket holds the lock table; `--lock dynamodb` creates one anyway".to_owned()
    };
    render::message(&text, context.output);
    Ok(())
}

/// Creates the table in DynamoDB, if the settings or the cluster name that store. Returns whether they do.
///
/// # Errors
/// A store can't be used.
pub(crate) async fn create_table_if_needed(locks: &Locks) -> Result<bool, Problem> {
    if !needs_table(locks).await {
        return Ok(false);
    }
    locks.table(LockKind::DynamoDb).create_table().await.map_err(unusable)?;
    Ok(true)
}

async fn needs_table(locks: &Locks) -> bool {
    // an agent must be able to start while the bucket is unavailable
    let in_use = async || locks.in_use().await.unwrap_or_else(|_| locks.last_in_use());
    locks.configured() != LockKind::S3 || in_use().await != LockKind::S3
}

/// Whether the table in DynamoDB is needed, and known not to exist.
pub(super) async fn is_table_missing(locks: &Locks) -> bool {
    needs_table(locks).await
        && matches!(locks.table(LockKind::DynamoDb).read("none").await, Err(StoreError::Missing(_)))
}

pub(super) async fn move_lock(
    context: &Context<'_>,
    to: LockKind,
    dry_run: bool,
) -> Result<(), Problem> {
    let settings = context.settings()?;
    if to == LockKind::DynamoDb && super::azure::is_used(settings) {
        let problem =
            Problem::new(Code::Refused, "on Azure only the container can hold the lock table");
        return Err(problem.next("leave it there; nothing was moved"));
    }
    let (executor, uid, memory) = open_founded_cluster(context, settings).await?;
    let (place, lost) = (place(to, settings), registry_lost(&executor, settings, &uid));
    let asked = LockMove::new(&executor, &uid, to, &settings.timers, memory.reached(), lost);
    let text = if asked.is_moved().await? {
        format!("the lock table is already in {place}")
    } else if to == LockKind::S3 && settings.allows_not_atomic {
        let text =
            "with REQUORUM_LOCK_NOT_ATOMIC=allow the bucket is not tested, so nothing was moved";
        return Err(Problem::new(Code::Refused, text).next("remove that setting on each node"));
    } else {
        wake_agents(context, &executor).await?;
        let plan = asked.plan().await?;
        if dry_run {
            format!(
                "the lock table would be moved to {place}, if that passes its test; nothing was moved"
            )
        } else {
            render::notice(
                &format!("testing {place}, and waiting until each agent has written there"),
                context.output,
            );
            let (store, locks) = (&*executor.ports.store, &executor.ports.registry);
            let tested = probe_lock(store, &settings.prefix, locks, to, &settings.instance);
            tested.await.map_err(|error| unproven(&error))?;
            plan.execute().await?;
            format!(
                "the lock table is now in {place}; the old one is closed, and the agents switch automatically"
            )
        }
    };
    if !dry_run {
        asked.publish(&place).await?;
    }
    render::message(&text, context.output);
    Ok(())
}

/// Names a store of lock tables in a sentence.
pub(super) fn place(kind: LockKind, settings: &Settings) -> String {
    match kind {
        LockKind::DynamoDb => format!("DynamoDB table {}", settings.table),
        LockKind::S3 => settings.store_url().to_string(),
    }
}

fn unusable(error: StoreError) -> Problem {
    store_problem("the lock table", &error)
}
