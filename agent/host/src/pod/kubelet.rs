//! Reads the kubelet's logs of etcd, and restarts the kubelet to end a container's back-off of up to five minutes.
//! Running containers are not affected by that.

use crate::{etcd::last_error, systemd::unit_bus::UnitBus};
use protocol::unit_exit::UnitJob;
use std::{
    fs,
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};
use tokio::time::sleep;

const UNIT: &str = "kubelet.service";
const API_SERVER: &str = "kube-apiserver";
/// An API server that has no etcd ends within this time.
const WATCHED: Duration = Duration::from_secs(60);
/// A kubelet without an API server may need this long to start a container.
const BETWEEN_RESTARTS: Duration = Duration::from_secs(120);

/// This node's kubelet.
#[derive(Default)]
pub(super) struct Kubelet {
    restarted: Mutex<Option<Instant>>,
}

impl Kubelet {
    /// Restarts it, unless it is stopped or was just restarted.
    pub(super) async fn restart(&self, because: &str) {
        {
            let mut last = self.restarted.lock().unwrap_or_else(PoisonError::into_inner);
            if last.is_some_and(|last| last.elapsed() < BETWEEN_RESTARTS) {
                return;
            }
            *last = Some(Instant::now());
        }
        tracing::info!("restarting the kubelet, because {because}");
        if let Err(why) = UnitBus::new(UNIT).try_restart().await {
            tracing::warn!(%why, "can't restart the kubelet");
        }
    }

    /// Restarts it unless an API server runs here. Without one it may apply a changed manifest only when it starts.
    pub(super) async fn hasten(&self) {
        if !runs(API_SERVER) {
            self.restart("etcd's manifest has changed while no API server runs").await;
        }
    }

    /// Restarts it if this node has an API server that does not run, or ends soon.
    pub(super) async fn revive_api_server(&self, etcd_manifest: &Path) {
        let manifest = etcd_manifest.with_file_name(format!("{API_SERVER}.yaml"));
        let begun = Instant::now();
        while manifest.exists() && begun.elapsed() < WATCHED {
            if !runs(API_SERVER) {
                return self.restart("the API server is not running after the restore").await;
            }
            sleep(Duration::from_secs(1)).await;
        }
    }
}

/// Whether its unit is known to be stopped, and not about to start.
pub(super) async fn is_stopped() -> bool {
    UnitBus::new(UNIT)
        .state()
        .await
        .is_ok_and(|it| it.active == "inactive" && it.job == UnitJob::None)
}

fn runs(program: &str) -> bool {
    let has_name = |dir: PathBuf| {
        fs::read_to_string(dir.join("comm")).is_ok_and(|it| it.trim_end() == program)
    };
    entries(Path::new("/proc")).any(has_name)
}

/// The error with which etcd last ended. It may have run in the container before the present one.
pub(super) fn last_error() -> Option<String> {
    let is_etcds = |dir: &PathBuf| dir.to_string_lossy().contains("/kube-system_etcd-");
    let pods = entries(Path::new("/var/log/pods")).filter(is_etcds);
    let logs = pods.flat_map(|pod| entries(&pod.join("etcd")));
    let mut logs =
        Vec::from_iter(logs.filter_map(|log| Some((log.metadata().ok()?.modified().ok()?, log))));
    logs.sort();
    let tails = logs.iter().rev().take(2).rev().filter_map(|(_, log)| last_error::tail(log).ok());
    let text: String = tails.collect();
    // the runtime puts time, stream and a tag before each line
    let lines = text.lines().filter_map(|line| line.splitn(4, ' ').nth(3));
    last_error::in_text(&lines.collect::<Vec<_>>().join("\n"))
}

/// The files in a directory; none if it can't be read.
pub(super) fn entries(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path())
}
