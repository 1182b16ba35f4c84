//! `restore`: asks the agents for a restore, shows what one would do (`dry_run`), takes the last one back (`undo`), goes
//! back further (`earlier`), or begins another cluster (`new_cluster`).

mod dry_run;
mod earlier;
mod new_cluster;
mod undo;

use super::{
    Context,
    confirm::confirm,
    interrupted::unless_interrupted,
    keys::past::{self, PastFlags, Time},
    operator_commands::{check_texts, command, send, show_reply},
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
    /// Restore this snapshot instead of the newest: an id such as a1b2, an age such as 2h, latest, or a key. With
    /// --new-cluster: another cluster's s3://BUCKET/PREFIX, or a snapshot file, local or in S3
    #[arg(long, value_name = "SNAPSHOT")]
    pub from: Option<String>,
    /// Restore even if etcd has a quorum; writes since the snapshot are lost
    #[arg(long)]
    pub rollback: bool,
    /// With --rollback: roll all keys back to exactly this revision
    #[arg(long, value_name = "N", requires = "rollback")]
    #[arg(conflicts_with_all = ["undo", "without", "new_cluster"])]
    #[arg(value_parser = clap::value_parser!(u64).range(1..1 << 63))]
    pub revision: Option<u64>,
    /// With --rollback: to the last revision known to be at or before this time, such as 2h or 2026-01-31T12:00:00Z
    #[arg(long, value_name = "TIME", value_parser = past::time, requires = "rollback")]
    #[arg(conflicts_with_all = ["undo", "from", "revision", "without", "new_cluster"])]
    pub at: Option<Time>,
    /// Go back to the state that the last restore set aside; writes since that restore are lost
    #[arg(long, conflicts_with = "from")]
    pub undo: bool,
    /// Attest that these members' machines are permanently gone, and restore on the remaining nodes
    #[arg(long, value_name = "NAMES", value_delimiter = ',', conflicts_with_all = ["rollback", "undo"])]
    pub without: Vec<String>,
    /// Do not ask before a restore with --without
    #[arg(long, requires = "without")]
    pub yes: bool,
    /// Begin a new cluster under this node's prefix, with the members of ETCD_INITIAL_CLUSTER and the data of --from
    #[arg(long, requires = "from", conflicts_with_all = ["rollback", "undo", "without"])]
    pub new_cluster: bool,
    /// With --new-cluster: which snapshot of the other cluster to use (default: latest)
    #[arg(long, value_name = "SNAPSHOT", requires = "new_cluster")]
    #[arg(conflicts_with_all = ["rollback", "undo", "without"])]
    pub snapshot: Option<String>,
    /// Only show what would happen, what would be lost, and what would prevent it
    #[arg(long)]
    pub dry_run: bool,
    /// Reason to record with the command
    #[arg(long, value_parser = super::reason(), required_unless_present_any = ["dry_run", "new_cluster"])]
    pub because: Option<String>,
}

pub(super) async fn run(context: &Context<'_>, flags: RestoreFlags) -> Result<(), Problem> {
    if flags.new_cluster {
        let done = "run it again: it continues, or reports that the cluster exists";
        return unless_interrupted(new_cluster::run(context, &flags), done).await;
    }
    if !flags.without.is_empty() {
        return restore_without(context, flags).await;
    }
    let past = PastFlags { revision: flags.revision, at: flags.at, from: flags.from.clone() };
    if flags.dry_run {
        let work = async {
            let catalog = SnapshotCatalog::open(context).await?;
            let earlier = earlier::EarlierState::find(context, &past, false).await?;
            let source = match &earlier {
                Some(state) => state.tried(&catalog).await,
                None if flags.undo => undo::try_out(context, &catalog).await?,
                None => dry_run::try_out(&catalog, flags.from.as_deref()).await?,
            };
            earlier.iter().for_each(|state| render::notice(&state.summary, context.output));
            let is_unstored = flags.undo || earlier.is_some();
            dry_run::show(context, &catalog, source, flags.rollback || flags.undo, is_unstored)
                .await
        };
        return unless_interrupted(work, "nothing was changed").await;
    }
    let because = flags.because.unwrap_or_default();
    let request = |source| AgentRequest::Restore {
        rollback: flags.rollback || flags.undo,
        source,
        by: operator_name(),
        because: because.clone(),
    };
    check_texts(&request(flags.from.clone()))?;
    let work = async {
        let earlier = earlier::EarlierState::find(context, &past, true).await?;
        let source = match &earlier {
            Some(state) => Some(state.adopt(context, &because).await?),
            None if flags.undo => Some(undo::prepare(context, &because).await?),
            None => source_key(context, flags.from.as_deref()).await?,
        };
        let mut reply = command(context, &request(source)).await?;
        reply.sentence.extend(earlier.map(|state| format!("; {}", state.summary)));
        show_reply(context, reply)
    };
    unless_interrupted(work, "`requorum status` shows whether a restore is requested").await
}

/// The agent's answer to a dry run names the risk and the loss, so it is the question too.
async fn restore_without(context: &Context<'_>, flags: RestoreFlags) -> Result<(), Problem> {
    let source = source_key(context, flags.from.as_deref()).await?;
    let request = |dry_run| AgentRequest::RestoreWithout {
        names: flags.without.iter().map(|name| name.trim().to_owned()).collect(),
        source: source.clone(),
        by: operator_name(),
        because: flags.because.clone().unwrap_or_default(),
        dry_run,
    };
    if !flags.dry_run && !flags.yes {
        render::notice(&command(context, &request(true)).await?.sentence, context.output);
        confirm("can these machines never boot again?", "nothing was changed", context.output)
            .await?;
    }
    send(context, &request(flags.dry_run)).await
}

/// The key of the snapshot that a name means.
async fn source_key(context: &Context<'_>, name: Option<&str>) -> Result<Option<String>, Problem> {
    match name.map(SnapshotName::parse) {
        None => Ok(None),
        Some(SnapshotName::Key(key)) => Ok(Some(key)), // the agent needs no settings for that
        Some(_) => resolve(context, name).await.map(Some),
    }
}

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
        .next("restore without --from first, and then roll back to it"))
}
