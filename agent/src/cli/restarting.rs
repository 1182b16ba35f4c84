//! Handles an operator's stop and start of etcd's unit if a start may mean a restore
//! (`REQUORUM_RESTART_MEANS=restore`, see `docs/protocol/starting-etcd.md#operator-stops`).
//!
//! [`gate`](super::gate) calls it. [`protocol::restart`] decides what a start means, and [`StoppedNode`] writes
//! what it demands. This file limits how long that may take.

use super::{Context, agent::identity, direct::check_members};
use crate::{cli::without_agent::open_cluster, config::Settings};
use agent_runtime::{
    commands::stores::read_records, driver::stopped_node::StoppedNode, exit::Problem,
};
use protocol::{
    boot::{StartDecision, StoredCluster, gate},
    observation::{MemberData, PersistentState},
    restart::{self, RestartMeans},
};
use std::time::Duration;
use tokio::time::timeout;

/// How long a stop waits for the lock table. If the stop is not recorded, the next start resumes with the
/// data.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a start waits for the lock table. After that etcd resumes with its data.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// Records an operator's stop in the lock table. Returns a text that says what the next start does.
pub(super) async fn record_stop(context: &Context<'_>, settings: &Settings) -> String {
    let recording = async {
        let state = context.factory.machine(settings).memory().await.unwrap_or_default();
        match open_cluster(context, settings, &state).await? {
            Some((executor, uid)) => {
                let node = StoppedNode { executor, uid, me: identity(settings) };
                node.note_stop(async || read_records(&node.executor, &node.uid).await).await
            }
            None => Ok(()),
        }
    };
    let why = match timeout(STOP_TIMEOUT, recording).await {
        Ok(Ok(())) => return RestartMeans::Restore.rule().into(),
        Ok(Err(problem)) => problem.clause(),
        Err(_) => "the lock table does not answer".into(),
    };
    format!(
        "the stop was not recorded in the lock table; until it is, {}: {why}",
        RestartMeans::Resume.rule()
    )
}

/// Decides about a start that the agent did not ask for.
pub(super) async fn decide_start(
    context: &Context<'_>,
    settings: &Settings,
    data: &MemberData,
    state: &PersistentState,
) -> StartDecision {
    let deciding = async {
        let Some((executor, uid)) = open_cluster(context, settings, state).await? else {
            return Ok(gate(&settings.instance, data, state, &StoredCluster::NotFounded));
        };
        let node = StoppedNode { executor, uid, me: identity(settings) };
        let read = async || read_records(&node.executor, &node.uid).await;
        node.decide(data, state, read, async || who_answers(context).await).await
    };
    let why = match timeout(START_TIMEOUT, deciding).await {
        Ok(Ok(decision)) => return decision,
        Ok(Err(problem)) => problem.clause(),
        Err(_) => "the lock table does not answer".into(),
    };
    match gate(&settings.instance, data, state, &StoredCluster::Unread) {
        StartDecision::Start(may) => StartDecision::Start(restart::resume_text(&may, &why)),
        no @ (StartDecision::Pending(_) | StartDecision::Fenced(_) | StartDecision::Unknown(_)) => {
            no
        }
    }
}

/// Names of the members whose etcd answers anything, even a refusal. The records may not show yet that they
/// run.
async fn who_answers(context: &Context<'_>) -> Result<Vec<String>, Problem> {
    let members = check_members(context).await?.members.into_iter();
    let answering = members.filter(|member| member.answers || member.refused.is_some());
    Ok(answering.map(|member| member.name).collect())
}
