//! `restore`: makes the plan, and shows it (`dry_run`) or has the agents carry it out. `keep` chooses diverged data, and
//! `new_cluster` begins another cluster.

mod dry_run;
mod keep;
pub(super) mod new_cluster;
mod precheck;

use super::{
    Context,
    confirm::confirm,
    keys::{
        live_sources,
        past::{self, PastFlags, Time},
    },
    operator_commands::{check_texts, command, send, show_reply},
    snapshot::adopt::permit,
    wait::WaitFlags,
    without_agent::save_silently,
};
use crate::{
    config::EtcdOwner,
    interrupted::unless_interrupted,
    local::{AgentRequest, operator_name},
    render,
};
use agent_runtime::{
    commands::{catalog::LazyCatalog, restore::plan::RestorePlan},
    exit::{Code, Problem},
};
use clap::Args;

/// What to restore.
#[derive(Debug, Args)]
pub(crate) struct RestoreFlags {
    /// Restore this snapshot instead of the newest: an id such as a1b2, an age such as 2h, latest, a key, ./FILE, or - for
    /// standard input. With --new-cluster: another cluster's s3://BUCKET/PREFIX or az://CONTAINER/PREFIX, or a
    /// snapshot file, local or in such a store
    #[arg(long, value_name = "SNAPSHOT")]
    pub(crate) from: Option<String>,
    /// Restore even if etcd has a quorum; writes since the snapshot are lost
    #[arg(long)]
    pub(crate) rollback: bool,
    /// With --rollback: roll all keys back to exactly this revision
    #[arg(long, value_name = "N", requires = "rollback")]
    #[arg(conflicts_with_all = ["undo", "without", "new_cluster"])]
    #[arg(value_parser = clap::value_parser!(u64).range(1..1 << 63))]
    pub(crate) revision: Option<u64>,
    /// With --rollback: to the last revision known to be at or before this time, such as 2h or 2026-01-31T12:00:00Z
    #[arg(long, value_name = "TIME", value_parser = past::time, requires = "rollback")]
    #[arg(conflicts_with_all = ["undo", "from", "revision", "without", "new_cluster"])]
    pub(crate) at: Option<Time>,
    /// Go back to the state that the last restore set aside; writes since that restore are lost
    #[arg(long, conflicts_with = "from")]
    pub(crate) undo: bool,
    /// Attest that these members' machines are permanently gone, and restore on the remaining nodes
    #[arg(long, value_name = "NAMES", value_delimiter = ',', conflicts_with_all = ["rollback", "undo"])]
    pub(crate) without: Vec<String>,
    /// Do not ask before a restore with --without
    #[arg(long, requires = "without")]
    pub(crate) yes: bool,
    /// Begin a new cluster under this node's prefix, with the members of ETCD_INITIAL_CLUSTER and the data of --from
    #[arg(long, requires = "from", conflicts_with_all = ["rollback", "undo", "without"])]
    pub(crate) new_cluster: bool,
    /// With --new-cluster: which snapshot of the other cluster to use (default: latest)
    #[arg(long, value_name = "SNAPSHOT", requires = "new_cluster")]
    #[arg(conflicts_with_all = ["rollback", "undo", "without"])]
    pub(crate) snapshot: Option<String>,
    /// Only show what would happen, what would be lost, and what would prevent it
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Reason to record with the command
    #[arg(long, value_parser = super::reason(), required_unless_present_any = ["dry_run", "new_cluster"])]
    pub(crate) because: Option<String>,
    /// After manual work: restore all members from this node's diverged data, and set all other data aside
    #[arg(long, value_name = "NAME")]
    #[arg(conflicts_with_all = ["from", "rollback", "revision", "at", "undo", "without", "new_cluster", "snapshot"])]
    keep: Option<String>,
    #[command(flatten)]
    pub(super) wait: WaitFlags,
}

/// Returns the key of the snapshot that the request names, if any.
pub(super) async fn run(
    context: &Context<'_>,
    flags: RestoreFlags,
) -> Result<Option<String>, Problem> {
    flags.from.as_deref().map(crate::config::check_source).transpose()?;
    if flags.keep.is_some() || flags.goes_back() {
        render::warnings(&keep::displaced_members(context), context.output);
    }
    match &flags.keep {
        Some(name) if flags.dry_run => return keep::preview(context, name).await.map(|()| None),
        Some(name) => {
            return keep::request(context, name, flags.reason().into()).await.map(|()| None);
        }
        None => {}
    }
    if flags.new_cluster {
        let done = "run it again: it continues, or reports that the cluster exists";
        return unless_interrupted(new_cluster::run(context, &flags), done).await.map(|()| None);
    }
    let work = async {
        check_texts(&request(&flags, flags.from.clone()))?;
        let catalog = context.lazy_catalog();
        let plan = plan(context, &catalog, &flags).await?;
        if !flags.without.is_empty() {
            restore_without(context, &catalog, &flags, &plan).await
        } else if flags.dry_run {
            if let Some(summary) = &plan.summary {
                render::notice(summary, context.output);
            }
            dry_run::show(context, &catalog, &plan, flags.goes_back()).await.map(|()| None)
        } else if plan.needs_save() {
            precheck::ask_agent(context, catalog.get().await?, true, None).await?;
            save_silently(context, catalog.get().await?).await?;
            restore(context, &catalog, &flags, &self::plan(context, &catalog, &flags).await?).await
        } else {
            restore(context, &catalog, &flags, &plan).await
        }
    };
    let done = match flags.dry_run {
        true => "nothing was changed",
        false => "`requorum status` shows whether a restore is requested",
    };
    unless_interrupted(Box::pin(work), done).await
}

impl RestoreFlags {
    const fn goes_back(&self) -> bool {
        self.rollback || self.undo
    }

    pub(super) const fn names_source(&self) -> bool {
        self.from.is_some() || self.revision.is_some() || self.at.is_some() || self.undo
    }

    fn reason(&self) -> &str {
        self.because.as_deref().unwrap_or_default()
    }
}

fn request(flags: &RestoreFlags, source: Option<String>) -> AgentRequest {
    let because = flags.reason().into();
    AgentRequest::Restore { rollback: flags.goes_back(), source, by: operator_name(), because }
}

async fn plan(
    context: &Context<'_>,
    catalog: &LazyCatalog<'_>,
    flags: &RestoreFlags,
) -> Result<RestorePlan, Problem> {
    if flags.undo {
        let settings = context.settings()?;
        let old_members = context.factory.old_members(settings);
        return RestorePlan::undo(catalog.get().await?, &settings.data_dir, &*old_members).await;
    }
    let pod = match context.settings().map(|settings| &settings.owner) {
        Ok(EtcdOwner::StaticPod(pod)) => Some(pod),
        Ok(EtcdOwner::Systemd(_) | EtcdOwner::Exec) | Err(_) => None,
    };
    let past = PastFlags { revision: flags.revision, at: flags.at, from: flags.from.clone() };
    let point = past.point(context);
    let mut plan = match flags.revision.filter(|_| flags.from.is_none()) {
        Some(revision) if !catalog.get().await?.has_reached(revision).await? => {
            RestorePlan::of_unsaved(&live_sources(context, catalog).await, revision).await?
        }
        Some(_) | None => match old_member_plan(context, catalog, flags).await? {
            Some(plan) => plan,
            None => {
                RestorePlan::new(catalog, &point, flags.without.is_empty(), pod.is_some()).await?
            }
        },
    };
    let pod = pod.filter(|_| flags.rollback);
    plan.warnings.extend(pod.and_then(|pod| pod.authority_warning(&context.state_dir)));
    Ok(plan)
}

async fn old_member_plan(
    context: &Context<'_>,
    catalog: &LazyCatalog<'_>,
    flags: &RestoreFlags,
) -> Result<Option<RestorePlan>, Problem> {
    let dir = flags.from.as_deref().filter(|_| flags.revision.is_none()).map(std::path::Path::new);
    let is_old = |it: std::path::PathBuf| it.ancestors().any(|it| it.ends_with(".requorum/old"));
    let dir = dir.filter(|it| it.is_dir() && it.canonicalize().is_ok_and(is_old));
    let Some(dir) = dir else { return Ok(None) };
    let all = context.factory.old_members(context.settings()?);
    let plan = RestorePlan::of_old_member(catalog.get().await?, &*all, dir).await?;
    let text = format!("{} is not a complete old member of this node", dir.display());
    let next = "name a directory in this node's .requorum/old by its original name";
    plan.map(Some).ok_or_else(|| Problem::new(Code::NoSnapshot, text).next(next))
}

/// Stores the plan's source if necessary, and returns its key.
async fn execute(
    context: &Context<'_>,
    catalog: &LazyCatalog<'_>,
    flags: &RestoreFlags,
    plan: &RestorePlan,
) -> Result<Option<String>, Problem> {
    let because = format!("{}: {}", plan.purpose, flags.reason());
    plan.execute(catalog, async |inc, sha256| {
        permit(context, inc, sha256, &because).await.map(drop)
    })
    .await
}

async fn restore(
    context: &Context<'_>,
    catalog: &LazyCatalog<'_>,
    flags: &RestoreFlags,
    plan: &RestorePlan,
) -> Result<Option<String>, Problem> {
    if plan.unstored_name().is_some() {
        precheck::ask_agent(context, catalog.get().await?, flags.goes_back(), plan.min_etcd())
            .await?;
    }
    let source = execute(context, catalog, flags, plan).await?;
    let mut reply = command(context, &request(flags, source.clone())).await?;
    reply.sentence.extend(plan.summary.iter().map(|summary| format!("; {summary}")));
    reply.sentence.extend(plan.warnings.iter().map(|text| format!("; warning: {text}")));
    show_reply(context, reply).map(|()| source)
}

/// The agent's answer to a dry run names the risk and the loss, so it is the question too.
async fn restore_without(
    context: &Context<'_>,
    catalog: &LazyCatalog<'_>,
    flags: &RestoreFlags,
    plan: &RestorePlan,
) -> Result<Option<String>, Problem> {
    let file = plan.unstored_name();
    let mut source = plan.preview_key(catalog).await?;
    if let Some((folder, file)) = source.as_mut().zip(file.as_ref()) {
        let summary = plan.summary.as_ref().unwrap_or(file);
        *folder += &format!("... ({summary})");
    }
    render::warnings(&plan.warnings, context.output);
    let request = |source, dry_run| AgentRequest::RestoreWithout {
        names: flags.without.iter().map(|name| name.trim().to_owned()).collect(),
        source,
        by: operator_name(),
        because: flags.reason().into(),
        dry_run,
    };
    if flags.dry_run {
        return send(context, &request(source, true)).await.map(|()| None);
    }
    // The loss may grow while the operator reads the question, so it is asked again until it stays the same.
    let mut confirmed = None;
    while !flags.yes || file.is_some() {
        let shown = command(context, &request(source.clone(), true)).await?.sentence;
        if flags.yes || confirmed.as_ref() == Some(&shown) {
            break;
        }
        render::notice(&shown, context.output);
        confirm("are these machines permanently destroyed?", "nothing was changed", context.output)
            .await?;
        confirmed = Some(shown);
    }
    let source = execute(context, catalog, flags, plan).await?;
    send(context, &request(source.clone(), false)).await.map(|()| source)
}
