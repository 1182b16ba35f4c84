//! The verb `pod`, and what an agent in the pod of a StatefulSet does before it runs (docs/protocol/pods.md).

use super::{Context, agent::node_config, direct::connection, restore::new_cluster};
use crate::{
    config::{
        Settings,
        pod::{self, Founding, Pod},
    },
    render,
};
use agent_runtime::{
    commands::stores::{discover, failed},
    exit::{Code, Problem},
};
use std::{future::pending, path::Path, time::Duration};
use tokio::time::sleep;

const POLL: Duration = Duration::from_millis(100);
const RETRY: Duration = Duration::from_secs(1);

#[derive(Debug, clap::Subcommand)]
pub(crate) enum PodVerb {
    /// For the init container: give the volume an id, and install the gate and the agent's settings
    Prepare {
        /// Name of the pod's PersistentVolumeClaim
        claim: String,
    },
    /// Let etcd start although the volume has signed off and the lock table does not answer
    StartWithoutStores {
        /// Confirm that no other volume has taken this seat; if one has, there may be two clusters
        #[arg(long, required = true)]
        no_other_volume: bool,
    },
    /// Let a volume that has not signed off go on with its member under a new claim
    KeepVolume {
        /// Confirm that no copy of this volume is in use; if one is, writes may be lost
        #[arg(long, required = true)]
        no_other_volume: bool,
    },
}

pub(super) async fn run(context: &Context<'_>, verb: &PodVerb) -> Result<(), Problem> {
    let outside = || {
        Problem::new(Code::Usage, format!("{} is not set", pod::DIR))
            .next("run this in a pod of the chart")
    };
    let pod = crate::config::pod_of(&context.values).ok_or_else(outside)?;
    let text = match verb {
        PodVerb::Prepare { claim } => prepare(context, &pod, claim).await?,
        PodVerb::StartWithoutStores { .. } => {
            let removed = context.factory.machine(context.settings()?).mark_sign_off(None).await;
            removed.map_err(|why| failed(why.into(), "removing the marker of the sign-off"))?;
            "the sign-off no longer holds etcd back; if it has not started in half a minute, its log says why".into()
        }
        PodVerb::KeepVolume { .. } => keep_volume(context, &pod).await?,
    };
    render::message(&text, context.output);
    Ok(())
}

/// The claim's UID is read at each start of the pod, because a copy of the volume would have a stored one too.
async fn prepare(context: &Context<'_>, pod: &Pod, claim: &str) -> Result<String, Problem> {
    let claim = context.factory.claim(claim).await.map_err(|why| {
        let problem = Problem::new(Code::Failed, format!("the claim {claim} can't be read")).because(why);
        problem.next("check that the pod reaches the API server, and that its service account has the chart's role")
    })?;
    let data_dir = context.values.get("ETCD_DATA_DIR").map(|it| Path::new(&it.value));
    let data_dir = data_dir.ok_or_else(|| Problem::new(Code::Usage, "ETCD_DATA_DIR is not set"))?;
    let (sidecar, files) = (&pod.sidecar, pod.sidecar.files());
    let write = || {
        let programs = std::env::current_exe()?.with_file_name("");
        let instance = sidecar.prepare([data_dir, &context.state_dir], &claim.uid, &programs)?;
        let settings = [
            ("REQUORUM_INSTANCE", &*instance.0),
            (pod::CLUSTER, &claim.cluster),
            (pod::NAMESPACE, &claim.namespace),
        ];
        let lines = String::from_iter(settings.map(|(name, value)| format!("{name}={value}\n")));
        std::fs::write(files.runtime_dir.join("environment"), lines).map(|()| instance)
    };
    let instance = write().map_err(unwritable)?;
    Ok(format!("this volume is machine {instance}"))
}

async fn keep_volume(context: &Context<'_>, pod: &Pod) -> Result<String, Problem> {
    let settings = context.settings()?;
    let state = context.factory.machine(settings).memory().await;
    let state = state.map_err(|why| failed(why.into(), "reading the state on this volume"))?;
    let Some(ran) = state.ran.filter(|it| it.instance != settings.instance) else {
        let problem =
            Problem::new(Code::Refused, "no member has run on this volume under another claim");
        return Err(problem.next("run `requorum status`"));
    };
    pod.sidecar
        .keep_id(&settings.state_dir, &settings.instance, &ran.instance)
        .map_err(unwritable)?;
    let (namespace, name) = (&pod.settings.namespace, &pod.name);
    Ok(format!(
        "the next pod on this volume is machine {} again; run `kubectl -n {namespace} delete pod {name}`",
        ran.instance
    ))
}

/// In a pod: waits for etcd's programs, and founds the cluster from a snapshot if the settings say so. Returns whether
/// the agent may create an empty one.
///
/// # Errors
/// The settings are wrong, or that snapshot can't be used.
pub(crate) async fn begin(context: &Context<'_>) -> Result<Option<bool>, Problem> {
    let settings = context.settings()?;
    let Some(pod) = &settings.pod else { return Ok(None) };
    pod.sidecar.restore_id([&settings.data_dir, &settings.state_dir]).map_err(unwritable)?;
    if !pod.sidecar.has_tools() {
        tracing::info!("waits until etcd's container has started and copied its programs");
    }
    while !pod.sidecar.has_tools() {
        sleep(POLL).await;
    }
    let state = context.factory.machine(settings).memory().await;
    if pod.founding == Founding::Never || !state.is_ok_and(|it| it.uid.is_none()) {
        return Ok(Some(false));
    }
    let executor = context.executor(node_config(settings)).await?;
    let is_unused = async || {
        let has_remains =
            executor.has_remains().await.map_err(|why| failed(why, "listing the prefix"))?;
        Ok::<_, Problem>(discover(&executor).await?.is_none() && !has_remains)
    };
    let is_unused = loop {
        match is_unused().await {
            Ok(is_unused) => break is_unused,
            Err(problem) => {
                tracing::warn!("this new volume waits for the bucket: {}", problem.clause())
            }
        }
        sleep(RETRY * 5).await;
    };
    if let (Founding::From(source), true) = (&pod.founding, is_unused) {
        new_cluster::found(context, source).await?;
    }
    Ok(Some(is_unused && pod.founding == Founding::Empty))
}

/// Runs beside the agent of a pod, and returns if that has to start again.
pub(crate) async fn attend(context: &Context<'_>, settings: &Settings) -> Problem {
    let Some(pod) = &settings.pod else { return pending().await };
    let mut lacks_login = settings.user.is_some();
    loop {
        sleep(RETRY).await;
        // The agent's lock and socket are gone too.
        if pod.sidecar.is_emptied(&context.state_dir) {
            return Problem::new(Code::Failed, "the files on this pod's volume were deleted")
                .next("nothing: the kubelet starts the agent again, and the member is replaced or restored");
        }
        lacks_login = lacks_login && !require_login(context).await;
    }
}

/// Turns authentication on, and returns whether it is. An empty cluster has no users, and neither may the snapshot that
/// it begins with.
async fn require_login(context: &Context<'_>) -> bool {
    let Ok((member, _)) = connection::own_running(context).await else { return false };
    let enabled = context.etcd.require_login(&member).await;
    enabled.inspect_err(|error| tracing::debug!(%error, "authentication is not on yet")).is_ok()
}

fn unwritable(why: std::io::Error) -> Problem {
    let problem = Problem::new(Code::Failed, "the pod's volume can't be prepared").because(why);
    problem.next("check that it has room, and that the pod's fsGroup may write to it")
}

/// A pod has no unit that would start its agent.
pub(crate) fn adapt_hint(pod: &Pod, problem: &mut Problem) {
    if problem.code == Code::NoAgent {
        let (namespace, name) = (&pod.settings.namespace, &pod.name);
        problem.next = Some(format!("kubectl -n {namespace} logs {name} -c agent"));
    }
}
