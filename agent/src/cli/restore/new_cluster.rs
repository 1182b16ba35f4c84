//! `restore --new-cluster`.

use super::RestoreFlags;
use crate::{
    cli::{Context, agent::node_config_with_keys},
    local::operator_name,
    render,
};
use agent_ports::store_url::StoreUrl;
use agent_runtime::{
    commands::new_cluster::{Founder, NewClusterRequest, members},
    driver::Executor,
    exit::Problem,
};

pub(super) async fn run(context: &Context<'_>, flags: &RestoreFlags) -> Result<(), Problem> {
    let request = NewClusterRequest {
        from: flags.from.clone().unwrap_or_default(),
        snapshot: flags.snapshot.clone(),
        because: flags.because.clone(),
        ..NewClusterRequest::default()
    };
    begin(context, request, flags.dry_run, "; start the agent on").await
}

/// The same for an agent that is about to start.
pub(in crate::cli) async fn found(context: &Context<'_>, source: &str) -> Result<(), Problem> {
    let mut request = NewClusterRequest::default();
    (request.from, request.because) = (source.into(), Some("the value `founding`".into()));
    begin(context, request, false, " for").await
}

async fn begin(
    context: &Context<'_>,
    mut request: NewClusterRequest,
    is_dry_run: bool,
    then: &str,
) -> Result<(), Problem> {
    let settings = context.settings()?;
    let executor = context.executor(node_config_with_keys(settings)?).await?;
    request.by = operator_name();
    request.seats.clone_from(&settings.seats);
    request.bucket.clone_from(&settings.bucket);
    request.data_dir.clone_from(&settings.data_dir);
    request.conflict = context.factory.conflict(settings).await;
    let other = source_in_bucket(context, &request.from).await?;
    let output = context.output;
    let notices = |text: &str| render::notice(text, output);
    let founder = Founder::new(executor, other, request, &notices);
    let mut plan = founder.plan().await?;
    render::warnings(&plan.warnings, output);
    if !is_dry_run {
        plan = founder.execute(plan).await?;
    }
    let (revision, members) = (plan.revision, members(&settings.seats));
    let result = if plan.is_begun() {
        format!("this cluster was already begun with revision {revision}{then} this node")
    } else if is_dry_run {
        format!(
            "dry run, nothing was changed: a new cluster of {members} would begin with revision {revision}"
        )
    } else {
        format!("a new cluster of {members} begins with revision {revision}{then} each node")
    };
    render::message_after_warnings(&result, &plan.warnings, output);
    Ok(())
}

/// An executor for the bucket and the prefix in `from`; `None` for a local file.
async fn source_in_bucket(context: &Context<'_>, from: &str) -> Result<Option<Executor>, Problem> {
    let Some(url) = StoreUrl::parse(from) else { return Ok(None) };
    let settings = context.settings()?.at(&url);
    let executor =
        Executor::new(context.factory.ports(&settings).await?, node_config_with_keys(&settings)?);
    Ok(Some(executor.with_progress(context.progress.clone())))
}
