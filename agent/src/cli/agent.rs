//! The verb `agent`: locks the state directory, opens the socket, and runs the agent's loop until a signal
//! comes.
//!
//! The functions that describe why an agent can't start are here too, because `doctor` reports the same.

use crate::{
    bundle::saving::BundleSaver,
    config::{EtcdOwner, Settings, SourcedValues, boot_id},
    local::{
        http::StatusPages,
        server::{self, StatusSource},
    },
    render,
};
use agent_ports::{object_store::StoreError, service::NotOwned, snapshots::SnapshotError};
use agent_runtime::{
    commands::stores::store_problem,
    driver::{
        Executor, NodeConfig, Ports,
        background::{self, BackgroundSettings},
        messages::AgentMessage,
        run::{Agent, AgentParts},
        snapshot::keys::SnapshotKeys,
        store_probe::{ProbeError, ProbedStore},
    },
    exit::{Code, Problem},
    report::bundle::BundleDocument,
};
use protocol::{
    cluster::Nonce,
    coordinator::{CheckPolicy, Policy},
    observation::{Identity, MemberLocation},
};
use std::{fs::File, path::PathBuf, time::Duration};
use tokio::{
    net::TcpListener,
    signal::unix::{SignalKind, signal},
    sync::{mpsc, oneshot},
};

/// Creates the state directory and locks it, so that no second agent runs with it.
///
/// # Errors
/// [`Code::Held`] if another agent runs here.
pub(crate) fn lock_state_dir(settings: &Settings) -> Result<File, Problem> {
    let dir = &settings.state_dir;
    let cannot = |error: std::io::Error| {
        Problem::new(Code::Usage, format!("REQUORUM_STATE_DIR {} can't be used", dir.display()))
            .because(error)
            .next("let this user write to it; if its volume is full or read-only, repair that")
    };
    std::fs::create_dir_all(dir).map_err(cannot)?;
    let file = File::create(dir.join("lock")).map_err(cannot)?;
    rustix::fs::flock(&file, rustix::fs::FlockOperation::NonBlockingLockExclusive).map_err(
        |_| {
            Problem::new(
                Code::Held,
                format!("another agent is already running with {}", dir.display()),
            )
            .next("requorum status")
        },
    )?;
    Ok(file)
}

/// etcd's tools are missing or too old.
pub(crate) fn no_tools(error: &SnapshotError) -> Problem {
    Problem::new(Code::Usage, "etcd's tools on this machine can't be used for a restore")
        .because(error)
        .next("install etcd, etcdctl and etcdutl 3.5.13 or newer, or set REQUORUM_ETCD_DIR. Under kubeadm they are copied from etcd's pod: run `requorum setup`, and start the kubelet. In a StatefulSet they come from the value `etcd.image`")
}

/// An agent can't control etcd, or can't check that it does. Either way it must not start.
pub(crate) fn not_owned(settings: &Settings, error: &NotOwned) -> Problem {
    let (says, next) = settings.owner.kind().advice(&Err(NotOwned::Unfit(error.to_string())));
    Problem { next, ..Problem::new(Code::Usage, says).because(error) }
}

/// The test of conditional writes failed. With a store that ignores conditions two agents could become
/// leader, so no agent works with it.
pub(crate) fn unproven(error: &ProbeError) -> Problem {
    match error {
        ProbeError::Unknown(error @ StoreError::Unsupported(_)) => {
            let text =
                "this store does not support conditional writes, which the agent requires";
            let next = "use a store with If-Match and If-None-Match: docs/reference/stores.md#tested-stores";
            Problem::new(Code::StoreUnconditional, text).because(error).next(next)
        }
        ProbeError::Unknown(error) => store_problem("a store", error),
        ProbeError::NotAtomic { .. } => Problem::new(
            Code::StoreUnconditional,
            "the bucket can't hold the lock table",
        )
        .because(error)
        .next("use another store, or keep the lock table elsewhere: docs/reference/lock-table.md#if-the-bucket-is-not-atomic"),
        ProbeError::Global { .. } => {
            Problem::new(Code::StoreUnconditional, "global tables are not supported")
                .because(error)
                .next("delete the table's replicas, and set the same AWS_REGION on all nodes")
        }
        ProbeError::Broken { by, .. } => {
            let next = match by {
                ProbedStore::ObjectStore => "use a store that honours If-Match and If-None-Match",
                ProbedStore::Registry => {
                    "use DynamoDB, or a server that honours ConditionExpression in transactions too"
                }
            };
            let text = "the agent can't use a store that ignores conditions";
            Problem::new(Code::StoreUnconditional, text).because(error).next(next)
        }
    }
}

/// Runs until SIGTERM or SIGINT. etcd keeps running afterwards.
///
/// # Errors
/// Why the agent could not start.
pub(crate) async fn run(
    settings: &Settings,
    values: &SourcedValues,
    ports: Ports,
    bootstrap: bool,
    proven: bool,
    background: BackgroundSettings,
    parts: AgentParts,
) -> Result<(), Problem> {
    let node_config = node_config_with_keys(settings)?;
    let socket = settings.state_dir.join("agent.sock");
    let listener = server::bind(&socket).map_err(|error| {
        Problem::new(Code::Usage, format!("the socket {} can't be opened", socket.display()))
            .because(error)
    })?;
    let (messages, inbox) = mpsc::channel::<AgentMessage>(16);
    let policy = Policy { bootstrap, proven, ..policy(settings, &ports, &node_config) };
    let messages = background::with_probes(
        messages,
        Executor::new(ports.clone(), node_config.clone()),
        &policy,
    );
    let service = ports.service.clone();
    let identity =
        Identity { signed_off: ports.machine.read_sign_off().await, ..identity(settings) };
    let agent = Agent::new(policy, identity, ports, node_config, parts);
    let source = StatusSource::of(messages.clone(), agent.executor());
    tokio::spawn(server::serve(listener, source.clone()));
    if let Some(address) = settings.listen.clone() {
        tokio::spawn(listen(address, StatusPages { source, metrics: render::metrics_text }));
    }
    let (stop, stopped) = oneshot::channel();
    tokio::spawn(async move {
        wait_for_signal().await;
        // fails only if the agent has ended already
        stop.send(()).ok();
    });
    tracing::info!(name = settings.name, instance = %settings.instance, "agent starting");
    if matches!(settings.owner, EtcdOwner::StaticPod(_)) {
        agent.executor().show_bundle(BundleDocument::default());
    }
    let mut tasks = background::start(agent.executor(), messages, background);
    if let Some(saver) = BundleSaver::new(settings, values) {
        tasks.spawn(saver.run(agent.executor()));
    }
    agent.run(inbox, stopped).await;
    tasks.shutdown().await;
    drop(std::fs::remove_file(&socket));
    tracing::info!(
        "agent stopped{}",
        if service.has_container_ended() { "" } else { "; etcd keeps running" }
    );
    Ok(())
}

/// A port that is taken, or an address that the machine does not have yet, must not block the agent.
async fn listen(address: String, pages: StatusPages) {
    let mut has_warned = false;
    loop {
        match TcpListener::bind(&address).await {
            Ok(listener) => return pages.serve(listener).await,
            Err(error) if !std::mem::replace(&mut has_warned, true) => {
                tracing::warn!(address, %error, "cannot serve /metrics at REQUORUM_LISTEN; retrying");
            }
            Err(_) => {}
        }
        tokio::time::sleep(Duration::from_secs(5)).await;
    }
}

async fn wait_for_signal() {
    let (Ok(mut term), Ok(mut int)) =
        (signal(SignalKind::terminate()), signal(SignalKind::interrupt()))
    else {
        return std::future::pending().await;
    };
    tokio::select! {
        _ = term.recv() => {}
        _ = int.recv() => {}
    }
}

/// The policy of an agent that founds no cluster, and whose stores are tested.
pub(super) fn policy(settings: &Settings, ports: &Ports, node: &NodeConfig) -> Policy {
    Policy {
        timers: settings.timers,
        mode: settings.mode,
        threshold: settings.threshold,
        restart_means: settings.restart_means,
        min_members: settings.min_members,
        max_loss: settings.max_loss,
        exports: settings.export,
        prepares: settings.prepares,
        confirms_early: settings.confirms_early,
        slows: settings.slows,
        cloud: settings.cloud,
        joins: settings.joins,
        seats: settings.seats.clone(),
        replaces_early: settings.replaces_early,
        survivor_first: settings.survivor_first,
        stores: ports.registry.access(),
        checks: Some(CheckPolicy {
            interval: settings.rehearsal_interval,
            keys: node.snapshot_keys.fingerprints(),
            of_node: true,
        }),
        pod: settings.pod.as_ref().map(|pod| pod.settings.clone()),
        bootstrap: false,
        proven: true,
        observes: false,
    }
}

pub(super) fn identity(settings: &Settings) -> Identity {
    let seat = settings.own_seat();
    // agents compare this text, so a slash at the end must not make a difference
    let data_dir = settings.data_dir.components().collect::<PathBuf>().display().to_string();
    Identity {
        location: seat.map(|seat| MemberLocation { data_dir, peer_url: seat.peer_url.clone() }),
        boot_id: boot_id(),
        instance: settings.instance.clone(),
        nonce: Nonce(uuid::Uuid::new_v4().to_string()),
        name: settings.name.clone(),
        signed_off: None,
    }
}

/// The configuration of this node with the keys that decrypt snapshots, for whatever saves or restores them.
///
/// # Errors
/// [`Code::Usage`]: the identity file can't be read, or does not decrypt what is encrypted for the
/// recipients.
pub(super) fn node_config_with_keys(settings: &Settings) -> Result<NodeConfig, Problem> {
    let node_config = node_config(settings);
    let Some(file) = &settings.snapshot_keys.identity_file else { return Ok(node_config) };
    let proven = node_config.snapshot_keys.clone().with_identity_file(file);
    let snapshot_keys = proven.map_err(|why| {
        let file = file.display();
        let text = format!(
            "REQUORUM_SNAPSHOT_IDENTITY_FILE {file} can't decrypt the snapshots of this node"
        );
        let recipient =
            format!("put the right identity into that file; for a new key, add what `age-keygen -y {file}` prints to \
                     REQUORUM_SNAPSHOT_RECIPIENTS");
        Problem::new(Code::Usage, text).because(why).next(recipient)
    })?;
    Ok(NodeConfig { snapshot_keys, ..node_config })
}

/// The configuration of this node without the keys that decrypt snapshots.
pub(super) fn node_config(settings: &Settings) -> NodeConfig {
    let seat = settings.own_seat();
    NodeConfig {
        prefix: settings.prefix.clone(),
        name: settings.name.clone(),
        instance: settings.instance.clone(),
        client_url: seat.map(|seat| seat.client_url.clone()).unwrap_or_default(),
        socket: settings.socket(),
        state_dir: settings.state_dir.clone(),
        incremental: settings.incremental,
        snapshot_keys: SnapshotKeys::for_recipients(&settings.snapshot_keys.recipients),
        hold: settings.hold.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::parse_settings;
    use age::{secrecy::ExposeSecret as _, x25519::Identity};

    fn settings(recipient: &str, identity_file: &str) -> Settings {
        let pairs = [
            ("ETCD_NAME", "etcd0"),
            ("ETCD_INITIAL_CLUSTER", "etcd0=http://127.0.0.1:2380"),
            ("ETCD_DATA_DIR", "/var/lib/etcd"),
            ("ETCD_ADVERTISE_CLIENT_URLS", "http://127.0.0.1:2379"),
            ("ETCDADM_CLUSTER_SNAPSHOTS_S3_URI", "s3://bucket/a"),
            ("REQUORUM_ETCD_DIR", "/usr/bin"),
            ("REQUORUM_INSTANCE", "i-1"),
            ("REQUORUM_SNAPSHOT_RECIPIENTS", recipient),
            ("REQUORUM_SNAPSHOT_IDENTITY_FILE", identity_file),
        ];
        let env = pairs.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned()));
        parse_settings(&env.collect()).expect("they are sound")
    }

    #[test]
    fn a_node_that_can_not_decrypt_its_snapshots_is_refused() {
        let dir = tempfile::tempdir().expect("a scratch directory");
        let file = dir.path().join("identity");
        let path = file.to_str().expect("a plain path");
        let (mine, other) = (Identity::generate(), Identity::generate());
        let refused = |recipient: &Identity, named: &str| {
            let problem =
                node_config_with_keys(&settings(&recipient.to_public().to_string(), path));
            let problem = problem.expect_err("nothing opens it");
            assert_eq!(problem.code, Code::Usage);
            assert!(problem.sentence.contains("REQUORUM_SNAPSHOT_IDENTITY_FILE"), "{problem}");
            assert!(problem.to_string().contains(named) && problem.next.is_some(), "{problem}");
        };
        refused(&mine, "No such file");
        std::fs::write(&file, "# nothing\n").expect("a file");
        refused(&mine, "contains no identity");
        std::fs::write(&file, mine.to_string().expose_secret()).expect("a file");
        refused(&other, "none of its identities can decrypt");
        assert!(node_config_with_keys(&settings(&mine.to_public().to_string(), path)).is_ok());
    }
}
