//! `restore`: asks the agents for a restore, shows what one would do (`dry_run`), or takes the last one back (`undo`).

mod dry_run;
mod undo;

use super::{
    Context,
    interrupted::unless_interrupted,
    operator_commands::{check_texts, send},
    snapshot::{SnapshotCatalog, names::SnapshotName},
};
use crate::{
    exit::{Code, Problem},
    local::{AgentRequest, operator_name},
    render,
};
use clap::Args;
use protocol::{manifest::Manifest, source};

/// What to restore.
#[derive(Debug, Args)]
pub struct RestoreFlags {
    /// Restore this snapshot instead of the newest: an id such as a1b2, an age such as 2h, latest, or a key
    #[arg(long, value_name = "SNAPSHOT")]
    pub from: Option<String>,
    /// Restore even if etcd has a quorum; writes since the snapshot are lost
    #[arg(long)]
    pub rollback: bool,
    /// Go back to the state that the last restore set aside; writes since that restore are lost
    #[arg(long, conflicts_with = "from")]
    pub undo: bool,
    /// Only show what would happen, what would be lost, and what would prevent it
    #[arg(long)]
    pub dry_run: bool,
    /// Reason to record with the command
    #[arg(long, value_parser = super::reason(), required_unless_present = "dry_run")]
    pub because: Option<String>,
}

pub(super) async fn run(context: &Context<'_>, flags: RestoreFlags) -> Result<(), Problem> {
    if flags.dry_run {
        let work = async {
            let catalog = SnapshotCatalog::open(context).await?;
            let source = if flags.undo {
                undo::try_out(context, &catalog).await?
            } else {
                dry_run::try_out(&catalog, flags.from.as_deref()).await?
            };
            dry_run::show(context, &catalog, source, flags.rollback || flags.undo, flags.undo).await
        };
        return unless_interrupted(work, "nothing was changed").await;
    }
    let because = flags.because.unwrap_or_default();
    let request = |rollback, source| AgentRequest::Restore {
        rollback,
        source,
        by: operator_name(),
        because: because.clone(),
    };
    check_texts(&request(flags.rollback, flags.from.clone()))?;
    if flags.undo {
        let work = async {
            let key = undo::prepare(context, &because).await?;
            send(context, &request(true, Some(key))).await
        };
        return unless_interrupted(work, "`requorum status` shows whether a restore is requested")
            .await;
    }
    let source = match flags.from.as_deref().map(SnapshotName::parse) {
        None => None,
        Some(SnapshotName::Key(key)) => Some(key), // the agent needs no settings for that
        Some(_) => Some(resolve(context, flags.from.as_deref()).await?),
    };
    send(context, &request(flags.rollback, source)).await
}

/// The key of the snapshot that a short name means.
async fn resolve(context: &Context<'_>, name: Option<&str>) -> Result<String, Problem> {
    let catalog = SnapshotCatalog::open(context).await?;
    let manifest = catalog.find(name).await?;
    refuse_ended(&catalog, &manifest)?;
    render::notice(&format!("{} is {}", name.unwrap_or_default(), manifest.key()), context.output);
    Ok(manifest.key())
}

fn refuse_ended(catalog: &SnapshotCatalog, manifest: &Manifest) -> Result<(), Problem> {
    if manifest.inc == source::lineage(&catalog.ctrl) {
        return Ok(());
    }
    Err(Problem::new(Code::NoSnapshot, format!("{} predates a restore", manifest.key()))
        .next("requorum restore --undo --dry-run, or see docs/guides/manage-snapshots.md#import-a-snapshot"))
}
