//! The ports and settings with which effects are performed, and what one effect keeps for the next.

use crate::{
    driver::{
        lock::Locks,
        reporting::SharedReports,
        snapshot::{
            cache::SnapshotCache, keys::SnapshotKeys, manifest_cache::ManifestCache,
            open_chain::OpenChain,
        },
        unused_seats::UnusedSeats,
    },
    report::progress::{MeasuredWork, ProgressMeter},
};
use agent_ports::{
    clock::Clock,
    cloud::Cloud,
    etcd::{Etcd, MemberEndpoint},
    machine::Machine,
    object_store::{ObjectStore, UploadedParts},
    service::Service,
    snapshots::Snapshots,
};
use protocol::{
    cluster::{ClusterId, Instance, SeatId},
    observation::{ContentCheck, Process},
    time::Moment,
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

/// What an agent has to know of its own node.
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
    /// For drills: if this agent leads an attempt in this phase, it stops there for ever.
    pub hold: Option<String>,
}

/// Performs effects through the ports, and holds what one call keeps for the next.
#[derive(Clone)]
pub struct Executor {
    /// The adapters.
    pub ports: Ports,
    /// The settings of this node.
    pub config: Arc<NodeConfig>,
    /// Whether each state of the lock table is written to this machine's disk before it is acted on. The
    /// agent does so, commands do not.
    pub(crate) records_table_state: bool,
    /// Whether the bucket was searched for later incarnations than the lock table has.
    pub(crate) bucket_searched: Arc<Mutex<bool>>,
    /// ETag of this agent's vote in the bucket.
    pub(crate) vote_etag: Arc<Mutex<Option<String>>>,
    /// Why votes could not be read the last time, so that each reason is logged once and not every second.
    pub(crate) unreadable: Arc<Mutex<BTreeMap<SeatId, String>>>,
    /// The seats whose votes are not read.
    pub(crate) unused_seats: Arc<Mutex<UnusedSeats>>,
    /// Manifests, and objects that are none, that were read before.
    pub(crate) manifest_cache: Arc<Mutex<ManifestCache>>,
    /// The chain of snapshots that is being extended.
    pub(crate) chain: Arc<Mutex<Option<OpenChain>>>,
    /// The snapshot that was verified last.
    pub(crate) cache: SnapshotCache,
    /// Held while `.requorum/new` is written to or emptied, because two lanes do that.
    pub(crate) restoring: Arc<Mutex<()>>,
    /// The parts of the last full snapshot that was uploaded, for the next upload to copy from.
    pub(crate) last_full: Arc<Mutex<Option<UploadedParts>>>,
    /// When the store last took a file in parts that it had not taken in one request.
    pub(crate) one_request_refused_at: Arc<Mutex<Option<Moment>>>,
    /// Whether the store was tested for `If-Match` on completed uploads.
    pub(crate) copy_condition_tested: Arc<Mutex<bool>>,
    /// The latest check of the own member's content.
    pub(crate) check: Arc<Mutex<Option<PendingCheck>>>,
    /// This agent's report, and those of the others.
    pub(crate) reports: SharedReports,
    /// How far long work has come.
    pub(crate) progress: ProgressMeter,
}

/// A check of a member's content at one revision. It runs beside the observations, because it may take
/// longer.
pub(crate) struct PendingCheck {
    pub(crate) cluster: ClusterId,
    pub(crate) revision: u64,
    pub(crate) task: JoinHandle<Option<ContentCheck>>,
    pub(crate) found: Option<ContentCheck>,
}

impl Executor {
    /// An executor without any state from earlier calls.
    pub fn new(ports: Ports, config: NodeConfig) -> Self {
        Self {
            ports,
            config: Arc::new(config),
            records_table_state: false,
            bucket_searched: Arc::default(),
            vote_etag: Arc::default(),
            unreadable: Arc::default(),
            unused_seats: Arc::default(),
            manifest_cache: Arc::default(),
            chain: Arc::default(),
            cache: SnapshotCache::default(),
            restoring: Arc::default(),
            last_full: Arc::default(),
            one_request_refused_at: Arc::default(),
            copy_condition_tested: Arc::default(),
            check: Arc::default(),
            reports: SharedReports::default(),
            progress: ProgressMeter::default(),
        }
    }

    /// Reports long work to this meter.
    pub fn with_progress(self, progress: ProgressMeter) -> Self {
        Self { progress, ..self }
    }

    /// Shows long work until the result is dropped. `total`: its bytes, or 0.
    pub fn begin_work(&self, what: &'static str, total: u64) -> Arc<MeasuredWork> {
        self.progress.begin(what, total, self.ports.clock.now())
    }

    /// How to reach the own member: by its socket in quarantine, else by its client URL.
    pub async fn endpoint(&self) -> MemberEndpoint {
        match self.ports.service.state().await {
            Process::Running { quarantined: true } => {
                MemberEndpoint::Socket(self.config.socket.clone())
            }
            Process::Running { quarantined: false }
            | Process::Stopped
            | Process::StoppedByOperator
            | Process::Unknown => MemberEndpoint::Client(self.config.client_url.clone()),
        }
    }
}
