//! `witness on` and `witness off` (docs/guides/two-sites.md).

use super::{Context, waking::wake_agents, without_agent::open_founded_cluster};
use crate::{exit::Problem, local::operator_name, render};
use agent_runtime::commands::witness::switch;
use clap::Subcommand;
use std::collections::BTreeSet;

#[derive(Debug, Subcommand)]
pub(super) enum WitnessVerb {
    /// Let either half of the nodes go on alone; the stores must be outside both sites
    On {
        /// The nodes of one site. It wins if the sites lose only the link between them
        #[arg(long, value_name = "NAMES", value_delimiter = ',', required = true)]
        prefer: Vec<String>,
    },
    /// Wait for an operator again if half of the nodes are silent
    Off,
}

pub(super) async fn run(context: &Context<'_>, verb: &WitnessVerb) -> Result<(), Problem> {
    let (executor, uid, memory) = open_founded_cluster(context, context.settings()?).await?;
    wake_agents(context, &executor).await?;
    let (prefer, state) = match verb {
        WitnessVerb::On { prefer } => {
            let names =
                BTreeSet::from_iter(prefer.iter().map(|it| it.trim()).filter(|it| !it.is_empty()));
            let names = Vec::from_iter(names.into_iter().map(String::from));
            let state = format!("on, preferring {}", names.join(", "));
            (Some(names), state)
        }
        WitnessVerb::Off => (None, "off".into()),
    };
    let ctrl = switch(&executor, &uid, memory.reached(), prefer.as_deref()).await?;
    let event = format!("turns witness mode {state}");
    if let Err(why) = executor.record_command(&ctrl, "witness", operator_name(), event).await {
        render::notice(&format!("the command is not in the history: {why}"), context.output);
    }
    let text =
        format!("witness mode is {state}; `requorum status` shows what the cluster survives");
    render::message(&text, context.output);
    Ok(())
}
