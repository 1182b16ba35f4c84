//! Puts the parts of an agent together, tests its stores, and answers the gate of a pod beside it.

use super::factory::RealPortFactory;
use crate::{
    cli::{self, Context, PortFactory as _},
    config::{self, EtcdOwner, Settings, flags::Flags},
};
use agent_aws::webhook::HttpWebhook;
use agent_host::{
    etcd::tls::expiry::PemFiles,
    pod::{answers, files::GateFiles},
    process::{pruner::PruneCommand, rehearser::RehearseCommand},
    systemd::notify::Notify,
};
use agent_ports::{machine::Machine, object_store::StoreError, pruner::Pruner};
use agent_runtime::{
    driver::run::AgentParts,
    driver::{
        Ports,
        background::{BackgroundSettings, WebhookTarget},
        store_probe,
    },
    exit::Problem,
};
use std::{convert::Infallible, path::PathBuf, sync::Arc, time::Duration};

pub(super) async fn run(
    context: &Context<'_>,
    factory: &RealPortFactory,
    flags: &Flags,
    bootstrap: bool,
    create_table: bool,
) -> Result<(), Problem> {
    let settings = &context.settings.clone()?;
    let agent = async {
        let watchdog = Arc::new(Notify::default());
        let bootstrap = cli::pod::begin(context).await?.unwrap_or(bootstrap);
        let (ports, proven) = proven_ports(settings, factory, create_table).await?;
        let background = background(settings, flags, factory).await?;
        let parts = AgentParts {
            watchdog: Some(watchdog),
            requests: Some(factory.stores.requests.clone()),
            unit: settings.owner.kind().unit(),
            rehearser: Some(Arc::new(RehearseCommand::new(flags.as_environment()))),
            node_checks: Some(cli::node_checks(Arc::new(factory.clone()), settings)),
        };
        cli::agent::run(settings, &context.values, ports, bootstrap, proven, background, parts)
            .await
    };
    let files = match (&settings.pod, &settings.owner) {
        (Some(pod), _) => pod.sidecar.files(),
        (None, EtcdOwner::StaticPod(pod)) => update_gate(settings, pod.files(&settings.state_dir)),
        (None, EtcdOwner::Exec | EtcdOwner::Systemd(_)) => return agent.await,
    };
    tokio::select! {
        done = agent => done,
        never = serve_gate(context, settings, files) => match never {},
        problem = cli::pod::attend(context, settings) => Err(problem),
    }
}

/// Gives a static pod the gate of this version for its next container.
fn update_gate(settings: &Settings, files: GateFiles) -> GateFiles {
    let instance = config::named_instance(settings);
    let own = std::env::current_exe();
    if let Err(error) = own.and_then(|own| files.install(&own.with_file_name(""), instance)) {
        tracing::warn!(%error, "cannot update the gate of etcd's pod");
    }
    files
}

async fn serve_gate(context: &Context<'_>, settings: &Settings, files: GateFiles) -> Infallible {
    loop {
        let decide = async || cli::decide_for_pod(context, settings).await;
        let Err(error) = answers::serve(&files, &settings.data_dir, decide).await;
        tracing::warn!(%error, "cannot answer the gate of etcd's pod, which decides alone meanwhile");
        tokio::time::sleep(Duration::from_secs(60)).await;
    }
}

async fn background(
    settings: &Settings,
    flags: &Flags,
    factory: &RealPortFactory,
) -> Result<BackgroundSettings, Problem> {
    let of_etcd = |names: &[&str]| -> Vec<PathBuf> {
        let set =
            settings.etcd_environment.iter().filter(|(name, _)| names.contains(&name.as_str()));
        set.map(|(_, file)| file.into()).collect()
    };
    let mut chains = of_etcd(&[
        "ETCD_CERT_FILE",
        "ETCD_CLIENT_CERT_FILE",
        "ETCD_PEER_CERT_FILE",
        "ETCD_PEER_CLIENT_CERT_FILE",
    ]);
    let mut authorities = of_etcd(&["ETCD_TRUSTED_CA_FILE", "ETCD_PEER_TRUSTED_CA_FILE"]);
    if let Some(certificates) = settings.certificates.clone() {
        chains.extend(certificates.own.map(|(certificate, _)| certificate));
        authorities.push(certificates.ca);
    }
    if let Some(flaw) = settings.webhook.as_ref().and_then(|webhook| webhook.flaw.as_ref()) {
        tracing::warn!("{flaw}");
    }
    let pruner = PruneCommand { variables: flags.as_environment() };
    Ok(BackgroundSettings {
        bucket: factory.bucket(settings).await?,
        pruner: settings.prunes.then(|| Arc::new(pruner) as Arc<dyn Pruner>),
        timers: settings.timers,
        old_members: factory.old_members(settings),
        keep_old: settings.keep_old,
        certificates: Arc::new(PemFiles { chains, authorities }),
        webhook: settings.webhook.clone().map(|webhook| WebhookTarget {
            receiver: Arc::new(HttpWebhook { url: webhook.url, proxy: settings.proxy.clone() }),
            template: webhook.template,
            cluster: settings.store_url().to_string(),
        }),
    })
}

/// The ports of an agent, and whether both stores are known to honour conditional writes.
async fn proven_ports(
    settings: &Settings,
    factory: &RealPortFactory,
    create_table: bool,
) -> Result<(Ports, bool), Problem> {
    let ports = factory.ports(settings).await?;
    ports.snapshots.tools().await.map_err(|error| cli::agent::no_tools(&error))?;
    factory.unit(settings).await.map_err(|error| cli::agent::not_owned(settings, &error))?;
    if let Err(error) = ports.snapshots.clear_scratch().await {
        tracing::warn!(%error, "cannot remove a previous agent's temporary files from the data directory");
    }
    if create_table {
        cli::lock::create_table_if_needed(&ports.registry).await?;
    }
    match prove_conditions(settings, &ports).await {
        Ok(proven) => Ok((ports, proven)),
        Err(problem) if has_run(&*ports.machine).await => {
            // the agent keeps its etcd running whatever the stores answer (docs/protocol/starting-etcd.md#boot-rule), and
            // does nothing else until it has tested them itself
            tracing::warn!(
                cause = problem.cause,
                "the agent only keeps etcd running: {}",
                problem.sentence
            );
            Ok((ports, false))
        }
        Err(problem) => Err(problem),
    }
}

/// Whether this machine ever ran a member.
async fn has_run(machine: &dyn Machine) -> bool {
    machine.memory().await.is_ok_and(|memory| memory.ran.is_some())
}

/// Whether both stores honour conditional writes; `false` if one does not answer. Then the agent repeats the
/// test while it runs, and does not act on the cluster before.
async fn prove_conditions(settings: &Settings, ports: &Ports) -> Result<bool, Problem> {
    match store_probe::probe(&*ports.store, &settings.prefix, &ports.registry, &settings.instance)
        .await
    {
        Ok(()) => Ok(true),
        Err(store_probe::ProbeError::Unknown(StoreError::Unavailable(error))) => {
            tracing::warn!(
                error,
                "a store does not answer; until it does, the agent only keeps etcd running"
            );
            Ok(false)
        }
        Err(error) => Err(cli::agent::unproven(&error)),
    }
}
