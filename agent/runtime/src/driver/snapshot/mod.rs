//! [`SnapshotStore`] moves snapshots between this node and the bucket. This file has its state; the files in `save`
//! and `restore` each add one kind of operation.

pub(super) mod save;
pub(crate) mod restore;
pub(super) mod format;
pub mod catalogue;
mod local;
mod look;
mod manifest_cache;
pub mod space;
mod counted;
pub(super) mod failure;
pub mod temporary_file;

use crate::{
    driver::own_endpoint::OwnEndpoint,
    report::progress::{MeasuredWork, ProgressDocument, ProgressMeter},
};
use agent_ports::{
    clock::Clock,
    etcd::Etcd,
    local_file::owner_tag,
    machine::Machine,
    object_store::{ObjectStore, UploadedParts},
    snapshots::Snapshots,
};
pub use format::keys;
use protocol::{time::Moment, wire::Keys};
pub use save::export;
use std::sync::Arc;
use temporary_file::TemporaryFile;
use tokio::{sync::Mutex, task::JoinSet};

/// The ports that a [`SnapshotStore`] uses.
#[derive(Clone)]
pub(super) struct SnapshotPorts {
    pub(super) clock: Arc<dyn Clock>,
    pub(super) store: Arc<dyn ObjectStore>,
    pub(super) etcd: Arc<dyn Etcd>,
    pub(super) endpoint: OwnEndpoint,
    pub(super) machine: Arc<dyn Machine>,
    pub(super) snapshots: Arc<dyn Snapshots>,
}

/// The settings that a [`SnapshotStore`] uses; see `NodeConfig`.
pub(super) struct SnapshotConfig {
    pub(super) prefix: String,
    pub(super) name: String,
    pub(super) incremental: bool,
    pub(super) snapshot_keys: keys::SnapshotKeys,
}

/// Saves, lists, downloads and restores snapshots. Clones share their state.
///
/// The public methods are for commands. The agent's effects go through [`perform`](super::Executor::perform), which
/// limits their time.
#[derive(Clone)]
pub struct SnapshotStore {
    ports: SnapshotPorts,
    config: Arc<SnapshotConfig>,
    progress: ProgressMeter,
    state: Arc<State>,
}

/// What one operation keeps for the next.
#[derive(Default)]
struct State {
    manifest_cache: Mutex<manifest_cache::ManifestCache>,
    /// The chain of snapshots that is being extended. It stays locked during a save.
    chain: Mutex<Option<save::open_chain::OpenChain>>,
    /// The file of the snapshot that was verified last.
    cache: restore::cache::SnapshotCache,
    /// Held while `.requorum/new` is written to or emptied, because two lanes do that.
    restoring: Mutex<()>,
    /// The parts of the last full snapshot that was uploaded, for the next upload to copy from.
    last_full: Mutex<Option<UploadedParts>>,
    /// The client URLs of the members whose last hash timed out, the most recent one last.
    slow_peers: Mutex<Vec<String>>,
    /// The exports that no save waits for.
    exports: Mutex<JoinSet<()>>,
    /// Held during an export from a stream.
    exporting: Mutex<()>,
    /// Whether the bucket was tested for `If-Match` on completed uploads.
    copy_condition_tested: Mutex<bool>,
}

impl SnapshotStore {
    pub(super) fn new(ports: SnapshotPorts, config: Arc<SnapshotConfig>) -> Self {
        Self { ports, config, progress: ProgressMeter::default(), state: Arc::default() }
    }

    pub(super) fn with_progress(self, progress: ProgressMeter) -> Self {
        Self { progress, ..self }
    }

    /// The progress of the work that was begun last, unless it has ended.
    pub(super) fn progress(&self, now: Moment) -> Option<ProgressDocument> {
        self.progress.read(now)
    }

    /// Reports long work until the result is dropped. `total` is its size in bytes, or 0 if unknown.
    pub fn begin_work(&self, what: &'static str, total: u64) -> Arc<MeasuredWork> {
        self.progress.begin(what, total, self.ports.clock.now())
    }

    /// A new file name in the scratch directory.
    pub fn scratch(&self) -> TemporaryFile {
        let tag = owner_tag(std::process::id());
        let name = format!("{tag}{}.db", &uuid::Uuid::new_v4().to_string()[tag.len()..]);
        TemporaryFile(self.ports.snapshots.scratch().join(name))
    }

    /// Frees the disk space of the snapshot that was verified last.
    pub(super) async fn remove_cached_file(&self) {
        self.state.cache.forget().await;
    }

    fn keys(&self, uid: &str) -> Keys {
        Keys::new(&self.config.prefix, uid)
    }
}
