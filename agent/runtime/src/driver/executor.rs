//! The ports and settings with which effects are performed, and what one effect keeps for the next.

use crate::report::node::NodeReport;
use crate::{
    driver::{
        lock::Locks,
        own_endpoint::OwnEndpoint,
        reporting::SharedReports,
        snapshot::{SnapshotConfig, SnapshotPorts, SnapshotStore, format::keys::SnapshotKeys},
        unused_seats::UnusedSeats,
    },
    report::{
        bundle::BundleDocument, checks::ChecksDocument, node::RuleDocument,
        progress::ProgressMeter, promise::PromiseDocument,
    },
};
use agent_ports::{
    clock::Clock,
    cloud::Cloud,
    etcd::{Etcd, MemberEndpoint},
    machine::Machine,
    object_store::ObjectStore,
    service::Service,
    snapshots::Snapshots,
};
use protocol::{
    cluster::{ClusterId, Instance, SeatId},
    observation::ContentCheck,
    vote::Vote,
};
use std::{collections::BTreeMap, path::PathBuf, sync::Arc};
use tokio::{sync::Mutex, task::JoinHandle};

/// All ports of one agent.
#[derive(Clone)]
pub struct Ports {
    /// This machine's clock.
    pub clock: Arc<dyn Clock>,
    /// The bucket.
    pub store: Arc<dyn ObjectStore>,
    /// The lock table.
    pub registry: Arc<Locks>,
    /// etcd's client API.
    pub etcd: Arc<dyn Etcd>,
    /// The process of etcd.
    pub service: Arc<dyn Service>,
    /// The data directory, and what this machine has on record.
    pub machine: Arc<dyn Machine>,
    /// etcd's tools for snapshot files.
    pub snapshots: Arc<dyn Snapshots>,
    /// The API of the cloud that this machine runs in, if there is one.
    pub cloud: Option<Arc<dyn Cloud>>,
}

/// The settings of an agent's own node.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// Prefix of all keys in the bucket, without slashes at its ends.
    pub prefix: String,
    /// `ETCD_NAME`.
    pub name: String,
    /// The id of this machine.
    pub instance: Instance,
    /// This member's client URL.
    pub client_url: String,
    /// The unix socket by which the agent reaches etcd in quarantine.
    pub socket: PathBuf,
    /// Where the file `hold` is written when a drill holds the agent.
    pub state_dir: PathBuf,
    /// Regular snapshots hold only what changed since the one before (`snapshot.format: incremental`).
    pub incremental: bool,
    /// The keys that encrypt and decrypt snapshots.
    pub snapshot_keys: SnapshotKeys,
    /// For drills: if this agent leads an attempt in this phase, it stops there indefinitely.
    pub hold: Option<String>,
}

/// Performs effects through the ports, and holds what one call keeps for the next.
#[derive(Clone)]
pub struct Executor {
    /// The adapters.
    pub ports: Ports,
    /// The settings of this node.
    pub config: Arc<NodeConfig>,
    /// Everything that concerns snapshots.
    pub snapshots: SnapshotStore,
    endpoint: OwnEndpoint,
    /// Whether each state of the lock table is written to this machine's disk before it is acted on. The
    /// agent does so, commands do not.
    pub(crate) records_table_state: bool,
    /// Whether the bucket was searched for later incarnations than the lock table has.
    pub(crate) bucket_searched: Arc<Mutex<bool>>,
    /// This agent's vote in the bucket.
    pub(crate) published_vote: Arc<Mutex<Option<PublishedVote>>>,
    /// Why votes could not be read the last time, so that each reason is logged once and not every second.
    pub(crate) unreadable: Arc<Mutex<BTreeMap<SeatId, String>>>,
    /// The seats whose votes are not read.
    pub(crate) unused_seats: Arc<Mutex<UnusedSeats>>,
    /// The client URLs of the other voters, as last read.
    pub(crate) other_voters: Arc<Mutex<Vec<String>>>,
    /// The latest check of the own member's content.
    pub(crate) check: Arc<Mutex<Option<PendingCheck>>>,
    /// This agent's report, and those of the others.
    pub(crate) reports: SharedReports,
}

/// A check of a member's content at one revision. It runs beside the observations, because it may take
/// longer.
pub(crate) struct PendingCheck {
    pub(crate) cluster: ClusterId,
    pub(crate) revision: u64,
    pub(crate) task: JoinHandle<Option<ContentCheck>>,
    pub(crate) found: Option<ContentCheck>,
}

/// A vote as its agent has stored it.
pub(crate) struct PublishedVote {
    pub(crate) key: String,
    pub(crate) etag: String,
    pub(crate) vote: Vote,
    pub(crate) report: Option<NodeReport>,
}

impl Executor {
    /// An executor without any state from earlier calls.
    pub fn new(ports: Ports, config: NodeConfig) -> Self {
        let endpoint = OwnEndpoint {
            service: ports.service.clone(),
            socket: config.socket.clone(),
            client_url: config.client_url.clone(),
        };
        let Ports { clock, store, etcd, machine, snapshots, .. } = ports.clone();
        let NodeConfig { prefix, name, incremental, snapshot_keys, .. } = config.clone();
        let used =
            SnapshotPorts { clock, store, etcd, endpoint: endpoint.clone(), machine, snapshots };
        let settings = SnapshotConfig { prefix, name, incremental, snapshot_keys };
        Self {
            snapshots: SnapshotStore::new(used, Arc::new(settings)),
            endpoint,
            ports,
            config: Arc::new(config),
            records_table_state: false,
            bucket_searched: Arc::default(),
            published_vote: Arc::default(),
            unreadable: Arc::default(),
            other_voters: Arc::default(),
            unused_seats: Arc::default(),
            check: Arc::default(),
            reports: SharedReports::default(),
        }
    }

    /// Reports long work to this meter.
    pub fn with_progress(self, progress: ProgressMeter) -> Self {
        Self { snapshots: self.snapshots.with_progress(progress), ..self }
    }

    /// The state of the checks when the agent last answered `AgentMessage::Status`.
    pub fn checks(&self) -> Option<ChecksDocument> {
        self.reports.lock().checks.clone()
    }

    /// The promise at the same time.
    pub fn promise(&self) -> Option<PromiseDocument> {
        self.reports.lock().promise.clone()
    }

    /// The rules that gave the agent's present reasons.
    pub fn rules(&self) -> Vec<RuleDocument> {
        self.reports.lock().rules.clone()
    }

    /// Makes the agent report why the control plane's bundle can't be saved; `None` ends that.
    pub fn report_bundle(&self, failure: Option<String>) {
        self.reports.lock().bundle_failure = failure;
    }

    /// The state of this node's bundle; `None` unless kubeadm runs its etcd.
    pub fn bundle(&self) -> Option<BundleDocument> {
        let shared = self.reports.lock();
        Some(BundleDocument { rebuilt_in: shared.rebuilt_in.clone(), ..shared.bundle.clone()? })
    }

    /// Sets that, except for the rebuilds, which the agent looks for itself.
    pub fn show_bundle(&self, state: BundleDocument) {
        self.reports.lock().bundle = Some(state);
    }

    /// The uid of the cluster that this machine belongs to.
    pub async fn known_cluster(&self) -> Option<String> {
        self.ports.machine.memory().await.ok()?.uid
    }

    /// The current address of this node's member.
    pub async fn endpoint(&self) -> MemberEndpoint {
        self.endpoint.current().await
    }
}
