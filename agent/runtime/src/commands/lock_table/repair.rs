//! `repair-table`: brings the lock table up to date after it was restored from an older copy
//! (`docs/protocol/lock-table.md#lost-lock-table`), and rewrites an undecodable row `save`.
//!
//! It collects the table's records, this machine's stored state, the votes, the plans in the bucket, and
//! etcd's answer. [`protocol::repair`] decides from them what to write, or refuses. Agents may run meanwhile:
//! they decide nothing until the table is up to date.

use crate::{
    commands::stores::{failed, plans, read_records, read_votes, store_problem, unread},
    driver::{Executor, perform},
    exit::{Code, Problem},
    report::units,
};
use protocol::{
    cluster::ClusterId,
    observation::{PersistentState, TableState},
    reason,
    registry::{Change, ClusterRecord, Row, WriteOutcome},
    repair::{RepairFacts, is_applied, repair_change},
    turn::{Effect, Failure, FailureKind, ListedMember, Outcome, TableEffect},
    wire::{WireChange, WireError, parse_records, repair_save, row_name},
};

/// The most incarnations whose plans are searched for. A limit is needed because a vote may name any
/// incarnation.
const INCARNATIONS: u64 = 1000;

/// A cluster that has a quorum, with its members as etcd lists them.
pub type ServingCluster = (ClusterId, Vec<ListedMember>);

/// What `repair-table` would write. Making a plan writes nothing.
pub struct RepairPlan {
    uid: String,
    save_row: Option<WireChange>,
    /// The row `save` is rewritten even if this is refused.
    change: Result<Option<Change>, reason::Reason>,
    /// The latest state of which there is evidence.
    reached: TableState,
    has_quorum: bool,
    /// The nodes that lose their seats.
    gone: Vec<String>,
}

impl RepairPlan {
    /// `memory`: this machine's stored state. `gone`: the names in `--without`. `serving` asks etcd.
    pub async fn new(
        executor: &Executor,
        uid: &str,
        memory: &PersistentState,
        gone: &[String],
        serving: impl Future<Output = Result<Vec<ServingCluster>, Problem>>,
    ) -> Result<Self, Problem> {
        // so that no backup from before a move is repaired
        let read = executor.ports.registry.read_cluster_json().await;
        read.map_err(|error| unread(error, "reading cluster.json"))?;
        let save_row = new_save_row(executor, uid).await?;
        let records = read_records(executor, uid).await?;
        let serving = serving.await?;
        let mut facts = RepairFacts {
            records: &records,
            persistent_state: memory,
            shown: shown_by_bucket(executor, uid, records.ctrl.as_ref()).await?,
            serving: None,
            plans: Vec::new(),
        };
        let table = records.ctrl.as_ref().map_or(0, |ctrl| ctrl.inc);
        // one more, because a plan for the next incarnation may have been committed
        for inc in table..=(facts.reached().inc + 1).min(table + INCARNATIONS) {
            facts.plans.extend(plans(executor, uid, inc).await?);
        }
        facts.serving = serving
            .into_iter()
            .max_by_key(|(id, listed)| (facts.incarnation_of(*id), listed.len()));
        let change = repair_change(&facts, uuid::Uuid::new_v4().to_string(), gone);
        if let (Err(refusal), None) = (&change, &save_row) {
            return Err(refused(refusal));
        }
        let (reached, has_quorum) = (facts.reached(), facts.serving.is_some());
        let gone = if matches!(change, Ok(Some(_))) { gone.into() } else { Vec::new() };
        Ok(Self { uid: uid.into(), save_row, change, reached, has_quorum, gone })
    }

    /// What an operator has to accept before the plan is executed.
    pub fn loss(&self) -> Option<String> {
        (!self.gone.is_empty()).then(|| {
            format!(
                "this removes the seats of {}, and gives up any writes that only those nodes have",
                units::listed(&self.gone)
            )
        })
    }

    /// Adds the executed plan to the history, if it has changed the cluster record. `by`: the operator.
    pub async fn record(&self, executor: &Executor, by: String) -> Result<(), Problem> {
        let Ok(Some(_)) = self.change else { return Ok(()) };
        let records = read_records(executor, &self.uid).await?;
        let Some(ctrl) = &records.ctrl else { return Ok(()) };
        let loss = self.loss().map(|loss| format!("; {loss}")).unwrap_or_default();
        let text = format!("repairs the lock table{loss}");
        let recorded = executor.record_command(ctrl, "repair-table", by, text).await;
        recorded.map_err(|error| store_problem("the history", &error))
    }

    /// Writes the plan. Returns `false` if the table has changed or the write was lost, so that a new plan is needed.
    pub async fn execute(&self, executor: &Executor) -> Result<bool, Problem> {
        if let Some(write) = self.save_row.clone() {
            let written = executor.ports.registry.write(&self.uid, write).await;
            if written.map_err(|error| unread(error, "writing the row `save`"))?
                != WriteOutcome::Applied
            {
                return Ok(false);
            }
        }
        let Some(change) = self.change.as_ref().map_err(refused)?.clone() else { return Ok(true) };
        let cluster = perform::EffectContext { uid: Some(self.uid.clone()), seat_id: None };
        let effect = Effect::Table(TableEffect::Write(change.clone()));
        if executor.perform(&cluster, &effect).await == Outcome::Written(WriteOutcome::Applied) {
            return Ok(true);
        }
        let records = read_records(executor, &self.uid).await.map_err(|problem| {
            problem.next(
                "the repair may have been written: run this again once the lock table answers",
            )
        })?;
        Ok(records.ctrl.as_ref().is_some_and(|now| is_applied(&change, now)))
    }

    /// What the plan does, or has done.
    pub fn sentence(&self, is_done: bool) -> String {
        let Self { reached, has_quorum, .. } = self;
        let change = match &self.change {
            Ok(change) => change,
            Err(refusal) => {
                return format!(
                    "the row `save` would be rewritten, and the rest refused: {}",
                    refusal.text
                );
            }
        };
        match (change.is_some(), self.save_row.is_some(), is_done) {
            (true, _, false) => format!("the lock table would be brought up to {reached}; nothing was changed"),
            (true, _, true) if *has_quorum => {
                "the lock table is repaired; the agents will resume; `requorum status` shows their progress".into()
            }
            (true, _, true) => {
                "the lock table is repaired; etcd has no quorum: if the agents can't bring it back, run `requorum \
                 restore --because TEXT` to request a restore"
                    .into()
            }
            (false, true, false) => "the row `save` would be rewritten; nothing was changed".into(),
            (false, true, true) => "the row `save` was rewritten; snapshots resume within a few intervals".into(),
            (false, false, _) => format!(
                "the lock table is up to date: found nothing newer than {reached}. If an agent reports \
                 REGISTRY_OUTDATED, run this on its node"
            ),
        }
    }
}

/// The write that replaces the row `save`, if that cannot be decoded.
///
/// # Errors
/// Another row cannot be decoded. It may hold a fence or a commit, which must not be guessed.
async fn new_save_row(executor: &Executor, uid: &str) -> Result<Option<WireChange>, Problem> {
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
    let Some(row) = rows.get(&row_name(Row::Save)) else { return Ok(None) };
    repair_save(row, &uuid::Uuid::new_v4().to_string()).map_err(undecodable)
}

fn refused(refusal: &reason::Reason) -> Problem {
    Problem::new(Code::Refused, refusal.text.clone())
        .because(refusal.code.name())
        .next("requorum status")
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
