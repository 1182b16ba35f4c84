//! `history`: what happened to this cluster. It needs only the bucket, so it works while the lock table is down.

use super::{Context, agent::node_config, without_agent::not_founded};
use crate::render;
use agent_ports::object_store::StoreError;
use agent_runtime::{
    commands::stores::{discover, store_problem},
    exit::{Code, Problem},
    report::history::EventKind,
};
use clap::Args;
use protocol::reason::ReasonCode;

/// Which events are shown.
#[derive(Debug, Args)]
pub(crate) struct HistoryFlags {
    /// Show the last restore, restart or replacement step by step
    #[arg(long)]
    last: bool,
    /// Show each step of the agents too
    #[arg(long, conflicts_with = "last")]
    all: bool,
}

pub(super) async fn run(context: &Context<'_>, flags: &HistoryFlags) -> Result<(), Problem> {
    let settings = context.settings()?;
    let executor = context.executor(node_config(settings)).await?;
    let Some(uid) = discover(&executor).await? else {
        return Err(not_founded(settings, executor.known_cluster().await.as_deref()));
    };
    let mut history = executor.history(&uid).await.map_err(|error| {
        if matches!(error, StoreError::Bad(_) | StoreError::Unsupported(_)) {
            let problem = Problem::new(Code::StoreUnreachable, "the history can't be read");
            return problem
                .because(error)
                .next("retry in five minutes: the agents replace a damaged history");
        }
        store_problem("the bucket", &error)
    })?;
    if flags.last {
        history.events = history.last_recovery().to_vec();
    } else if !flags.all {
        let failed_check = Some(ReasonCode::RehearsalFailed.name());
        history
            .events
            .retain(|it| it.kind != EventKind::Step || it.code.as_deref() == failed_check);
    }
    render::history(&history, flags.last, context.output);
    Ok(())
}
