//! Verbs that reach etcd and the stores themselves if no agent runs: `save` and `create-table`. Also
//! functions by which other verbs find the cluster and read its records.

use super::{
    Context,
    agent::{node_config, node_config_with_keys},
    direct::connection::{self, expect_status},
    progress::with_progress,
};
use crate::{
    cli::operator_commands,
    config::{Settings, is_workstation},
    interrupted::unless_interrupted,
    local::{
        AgentRequest, ReplyDocument, SavedDocument,
        client::{ask_if_there, is_served},
        documents::StatusDocument,
    },
    render,
};
use agent_ports::{object_store::StoreError, store_url::StoreUrl};
use agent_runtime::{
    commands::{
        catalog::{LazyCatalog, SnapshotCatalog},
        stores::{discover, failed, read_cluster_record, succeeded, wrong_outcome},
    },
    driver::{Executor, perform},
    exit::{Code, Problem},
};
use protocol::{
    lock::LockKind,
    manifest::{Manifest, SnapshotTrigger},
    observation::PersistentState,
    registry::ClusterRecord,
    snapshot_checks,
    turn::{DataEffect, Effect, Outcome, SaveRequest},
    wire::Keys,
};

/// Saves a snapshot through the agent or, if none runs, directly from this node's etcd. A `timer` need not do
/// anything while an agent runs, because the agent saves regularly.
pub(super) async fn save(context: &Context<'_>, timer: bool) -> Result<(), Problem> {
    if timer && is_served(&context.socket()).await? {
        render::message(
            "skipped: an agent is running here and saves on its own schedule",
            context.output,
        );
        return Ok(());
    }
    let socket = context.socket();
    let status = async || {
        ask_if_there::<StatusDocument>(&socket, &AgentRequest::Status).await.ok().flatten()
    };
    let progress = async || {
        let members = status().await?.overview.members;
        members
            .into_iter()
            .find(|it| context.settings().is_ok_and(|own| own.name == it.name))?
            .progress
    };
    let saved = ask_if_there::<ReplyDocument>(&socket, &AgentRequest::Save);
    if let Some(reply) = with_progress(saved, progress, context.output).await? {
        let Err(problem) = operator_commands::show_reply(context, reply) else { return Ok(()) };
        return Err(if is_bucket_silent(context, &problem).await {
            Problem { code: Code::StoreUnreachable, ..problem }
        } else {
            problem
        });
    }
    let settings = context.settings()?;
    let work = async {
        let executor = context.executor(node_config_with_keys(settings)?).await?;
        match discover(&executor).await? {
            Some(uid) => {
                let manifest = save_directly(settings, &executor, uid).await?;
                render::saved(&SavedDocument::from(&manifest), context.output);
            }
            None => render::message(&export_directly(context, &executor).await?, context.output),
        }
        Ok(())
    };
    let done = "`requorum snapshot ls` shows whether it was saved";
    unless_interrupted(work, done).await
}

/// Saves a snapshot for another command, and returns the key of its manifest.
pub(super) async fn save_silently(
    context: &Context<'_>,
    SnapshotCatalog { executor, uid, .. }: &SnapshotCatalog,
) -> Result<String, Problem> {
    match ask_if_there::<ReplyDocument>(&context.socket(), &AgentRequest::Save).await? {
        Some(ReplyDocument { saved: Some(saved), .. }) => Ok(saved.key),
        Some(reply) => Err(Problem::new(
            Code::Failed,
            "nothing was changed, because no snapshot could be saved",
        )
        .because(reply.sentence)
        .next("requorum save")),
        None => Ok(save_directly(context.settings()?, executor, uid.into()).await?.key()),
    }
}

/// Whether a save failed because the bucket can't be used. The agent's reply does not distinguish that from an etcd failure.
async fn is_bucket_silent(context: &Context<'_>, problem: &Problem) -> bool {
    let Some(settings) = context.settings().ok().filter(|_| problem.code == Code::Failed) else {
        return false;
    };
    let Ok(ports) = context.factory.ports(settings).await else { return false };
    let read = ports.store.tail(&Keys::cluster_json(&settings.prefix), 1).await;
    matches!(read, Err(StoreError::Unavailable(_) | StoreError::Missing(_)))
}

/// Saves only the plain file `snapshot.db`, as `etcdadm` did, because no agent ever made records of this
/// cluster.
async fn export_directly(context: &Context<'_>, executor: &Executor) -> Result<String, Problem> {
    let settings = context.settings()?;
    if !settings.export {
        return Err(not_founded(settings, executor.known_cluster().await.as_deref()));
    }
    connection::own_running(context).await?;
    let exported = executor.snapshots.export_unrecorded().await;
    let revision = exported.map_err(|failure| failed(failure, "the save"))?;
    let key = Keys::exported_snapshot(&settings.prefix);
    Ok(format!("saved {}, revision {revision}", StoreUrl::new(&settings.bucket, &key)))
}

async fn save_directly(
    settings: &Settings,
    executor: &Executor,
    uid: String,
) -> Result<Manifest, Problem> {
    let ctrl = read_cluster_record(executor, uid.clone())
        .await?
        .ok_or_else(|| registry_lost(executor, settings, &uid))?;
    let seat = ctrl.seat_named(&settings.name).ok_or_else(|| {
        Problem::new(Code::Foreign, format!("the cluster has no member named {}", settings.name))
            .next("check ETCD_NAME and ETCDADM_CLUSTER_SNAPSHOTS_S3_URI")
    })?;
    check_incarnation(executor, &ctrl).await?;
    let effect_context =
        perform::EffectContext { uid: Some(ctrl.uid.clone()), seat_id: Some(seat.id) };
    let source_keys = ctrl.source.as_ref().and_then(|source| source.live_keys);
    let source_manifest = ctrl.source.as_ref().and_then(snapshot_checks::source_manifest);
    let adopted = ctrl.adopted.clone();
    let (export, spares_foreign) = (settings.export, ctrl.began_empty());
    let whole = SaveRequest::whole(SnapshotTrigger::Hand, ctrl.inc);
    let save = SaveRequest {
        peers: Some(ctrl.peers_of(seat.id)),
        export,
        keeps_foreign_file: spares_foreign,
        source_keys,
        source_manifest,
        adopted,
        ..whole
    };
    let effect = Effect::Data(DataEffect::Save(Box::new(save)));
    let saved = succeeded(executor.perform(&effect_context, &effect).await, "the save")?;
    let Outcome::Saved(manifest) = saved else { return Err(wrong_outcome(&saved)) };
    Ok(manifest)
}

/// Checks that this node's etcd belongs to the current incarnation of the cluster. Otherwise its snapshot
/// must not be stored there.
async fn check_incarnation(executor: &Executor, ctrl: &ClusterRecord) -> Result<(), Problem> {
    let answer = executor.ports.etcd.probe(&executor.endpoint().await).await;
    let status = expect_status(answer, &executor.config.client_url)?;
    if Some(status.cluster_id) == ctrl.cluster_id {
        return Ok(());
    }
    Err(Problem::new(
        Code::Foreign,
        "this node's etcd does not belong to the current incarnation of the cluster",
    )
    .because(format!("it belongs to etcd cluster {}", status.cluster_id))
    .next("requorum reconfigure"))
}

/// An executor for the stores, and the uid of this machine's cluster; `None` if no cluster was founded yet.
pub(super) async fn open_cluster(
    context: &Context<'_>,
    settings: &Settings,
    state: &PersistentState,
) -> Result<Option<(Executor, String)>, Problem> {
    let executor = Executor::new(context.factory.ports(settings).await?, node_config(settings));
    let uid = match state.uid.clone() {
        Some(uid) => Some(uid),
        None => discover(&executor).await?,
    };
    Ok(uid.map(|uid| (executor, uid)))
}

/// Like [`open_cluster`], for commands that need a cluster. Also returns this machine's state.
pub(super) async fn open_founded_cluster(
    context: &Context<'_>,
    settings: &Settings,
) -> Result<(Executor, String, PersistentState), Problem> {
    let state = context.factory.machine(settings).memory().await.map_err(|error| {
        Problem::new(Code::Failed, "the agent's stored state on this machine can't be read")
            .because(error)
    })?;
    let opened = open_cluster(context, settings, &state).await?;
    opened.map(|(executor, uid)| (executor, uid, state)).ok_or_else(|| not_founded(settings, None))
}

impl<'a> Context<'a> {
    /// The snapshots of this node's cluster. A workstation reads the bucket alone.
    pub(super) async fn catalog(&self) -> Result<SnapshotCatalog, Problem> {
        let settings = self.settings()?;
        let executor = self.executor(node_config_with_keys(settings)?).await?;
        let catalog = if is_workstation(&self.values) {
            SnapshotCatalog::of_bucket(executor)
                .await?
                .ok_or_else(|| not_founded(settings, None))?
        } else if let Some(uid) = discover(&executor).await? {
            let opened = SnapshotCatalog::open(executor.clone(), uid.clone()).await?;
            opened.ok_or_else(|| registry_lost(&executor, settings, &uid))?
        } else {
            return Err(not_founded(settings, executor.known_cluster().await.as_deref()));
        };
        let output = self.output;
        Ok(catalog.with_notices(move |text| render::notice(text, output)))
    }

    /// Like [`Self::catalog`], for commands that may not need the stores.
    pub(super) fn lazy_catalog(&'a self) -> LazyCatalog<'a> {
        LazyCatalog::new(|| Box::pin(self.catalog()))
    }
}

/// The stores have no cluster under the prefix. If this machine belongs to one (`known`), no new cluster may be
/// founded.
pub(super) fn not_founded(settings: &Settings, known: Option<&str>) -> Problem {
    let place = settings.store_url();
    match known {
        Some(uid) => {
            let text = format!("the record of cluster {uid}, to which this machine belongs, is not under {place}");
            Problem::new(Code::Failed, text).next(super::azure::or(
                settings,
                "check ETCDADM_CLUSTER_SNAPSHOTS_S3_URI and AZURE_STORAGE_ACCOUNT",
                "check ETCDADM_CLUSTER_SNAPSHOTS_S3_URI, REQUORUM_TABLE and AWS_REGION",
            ))
        }
        None => Problem::new(Code::Failed, format!("there is no cluster under {place}")).next(
            "check ETCDADM_CLUSTER_SNAPSHOTS_S3_URI; if it is right, `requorum agent` on every node adopts a running \
             etcd, and `requorum agent --bootstrap` creates a new, empty cluster",
        ),
    }
}

/// The bucket names a cluster that the lock table does not have. The table was lost or is another one, so no
/// new cluster may be founded.
pub(super) fn registry_lost(executor: &Executor, settings: &Settings, uid: &str) -> Problem {
    let address = executor.ports.registry.address(uid);
    if address.kind == LockKind::S3 {
        let key = Keys::lock(&settings.prefix, &address.partition(uid));
        let text = format!(
            "the lock table of cluster {uid} is missing: {}",
            StoreUrl::new(&settings.bucket, &key)
        );
        return Problem::new(Code::StoreUnreachable, text)
            .next("restore its latest version from the bucket's old versions or a backup");
    }
    Problem::new(
        Code::StoreUnreachable,
        format!(
            "the bucket names cluster {uid}, but the lock table {} has no record of it",
            settings.table
        ),
    )
    .next("restore the table from its backup, or check REQUORUM_TABLE and AWS_REGION")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::parse_settings;

    #[test]
    fn a_mistyped_prefix_is_suspected_before_a_new_cluster_is_begun() {
        let env = [
            ("ETCD_NAME", "a"),
            ("ETCD_INITIAL_CLUSTER", "a=http://127.0.0.1:2380"),
            ("ETCD_ADVERTISE_CLIENT_URLS", "http://127.0.0.1:2379"),
            ("ETCD_DATA_DIR", "/var/lib/etcd"),
            ("ETCDADM_CLUSTER_SNAPSHOTS_S3_URI", "s3://bucket/mistyped"),
            ("REQUORUM_INSTANCE", "i-1"),
        ];
        let env = env.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let settings = parse_settings(&env).expect("valid");
        let told = |known| {
            let problem = not_founded(&settings, known);
            assert!(problem.sentence.contains("s3://bucket/mistyped"), "{problem}");
            problem.next.unwrap_or_default()
        };
        let first = "check ETCDADM_CLUSTER_SNAPSHOTS_S3_URI";
        assert!(told(None).starts_with(first) && told(None).contains("--bootstrap"));
        assert!(told(Some("uid")).starts_with(first) && !told(Some("uid")).contains("--bootstrap"));
    }
}
