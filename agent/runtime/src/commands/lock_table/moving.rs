//! `move-lock`: moves the lock table to another store while the agents run (docs/reference/lock-table.md).

use crate::{
    commands::stores::{discover, read_records, read_votes, store_problem},
    driver::{Executor, lock::Locks, store_probe::last_sign},
    exit::{Code, Problem},
};
use protocol::{
    limits::Timers,
    lock::{LockKind, MoveFacts, MoveRefusal},
    observation::TableState,
    registry::{ClusterRecord, Records},
};
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};

/// How many voting periods to wait for an agent. A running agent votes within two.
const PERIODS: u64 = 5;

/// A move that an operator has asked for.
pub struct LockMove<'a> {
    executor: &'a Executor,
    uid: &'a str,
    to: LockKind,
    timers: &'a Timers,
    /// The latest state of the table that this machine has seen.
    reached: TableState,
    /// The failure for a table without the cluster record.
    lost: Problem,
}

/// A move that nothing prevents at present. Making a plan writes nothing.
pub struct MovePlan<'a> {
    of: &'a LockMove<'a>,
    ctrl: ClusterRecord,
    records: Arc<Records>,
}

impl<'a> LockMove<'a> {
    /// `reached`: the latest state of the table that this machine has seen. `lost`: the failure for a table without the
    /// cluster record.
    pub const fn new(
        executor: &'a Executor,
        uid: &'a str,
        to: LockKind,
        timers: &'a Timers,
        reached: TableState,
        lost: Problem,
    ) -> Self {
        Self { executor, uid, to, timers, reached, lost }
    }

    /// Whether the table is in the destination store.
    pub async fn is_moved(&self) -> Result<bool, Problem> {
        discover(self.executor).await?; // it may name a later address than this machine knows
        let records = read_records(self.executor, self.uid).await?;
        records.ctrl.as_ref().ok_or_else(|| self.lost.clone())?;
        Ok(self.executor.ports.registry.address(self.uid).kind == self.to)
    }

    /// The plan, as soon as all agents were seen to vote. They must be at the fast pace.
    pub async fn plan(&self) -> Result<MovePlan<'_>, Problem> {
        let Self { executor, uid, reached, .. } = *self;
        let mut first_votes = read_votes(executor, uid).await?;
        let mut periods = 0;
        loop {
            sleep(Duration::from_millis(self.timers.vote.0)).await;
            periods += 1;
            let votes = &read_votes(executor, uid).await?;
            // a vote that an earlier read has missed may be that of an agent that ended long ago
            for vote in votes {
                if first_votes.iter().all(|first| first.nonce != vote.nonce) {
                    first_votes.push(vote.clone());
                }
            }
            let records = read_records(executor, uid).await?;
            let ctrl = records.ctrl.clone().ok_or_else(|| self.lost.clone())?;
            let facts = MoveFacts {
                ctrl: &ctrl,
                records: &records,
                reached,
                earlier_votes: &first_votes,
                votes,
            };
            match facts.refusal() {
                Some(MoveRefusal::Silent(_)) if periods < PERIODS => {}
                Some(refusal) => return Err(refused(&refusal)),
                None => return Ok(MovePlan { of: self, ctrl, records }),
            }
        }
    }

    /// Writes the table's address to `cluster.json`. `place` names the destination store.
    pub async fn publish(&self, place: &str) -> Result<(), Problem> {
        let locks = &self.executor.ports.registry;
        _ = discover(self.executor).await; // the next read shows whether it has written
        let file = locks.read_cluster_json().await.ok().flatten();
        if file.is_some_and(|file| file.lock == locks.address(self.uid)) {
            return Ok(());
        }
        let text = format!(
            "the lock table is in {place}, but cluster.json has not been updated yet: keep the old table"
        );
        Err(Problem::new(Code::StoreUnreachable, text).next(again(self.to)))
    }
}

impl MovePlan<'_> {
    /// Moves the table. The caller has tested the destination store.
    pub async fn execute(self) -> Result<(), Problem> {
        let LockMove { executor, to, timers, .. } = *self.of;
        let locks = &executor.ports.registry;
        if to == LockKind::DynamoDb {
            all_reach_dynamodb(locks, &self.ctrl, &self.records, timers).await?;
        }
        // The tests take time, in which an agent may have failed.
        move_now(locks, &self.of.plan().await?.ctrl, to).await
    }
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

/// Votes prove that each agent reaches the bucket. This waits until each has also written to the table in
/// DynamoDB, with its own settings and rights.
async fn all_reach_dynamodb(
    locks: &Locks,
    ctrl: &ClusterRecord,
    records: &Records,
    timers: &Timers,
) -> Result<(), Problem> {
    let sign = async |instance| {
        last_sign(locks.table(LockKind::DynamoDb), instance)
            .await
            .map_err(|error| store_problem("the lock table", &error))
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
            format!("the agent of {name} is older than 0.5.0"),
            "stop the agents on all nodes, upgrade them, and start them again",
        ),
    };
    Problem::new(Code::Refused, format!("{why}, so nothing was moved")).next(next)
}
