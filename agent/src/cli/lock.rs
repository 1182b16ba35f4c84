//! `create-table` and `move-lock` (docs/reference/lock-table.md).

use super::Context;
use crate::{
    cli::{
        agent::{store_problem, unproven},
        waking::wake_agents,
        without_agent::{open_founded_cluster, registry_lost},
    },
    config::Settings,
    driver::{
        Executor,
        lock::Locks,
        store_probe::{last_sign, probe_lock, refuse_global},
    },
    exit::{Code, Problem},
    ports::object_store::StoreError,
    render,
};
use agent_runtime::commands::stores::{discover, read_records, read_votes};
use protocol::{
    limits::Timers,
    lock::{LockKind, MoveFacts, MoveRefusal},
    observation::TableState,
    registry::{ClusterRecord, Records},
};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How many voting periods to wait for an agent. A running agent votes within two.
const PERIODS: u64 = 5;

pub(super) async fn create_table(context: &Context<'_>) -> Result<(), Problem> {
    let settings = context.settings()?;
    let locks = context.factory.ports(settings).await?.registry;
    let text = if create_table_if_needed(&locks).await? {
        refuse_global(locks.table(LockKind::DynamoDb)).await.map_err(|error| unproven(&error))?;
        format!("the lock table {} exists", settings.table)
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
pub async fn create_table_if_needed(locks: &Locks) -> Result<bool, Problem> {
    // an agent must be able to start while the bucket is unavailable
    let in_use = async || locks.in_use().await.unwrap_or_else(|_| locks.last_in_use());
    if locks.configured() == LockKind::S3 && in_use().await == LockKind::S3 {
        return Ok(false);
    }
    locks.table(LockKind::DynamoDb).create_table().await.map_err(unusable)?;
    Ok(true)
}

pub(super) async fn move_lock(context: &Context<'_>, to: LockKind) -> Result<(), Problem> {
    let settings = context.settings()?;
    let (executor, uid, memory) = open_founded_cluster(context, settings).await?;
    let (locks, place) = (&executor.ports.registry, place(to, settings));
    discover(&executor).await?; // it may name a later address than this machine knows
    let records = read_records(&executor, uid.clone()).await?;
    let ctrl = records.ctrl.as_ref().ok_or_else(|| registry_lost(&executor, settings, &uid))?;
    let text = if locks.address(&uid).kind == to {
        format!("the lock table is already in {place}")
    } else if to == LockKind::S3 && settings.allows_not_atomic {
        let text =
            "with REQUORUM_LOCK_NOT_ATOMIC=allow the bucket is not tested, so nothing was moved";
        return Err(Problem::new(Code::Refused, text).next("remove that setting on each node"));
    } else {
        render::notice(
            &format!("testing {place}, and waiting until each agent has written there"),
            context.output,
        );
        let tested =
            probe_lock(&*executor.ports.store, &settings.prefix, locks, to, &settings.instance);
        tested.await.map_err(|error| unproven(&error))?;
        wake_agents(context, &executor).await?;
        if to == LockKind::DynamoDb {
            all_reach_dynamodb(locks, ctrl, &records, &settings.timers).await?;
        }
        let ctrl = when_movable(&executor, settings, &uid, memory.reached()).await?;
        move_now(locks, &ctrl, to).await?;
        format!(
            "the lock table is now in {place}; the old one is closed, and the agents switch automatically"
        )
    };
    _ = discover(&executor).await; // it writes the new address to cluster.json
    let file = locks.read_cluster_json().await.ok().flatten();
    if file.is_none_or(|file| file.lock != locks.address(&uid)) {
        let text = format!(
            "the lock table is in {place}, but cluster.json has not been updated yet: keep the old table"
        );
        return Err(Problem::new(Code::StoreUnreachable, text).next(again(to)));
    }
    render::message(&text, context.output);
    Ok(())
}

async fn move_now(locks: &Locks, ctrl: &ClusterRecord, to: LockKind) -> Result<(), Problem> {
    let failed = |error| {
        let text = "the move failed: either nothing has changed, or the agents will complete it";
        Problem::new(Code::StoreUnreachable, text).because(error).next(again(to))
    };
    // another operator may have moved it meanwhile
    if locks.address(&ctrl.uid).kind != to {
        locks.begin_move(ctrl, to).await.map_err(failed)?;
    }
    locks.read(&ctrl.uid).await.map_err(failed)?;
    if locks.address(&ctrl.uid).kind == to {
        return Ok(());
    }
    let text = "the cluster record changed during the move, so nothing was moved";
    Err(Problem::new(Code::Refused, text).next(again(to)))
}

fn again(to: LockKind) -> String {
    format!("requorum move-lock {}", to.name())
}

/// The cluster record, as soon as all agents were seen to vote.
async fn when_movable(
    executor: &Executor,
    settings: &Settings,
    uid: &str,
    reached: TableState,
) -> Result<ClusterRecord, Problem> {
    let mut first_votes = read_votes(executor, uid).await?;
    let mut periods = 0;
    loop {
        sleep(Duration::from_millis(settings.timers.vote.0)).await;
        periods += 1;
        let votes = &read_votes(executor, uid).await?;
        // a vote that an earlier read has missed may be that of an agent that ended long ago
        for vote in votes {
            if first_votes.iter().all(|first| first.nonce != vote.nonce) {
                first_votes.push(vote.clone());
            }
        }
        let records = &read_records(executor, uid.to_owned()).await?;
        let ctrl = records.ctrl.as_ref().ok_or_else(|| registry_lost(executor, settings, uid))?;
        match (MoveFacts { ctrl, records, reached, earlier_votes: &first_votes, votes }).refusal() {
            Some(MoveRefusal::Silent(_)) if periods < PERIODS => {}
            Some(refusal) => return Err(refused(&refusal)),
            None => return Ok(ctrl.clone()),
        }
    }
}

/// Votes prove that each agent reaches the bucket. This waits until each has also written to the table in
/// DynamoDB, with its own settings and rights.
async fn all_reach_dynamodb(
    locks: &Locks,
    ctrl: &ClusterRecord,
    records: &Records,
    timers: &Timers,
) -> Result<(), Problem> {
    let sign = async |instance| {
        last_sign(locks.table(LockKind::DynamoDb), instance).await.map_err(unusable)
    };
    let mut awaited = Vec::new();
    for seat in ctrl.seats.iter().filter(|seat| ctrl.is_member(seat.id)) {
        if let Some(owner) = &records.seat(seat.id).owner {
            awaited.push((&seat.name, &owner.instance, sign(&owner.instance).await?));
        }
    }
    let end = Instant::now() + Duration::from_millis(timers.reconcile.times(2).0);
    for (name, instance, before) in awaited {
        while sign(instance).await? == before {
            if Instant::now() > end {
                let text = format!(
                    "the agent of {name} cannot reach the table in DynamoDB, so nothing was moved"
                );
                return Err(Problem::new(Code::Refused, text)
                    .next("set REQUORUM_LOCK=dynamodb there, run `requorum doctor`, and restart its agent"));
            }
            sleep(Duration::from_millis(timers.vote.0)).await;
        }
    }
    Ok(())
}

fn refused(refusal: &MoveRefusal) -> Problem {
    let (why, next) = match refusal {
        MoveRefusal::Outdated => {
            ("the lock table is an older copy".to_owned(), "requorum repair-table")
        }
        MoveRefusal::Busy => ("the cluster is not idle".to_owned(), "requorum explain"),
        MoveRefusal::Silent(name) => {
            (format!("the agent of {name} does not answer"), "requorum status")
        }
        MoveRefusal::AgentTooOld(name) => (
            format!("the agent of {name} is too old to switch to a moved lock table"),
            "upgrade requorum there, and restart its agent",
        ),
    };
    Problem::new(Code::Refused, format!("{why}, so nothing was moved")).next(next)
}

/// Names a store of lock tables in a sentence.
pub(super) fn place(kind: LockKind, settings: &Settings) -> String {
    match kind {
        LockKind::DynamoDb => format!("DynamoDB table {}", settings.table),
        LockKind::S3 => format!("s3://{}/{}", settings.bucket, settings.prefix),
    }
}

fn unusable(error: StoreError) -> Problem {
    store_problem("the lock table", &error)
}
