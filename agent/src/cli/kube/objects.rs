//! `kube deleted` and `kube undelete` (docs/reference/kube.md).

use crate::{
    cli::{
        Context,
        confirm::confirm,
        keys::{
            connect, namespace_name,
            past::{Time, time},
        },
        operator_commands::check_texts,
    },
    config::{ApiServer, EtcdOwner, StaticPod, is_workstation},
    local::{AgentRequest, operator_name},
    render,
};
use agent_runtime::{
    commands::keys::{
        kube::{
            encryption::Encryption,
            names::ObjectName,
            selector::Selector,
            storage::Storage,
            undelete::{UndeletePlan, UndeleteRequest},
        },
        past::Sources,
    },
    exit::{Code, Problem},
};
use clap::Args;
use std::path::{Path, PathBuf};

const RECENT: Time = Time::Ago(2 * 3600);
const DAY: Time = Time::Ago(24 * 3600);
/// The flags that stand for the names of objects.
const SELECTING: [&str; 2] = ["selector", "since_revision"];

#[derive(Debug, Args)]
struct CommonFlags {
    /// The namespace of the objects [default: `default` for named objects, else all]
    #[arg(short, long, value_name = "NAME", value_parser = namespace_name)]
    namespace: Option<String>,
    /// Only the deletions of objects with such labels, as in kubectl
    #[arg(short = 'l', long, value_name = "LABELS")]
    selector: Option<Selector>,
    /// Look back to this time, such as 3d or 2026-01-31T12:00:00Z [default: 1d for named objects or a revision, else 2h]
    #[arg(long, value_name = "TIME", value_parser = time)]
    since: Option<Time>,
    /// The API server's prefix in etcd [default: from its manifest, or /registry]
    #[arg(long, value_name = "PREFIX")]
    etcd_prefix: Option<String>,
    /// The API server's encryption configuration [default: from its manifest]
    #[arg(long, value_name = "FILE")]
    encryption_provider_config: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct DeletedFlags {
    #[command(flatten)]
    common: CommonFlags,
    /// Also list objects that controllers manage, such as the pods of a Deployment
    #[arg(long)]
    all: bool,
    /// The default, accepted as in kubectl
    #[arg(short = 'A', long = "all-namespaces", hide = true)]
    _all_namespaces: bool,
}

#[derive(Debug, Args)]
pub(crate) struct UndeleteFlags {
    #[command(flatten)]
    common: CommonFlags,
    /// The objects, as kubectl names them
    #[arg(value_name = "TYPE/NAME", required_unless_present_any = SELECTING, conflicts_with_all = SELECTING)]
    objects: Vec<String>,
    /// Undo all deletions that `kube deleted` lists with this revision or a later one
    #[arg(long, value_name = "N")]
    since_revision: Option<u64>,
    /// Undo the deletion that `kube deleted` lists with this revision [default: the last one]
    #[arg(long, value_name = "N")]
    revision: Option<u64>,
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

impl CommonFlags {
    /// `writes`: the node's own API server has to read the objects, whichever keys the operator has kept.
    fn storage(&self, context: &Context<'_>, writes: bool) -> Result<Storage, Problem> {
        let invalid = |why: String| {
            Problem::new(Code::Usage, "the API server's settings can't be read")
                .because(why)
                .next("correct the file, or pass --etcd-prefix and --encryption-provider-config")
        };
        let etcd = match &context.settings()?.owner {
            EtcdOwner::StaticPod(pod) => &pod.manifest,
            EtcdOwner::Systemd(_) | EtcdOwner::Exec => Path::new(StaticPod::MANIFEST),
        };
        let server = match ApiServer::beside(etcd) {
            _ if is_workstation(&context.values) => None,
            Err(_) if self.etcd_prefix.is_some() => None,
            read => read.map_err(invalid)?,
        };
        let own = server.as_ref().and_then(ApiServer::encryption_file);
        let is_known = server.is_some()
            && self.etcd_prefix.is_none()
            && own.as_ref().is_none_or(|it| it.exists());
        let file =
            self.encryption_provider_config.clone().filter(|_| !(writes && is_known)).or(own);
        if self.encryption_provider_config.is_some() && self.encryption_provider_config != file {
            let text = "using the encryption configuration of this node's API server, which has to read the objects";
            render::notice(text, context.output);
        }
        let encryption = match file {
            None => server.as_ref().map(|_| Encryption::default()),
            Some(file) => {
                let read = agent_ports::limits::read_text(&file)
                    .map_err(|why| why.to_string())
                    .and_then(|it| Encryption::parse(&ApiServer::parse_config(&it)?));
                Some(read.map_err(|why| invalid(format!("{}: {why}", file.display())))?)
            }
        };
        let prefix = self.etcd_prefix.as_deref().or_else(|| server.as_ref()?.etcd_prefix());
        Ok(Storage::new(prefix.unwrap_or("/registry"), encryption).selecting(self.selector.clone()))
    }

    fn request(
        &self,
        context: &Context<'_>,
        flags: &UndeleteFlags,
    ) -> Result<UndeleteRequest, Problem> {
        let names = ObjectName::parse_all(&flags.objects).ok_or_else(|| {
            Problem::new(Code::Usage, "invalid name of an object")
                .next("write TYPE/NAME, such as deploy/web")
        })?;
        let namespace = if names.is_empty() { "" } else { "default" };
        let namespace = self.namespace.as_deref().unwrap_or(namespace).into();
        let since = match self.since {
            Some(time) => vec![time],
            None if names.is_empty() && flags.since_revision.is_none() => vec![RECENT],
            None => vec![RECENT, DAY],
        };
        let since = since.into_iter().map(|it| it.unix(context)).collect();
        let UndeleteFlags { revision, since_revision, .. } = *flags;
        Ok(UndeleteRequest { names, namespace, since, revision, since_revision })
    }
}

pub(super) async fn deleted(context: &Context<'_>, flags: &DeletedFlags) -> Result<(), Problem> {
    let common = &flags.common;
    let (storage, catalog) = (common.storage(context, false)?, context.lazy_catalog());
    let live = connect(context, &storage.keys()).await.map(|it| it.keys);
    let (sources, since) = (
        Sources::new(storage.keys(), live, &catalog),
        common.since.unwrap_or(RECENT).unix(context),
    );
    render::deleted(
        &sources.deleted(&storage, common.namespace.as_deref(), since, flags.all).await?,
        context.output,
    );
    Ok(())
}

pub(super) async fn undelete(context: &Context<'_>, flags: &UndeleteFlags) -> Result<(), Problem> {
    let (common, output) = (&flags.common, context.output);
    let (storage, catalog) = (common.storage(context, true)?, context.lazy_catalog());
    let connection = connect(context, &storage.keys()).await;
    let sources = Sources::new(storage.keys(), connection.clone().map(|it| it.keys), &catalog);
    let because = flags.because.clone().unwrap_or_default();
    check_texts(&AgentRequest::Pause { because: because.clone() })?;
    let plan = UndeletePlan::new(&sources, &storage, &common.request(context, flags)?).await?;
    plan.check()?;
    let planned = plan.document(flags.dry_run);
    render::undelete_plan(&planned, output);
    if flags.dry_run || planned.objects.is_empty() {
        render::undeleted(&planned, &planned, output);
        return Ok(());
    }
    if !flags.yes {
        confirm("write these objects?", "nothing was written", output).await?;
    }
    connection?.check(&storage.keys()).await?;
    let (done, failure) = plan.execute(&sources, &storage, operator_name(), &because).await?;
    render::undeleted(&done, &planned, output);
    failure.map_or(Ok(()), Err)
}
