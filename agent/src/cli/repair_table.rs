//! `repair-table`: asks etcd for its members, and shows or executes the plan.

use super::{
    Context,
    confirm::confirm,
    direct::connection::{self, not_allowed},
    without_agent::open_founded_cluster,
};
use crate::{local::operator_name, render};
use agent_runtime::{
    commands::lock_table::repair::{RepairPlan, ServingCluster},
    exit::{Code, Problem},
};
use std::time::Duration;
use tokio::time::sleep;

/// How often the repair is tried if somebody else writes to the table or an answer is lost.
const TRIES: usize = 5;
/// Pause between two tries.
const PAUSE: Duration = Duration::from_millis(500);

#[derive(Debug, clap::Args)]
pub(crate) struct RepairFlags {
    /// Only show what would happen, or what would prevent it
    #[arg(long)]
    dry_run: bool,
    /// Remove the seats of these nodes, which etcd no longer lists. Writes that only they have are lost
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    without: Vec<String>,
    /// With --without: do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

pub(super) async fn repair_table(
    context: &Context<'_>,
    RepairFlags { dry_run, without, mut yes }: RepairFlags,
) -> Result<(), Problem> {
    let (executor, uid, memory) = open_founded_cluster(context, context.settings()?).await?;
    for _ in 0..TRIES {
        let plan = RepairPlan::new(&executor, &uid, &memory, &without, serving(context)).await?;
        let loss = plan.loss().map(|loss| format!(". Warning: {loss}")).unwrap_or_default();
        if dry_run {
            render::message(&(plan.sentence(false) + &loss), context.output);
            return Ok(());
        }
        if let Some(loss) = plan.loss().filter(|_| !yes) {
            render::notice(&loss, context.output);
            let question =
                "were these nodes removed on purpose, or are they gone with their disks?";
            confirm(question, "nothing was changed", context.output).await?;
            yes = true;
            continue; // the plan may be outdated by now
        }
        if plan.execute(&executor).await? {
            if let Err(problem) = plan.record(&executor, operator_name()).await {
                let text = format!("the repair is not in the history: {}", problem.clause());
                render::notice(&text, context.output);
            }
            render::message(&(plan.sentence(true) + &loss), context.output);
            return Ok(());
        }
        sleep(PAUSE).await;
    }
    Err(Problem::new(Code::Failed, "the lock table keeps changing, or does not answer")
        .next("requorum status"))
}

/// The clusters that have a quorum, each with its members as etcd lists them. The cluster id on record may be outdated.
///
/// # Errors
/// A member refuses requests, so there may be a quorum that can't be seen.
async fn serving(context: &Context<'_>) -> Result<Vec<ServingCluster>, Problem> {
    let mut serving = Vec::new();
    let mut hidden = None;
    for member in connection::configured(context).await? {
        if let Some(why) = member.answer.why_quorum_is_unknown() {
            hidden = Some(not_allowed(&member.client_url, why));
        } else if let Some(status) = member.status().filter(|it| it.linearizable)
            && let Ok(listed) = context.etcd.members(&member.endpoint()).await
        {
            serving.push((status.cluster_id, listed));
        }
    }
    hidden.filter(|_| serving.is_empty()).map_or(Ok(serving), Err)
}
