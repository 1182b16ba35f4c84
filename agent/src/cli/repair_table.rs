//! `repair-table`: brings the lock table up to date after it was restored from an older copy
//! (`docs/protocol/lock-table.md#lost-lock-table`), and rewrites an undecodable row `save`.
//!
//! It collects the table's records, this machine's stored state, the votes, the plans in the bucket, and
//! etcd's answer. [`protocol::repair`] decides from them what to write, or refuses. Agents may run meanwhile:
//! they decide nothing until the table is up to date.

use super::{
    Context,
    direct::connection::{self, not_allowed},
};
use crate::{
    cli::without_agent::open_founded_cluster,
    driver::{Executor, perform},
    exit::{Code, Problem},
    render,
};
use agent_runtime::commands::stores::{failed, plans, read_records, read_votes, unread};
use protocol::{
    cluster::ClusterId,
    effect::{Effect, ListedMember, TableEffect},
    event::{Failure, FailureKind, Outcome},
    observation::{ProbeResult, TableState},
    reason,
    registry::{ClusterRecord, Row, WriteOutcome},
    repair::{RepairFacts, repair_change},
    wire::{WireError, parse_records, repair_save, row_name},
};
use std::time::Duration;
use tokio::time::sleep;

/// How often the repair is tried if somebody else writes to the table or an answer is lost.
const TRIES: usize = 5;
/// The most incarnations whose plans are searched for. A limit is needed because a vote may name any
/// incarnation.
const INCARNATIONS: u64 = 1000;
/// Pause between two tries.
const PAUSE: Duration = Duration::from_millis(500);

pub(super) async fn repair_table(context: &Context<'_>) -> Result<(), Problem> {
    let settings = context.settings()?;
    let (executor, uid, memory) = open_founded_cluster(context, settings).await?;
    // so that no backup from before a move is repaired
    executor
        .ports
        .registry
        .read_cluster_json()
        .await
        .map_err(|error| unread(error, "reading cluster.json"))?;
    let is_rewritten = rewrite_save_row(&executor, &uid).await?;
    for _ in 0..TRIES {
        let records = read_records(&executor, uid.clone()).await?;
        let serving = serving(context).await?;
        let shown = shown_by_bucket(&executor, &uid, records.ctrl.as_ref()).await?;
        let mut facts = RepairFacts {
            records: &records,
            persistent_state: &memory,
            shown,
            serving: None,
            plans: Vec::new(),
        };
        let table = records.ctrl.as_ref().map_or(0, |ctrl| ctrl.inc);
        // one more, because a plan for the next incarnation may have been committed
        for inc in table..=(facts.reached().inc + 1).min(table + INCARNATIONS) {
            facts.plans.extend(plans(&executor, &uid, inc).await?);
        }
        facts.serving = serving.into_iter().max_by_key(|(id, _)| facts.incarnation_of(*id));
        let Some(change) =
            repair_change(&facts, uuid::Uuid::new_v4().to_string()).map_err(refused)?
        else {
            let text = format!(
                "the lock table is up to date: found nothing newer than {}. If an agent reports \
                 REGISTRY_OUTDATED, run this on its node",
                facts.reached()
            );
            let rewritten = "the row `save` was rewritten; snapshots resume within a few intervals";
            render::message(if is_rewritten { rewritten } else { &text }, context.output);
            return Ok(());
        };
        let unproven = facts.serving.is_none();
        let effect_context = perform::EffectContext { uid: Some(uid.clone()), seat_id: None };
        let written = perform::perform(
            &executor,
            &effect_context,
            &Effect::Table(TableEffect::Write(change)),
        )
        .await;
        if written == Outcome::Written(WriteOutcome::Applied) {
            let next = if unproven {
                "etcd has no quorum: if the agents can't bring it back, run `requorum restore --because TEXT` to \
                 request a restore"
            } else {
                "the agents will resume; `requorum status` shows their progress"
            };
            render::message(&format!("the lock table is repaired; {next}"), context.output);
            return Ok(());
        }
        sleep(PAUSE).await;
    }
    Err(Problem::new(Code::Failed, "the lock table keeps changing, or does not answer")
        .next("requorum status"))
}

/// Rewrites the row `save` if it cannot be decoded, and returns whether it did.
///
/// # Errors
/// Another row cannot be decoded. It may hold a fence or a commit, which must not be guessed.
async fn rewrite_save_row(executor: &Executor, uid: &str) -> Result<bool, Problem> {
    let table = &executor.ports.registry;
    let rows = table.read(uid).await.map_err(|error| unread(error, "reading the lock table"))?;
    let undecodable = |error: WireError| {
        let failure = Failure { kind: FailureKind::Bad, text: error.to_string() };
        failed(failure, "reading the lock table").next(
            "upgrade requorum if a later release wrote the row; otherwise restore the table from a backup and run \
             this again: docs/guides/restore-the-lock-table.md",
        )
    };
    parse_records(rows.iter().map(|(name, row)| (name.as_str(), row))).map_err(undecodable)?;
    let Some(row) = rows.get(&row_name(Row::Save)) else { return Ok(false) };
    let Some(write) = repair_save(row, &uuid::Uuid::new_v4().to_string()).map_err(undecodable)?
    else {
        return Ok(false);
    };
    match table.write(uid, write).await.map_err(|error| unread(error, "writing the row `save`"))? {
        WriteOutcome::Applied => Ok(true),
        WriteOutcome::Refused | WriteOutcome::Unknown => {
            Err(Problem::new(Code::Failed, "the row `save` was not rewritten")
                .next("run this again"))
        }
    }
}

fn refused(refusal: reason::Reason) -> Problem {
    Problem::new(Code::Refused, refusal.text).because(refusal.code.name()).next("requorum status")
}

/// The clusters that have a quorum, each with its members as etcd lists them. The cluster id on record may be outdated.
///
/// # Errors
/// A member refuses requests, so there may be a quorum that can't be seen.
async fn serving(context: &Context<'_>) -> Result<Vec<(ClusterId, Vec<ListedMember>)>, Problem> {
    let mut serving = Vec::new();
    let mut hidden = None;
    for member in connection::configured(context).await? {
        match &member.answer {
            ProbeResult::Status(status) if status.linearizable => {
                if let Ok(listed) = context.etcd.members(&member.endpoint()).await {
                    serving.push((status.cluster_id, listed));
                }
            }
            ProbeResult::Refused { why, .. } => hidden = Some(not_allowed(&member.client_url, why)),
            ProbeResult::Status(_) | ProbeResult::NoAnswer => {}
        }
    }
    hidden.filter(|_| serving.is_empty()).map_or(Ok(serving), Err)
}

/// The latest state of the lock table of which there are traces in the votes and other objects of the bucket.
async fn shown_by_bucket(
    executor: &Executor,
    uid: &str,
    ctrl: Option<&ClusterRecord>,
) -> Result<TableState, Problem> {
    let votes = read_votes(executor, uid).await?;
    let inc = votes.iter().map(|vote| vote.inc).max().unwrap_or_default();
    let voted = TableState { inc, ..TableState::default() };
    let Some(ctrl) = ctrl else { return Ok(voted) };
    let past = executor.highest_state_in_bucket(ctrl).await;
    let past = past.map_err(|error| unread(error, "looking for later plans and snapshots"))?;
    Ok(voted.furthest(past))
}
