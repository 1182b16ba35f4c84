//! `restore`: asks the agents for a restore, shows what one would do (`dry_run`), takes the last one back (`undo`), goes
//! back further (`earlier`), restores a local file (`file`), or begins another cluster (`new_cluster`).

mod dry_run;
mod earlier;
mod file;
mod keep;
mod new_cluster;
mod origin;
mod precheck;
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
    config::EtcdOwner,
    exit::{Code, Problem},
    local::{AgentRequest, operator_name},
    render,
};
use clap::Args;
use earlier::EarlierState;
use file::LocalFile;
pub(super) use keep::KeepFlag;
use protocol::{manifest::Manifest, source};

/// What to restore.
#[derive(Debug, Args)]
pub struct RestoreFlags {
    /// Restore this snapshot instead of the newest: an id such as a1b2, an age such as 2h, latest, a key, ./FILE, or - for
    /// standard input. With --new-cluster: another cluster's s3://BUCKET/PREFIX, or a snapshot file, local or in S3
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

pub(super) async fn run(
    context: &Context<'_>,
    flags: RestoreFlags,
    added: KeepFlag,
) -> Result<(), Problem> {
    match added.keep {
        Some(name) if flags.dry_run => return keep::preview(context, &name).await,
        Some(name) => {
            return keep::request(context, &name, flags.because.unwrap_or_default()).await;
        }
        None => {}
    }
    if flags.new_cluster {
        let done = "run it again: it continues, or reports that the cluster exists";
        return unless_interrupted(new_cluster::run(context, &flags), done).await;
    }
    let work = async {
        let past = PastFlags { revision: flags.revision, at: flags.at, from: flags.from.clone() };
        let file = LocalFile::read(context, &past).await?;
        if !flags.without.is_empty() {
            restore_without(context, &flags, file).await
        } else if flags.dry_run {
            preview(context, &flags, &past, file).await
        } else {
            restore(context, &flags, &past, file).await
        }
    };
    let done = match flags.dry_run {
        true => "nothing was changed",
        false => "`requorum status` shows whether a restore is requested",
    };
    unless_interrupted(Box::pin(work), done).await
}

async fn preview(
    context: &Context<'_>,
    flags: &RestoreFlags,
    past: &PastFlags,
    file: Option<LocalFile>,
) -> Result<(), Problem> {
    let catalog = SnapshotCatalog::open(context).await?;
    let (source, is_unstored) = if let Some(file) = file {
        (file.tried().await, true)
    } else if flags.undo {
        (undo::try_out(context, &catalog).await?, true)
    } else if let Some(state) = EarlierState::find(context, past, false).await? {
        render::notice(&state.summary, context.output);
        (state.tried(&catalog).await, true)
    } else {
        (dry_run::try_out(&catalog, flags.from.as_deref()).await?, false)
    };
    let warnings = Vec::from_iter(authority_warning(context, flags));
    dry_run::show(context, &catalog, source, flags.rollback || flags.undo, is_unstored, &warnings)
        .await
}

async fn restore(
    context: &Context<'_>,
    flags: &RestoreFlags,
    past: &PastFlags,
    file: Option<LocalFile>,
) -> Result<(), Problem> {
    let because = flags.because.as_deref().unwrap_or_default();
    let rollback = flags.rollback || flags.undo;
    let request = |source| AgentRequest::Restore {
        rollback,
        source,
        by: operator_name(),
        because: because.into(),
    };
    check_texts(&request(flags.from.clone()))?;
    let (source, summary) = if let Some(file) = file {
        precheck::ask_agent(context, rollback, file.min_etcd()).await?;
        (Some(file.adopt(context, because).await?), Some(file.summary()))
    } else if flags.undo {
        precheck::ask_agent(context, rollback, None).await?;
        (Some(undo::prepare(context, because).await?), None)
    } else if let Some(state) = EarlierState::find(context, past, true).await? {
        precheck::ask_agent(context, rollback, state.min_etcd()).await?;
        (Some(state.adopt(context, because).await?), Some(state.summary))
    } else {
        (source_key(context, flags.from.as_deref()).await?, None)
    };
    let mut reply = command(context, &request(source)).await?;
    reply.sentence.extend(summary.map(|summary| format!("; {summary}")));
    reply
        .sentence
        .extend(authority_warning(context, flags).map(|text| format!("; warning: {text}")));
    show_reply(context, reply)
}

fn authority_warning(context: &Context<'_>, flags: &RestoreFlags) -> Option<String> {
    let EtcdOwner::StaticPod(pod) = &context.settings().ok()?.owner else { return None };
    pod.authority_warning(&context.state_dir).filter(|_| flags.rollback)
}

/// The agent's answer to a dry run names the risk and the loss, so it is the question too.
async fn restore_without(
    context: &Context<'_>,
    flags: &RestoreFlags,
    file: Option<LocalFile>,
) -> Result<(), Problem> {
    let because = flags.because.as_deref().unwrap_or_default();
    let mut source = match &file {
        Some(file) => Some(file.unstored_key()),
        None => source_key(context, flags.from.as_deref()).await?,
    };
    let request = |source, dry_run| AgentRequest::RestoreWithout {
        names: flags.without.iter().map(|name| name.trim().to_owned()).collect(),
        source,
        by: operator_name(),
        because: because.into(),
        dry_run,
    };
    if flags.dry_run {
        return send(context, &request(source, true)).await;
    }
    // The loss may grow while the operator reads the question, so it is asked again until it stays the same.
    let mut confirmed = None;
    while !flags.yes || file.is_some() {
        let shown = command(context, &request(source.clone(), true)).await?.sentence;
        if flags.yes || confirmed.as_ref() == Some(&shown) {
            break;
        }
        render::notice(&shown, context.output);
        confirm("can these machines never boot again?", "nothing was changed", context.output)
            .await?;
        confirmed = Some(shown);
    }
    if let Some(file) = file {
        source = Some(file.adopt(context, because).await?);
    }
    send(context, &request(source, false)).await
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
