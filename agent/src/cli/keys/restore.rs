//! `keys restore`: shows the plan, asks, and has it executed.

use crate::{
    cli::{
        Context, confirm::confirm, operator_commands::check_texts, without_agent::save_silently,
    },
    local::{AgentRequest, operator_name},
    render,
};
use agent_runtime::{
    commands::keys::{
        past::{PastPoint, Sources},
        restore::KeyRestorePlan,
    },
    exit::Problem,
    report::keys::RestoredKeysDocument,
};
use clap::Args;

/// How keys are written back.
#[derive(Debug, Args)]
pub(crate) struct RestoreKeysFlags {
    /// Also change existing keys; a snapshot is saved first
    #[arg(long, conflicts_with = "namespace")]
    overwrite: bool,
    /// Do not ask
    #[arg(long)]
    yes: bool,
    /// Only show what would be written
    #[arg(long)]
    dry_run: bool,
    /// Reason to record in the history
    #[arg(long, value_parser = crate::cli::reason(), required_unless_present = "dry_run")]
    because: Option<String>,
}

/// `check_again` fails unless the cluster that was read still answers.
pub(super) async fn run(
    context: &Context<'_>,
    sources: &Sources<'_, '_>,
    point: &PastPoint,
    flags: &RestoreKeysFlags,
    check_again: impl Future<Output = Result<(), Problem>>,
) -> Result<(), Problem> {
    let because = flags.because.clone().unwrap_or_default();
    check_texts(&AgentRequest::Pause { because: because.clone() })?;
    let plan = KeyRestorePlan::new(sources, point, flags.overwrite).await?;
    let planned = RestoredKeysDocument { dry_run: flags.dry_run, ..plan.document().clone() };
    render::key_plan(&planned, context.output);
    if flags.dry_run || planned.keys.is_empty() {
        render::restored_keys(&planned, context.output);
        return Ok(());
    }
    if !flags.yes {
        confirm("write these keys?", "nothing was written", context.output).await?;
    }
    let saved = match plan.overwrites() {
        true => Some(save_silently(context, sources.catalog().await?).await?),
        false => None,
    };
    check_again.await?;
    let (done, failure) = plan.execute(sources, operator_name(), &because).await?;
    for warning in &done.warnings[planned.warnings.len()..] {
        render::notice(warning, context.output);
    }
    render::restored_keys(&RestoredKeysDocument { saved, ..done }, context.output);
    failure.map_or(Ok(()), Err)
}
