//! `witness on` and `witness off` (docs/guides/two-sites.md).

use super::{Context, waking::wake_agents, without_agent::open_founded_cluster};
use crate::{local::operator_name, render};
use agent_runtime::{commands::witness::WitnessCommand, driver::Executor, exit::Problem};
use clap::Subcommand;
use protocol::registry::ClusterRecord;
use std::collections::BTreeSet;

#[derive(Debug, Subcommand)]
pub(crate) enum WitnessVerb {
    /// Let either half of the nodes go on alone; the stores must be outside both sites
    On {
        /// The nodes of one site. It wins if the sites lose only the link between them
        #[arg(long, value_name = "NAMES", value_delimiter = ',', required = true)]
        prefer: Vec<String>,
        /// Take one of three voters out if its machine is down for long, so that either of the others may fail next
        #[arg(long)]
        shrink: bool,
        /// Confirm that the agents' different endpoints lead to the same copy of each store, and not to replicas
        #[arg(long)]
        same_store: bool,
    },
    /// Wait for an operator again if half of the nodes are silent
    Off,
}

pub(super) async fn run(context: &Context<'_>, verb: &WitnessVerb) -> Result<(), Problem> {
    let (executor, uid, memory) = open_founded_cluster(context, context.settings()?).await?;
    wake_agents(context, &executor).await?;
    let names;
    let (command, state) = match verb {
        WitnessVerb::On { prefer, shrink, same_store } => {
            let unique =
                BTreeSet::from_iter(prefer.iter().map(|it| it.trim()).filter(|it| !it.is_empty()));
            names = Vec::from_iter(unique.into_iter().map(String::from));
            let flag = if *shrink { " with --shrink" } else { "" };
            let on =
                WitnessCommand::On { prefer: &names, shrinks: *shrink, same_store: *same_store };
            let confirmed =
                if *same_store { ", on stores that are confirmed to be the same" } else { "" };
            (on, format!("on{flag}, preferring {}{confirmed}", names.join(", ")))
        }
        WitnessVerb::Off => (WitnessCommand::Off, "off".into()),
    };
    let ctrl = command.store(&executor, &uid, memory.reached()).await?;
    record(context, &executor, &ctrl, "witness", format!("turns witness mode {state}")).await;
    let text =
        format!("witness mode is {state}; `requorum status` shows what the cluster survives");
    render::message(&text, context.output);
    Ok(())
}

/// Adds a stored command to the history.
pub(super) async fn record(
    context: &Context<'_>,
    executor: &Executor,
    ctrl: &ClusterRecord,
    verb: &str,
    event: String,
) {
    if let Err(why) = executor.record_command(ctrl, verb, operator_name(), event).await {
        render::notice(&format!("the command is not in the history: {why}"), context.output);
    }
}
