//! Starts and stops etcd through a gate, in a static pod and in the pod of a StatefulSet.

use super::files::{GateFiles, Permit};
use crate::{
    disk::durable,
    process::{
        exec_config::ExecConfig,
        member_process::{self, MemberPaths, MemberProcess},
        other_data_dir::DataDirNotes,
        process_table::Reachability,
    },
};
use agent_ports::service::ServiceError;
use protocol::{observation::Process, turn::StartEtcd};
use std::{io, path::PathBuf, sync::Arc, time::Duration};
use tokio::time::{sleep, timeout};

/// How long a start may take until etcd listens, and a stop until it has ended.
const TIMEOUT: Duration = Duration::from_secs(30);
/// How often the state is read meanwhile.
const POLL: Duration = Duration::from_millis(20);

/// An etcd behind a gate.
pub(super) trait Gated: Send + Sync + 'static {
    fn files(&self) -> (&GateFiles, &ExecConfig);
    /// May block.
    fn observe(&self) -> MemberProcess;
}

pub(super) fn member_paths(config: &ExecConfig, start_lock: PathBuf) -> MemberPaths<'_> {
    MemberPaths {
        data_dir: &config.data_dir,
        listen_peer_urls: &config.listen_peer_urls,
        start_lock: Some(start_lock),
        log: config.log_dir(),
        other_dir: DataDirNotes::of(config),
    }
}

pub(super) async fn observe(etcd: &Arc<impl Gated>) -> MemberProcess {
    let etcd = Arc::clone(etcd);
    let observed = tokio::task::spawn_blocking(move || etcd.observe()).await;
    observed
        .unwrap_or_else(|why| MemberProcess::Unknown(format!("the process thread exited: {why}")))
}

pub(super) async fn start(
    etcd: &Arc<impl Gated>,
    start: &StartEtcd,
    permit: &Permit,
) -> Result<(), ServiceError> {
    let (files, config) = etcd.files();
    let failed = |why: io::Error| ServiceError(format!("the gate's permit: {why}"));
    let issue = || {
        config.free_socket()?;
        durable::write(&files.permit(), &serde_json::to_vec(permit)?)
    };
    issue().map_err(failed)?;
    let started = timeout(TIMEOUT, wait_until_started(etcd, start)).await;
    // a permit that was not taken must not apply to a later start
    durable::remove(&files.permit()).map_err(failed)?;
    let late = format!("the gate has not started etcd within {} s", TIMEOUT.as_secs());
    started.unwrap_or(Err(ServiceError(late)))
}

/// Waits until etcd runs as decided, or the gate has taken the permit in vain or has ended.
async fn wait_until_started(etcd: &Arc<impl Gated>, start: &StartEtcd) -> Result<(), ServiceError> {
    let (files, _) = etcd.files();
    loop {
        let is_over = !files.permit().exists() || !files.has_gate();
        match observe(etcd).await {
            seen if seen.process() == (Process::Running { quarantined: start.quarantined }) => {
                return Ok(());
            }
            MemberProcess::Running(_, Reachability::Clients) => {
                stop(etcd).await?;
                return Err(ServiceError(
                    "etcd was started without the permit, and was stopped".into(),
                ));
            }
            MemberProcess::Stopped if is_over => {
                let why = files.refusal().unwrap_or_else(|| "it exited at once".into());
                return Err(ServiceError(format!("etcd was not started: {why}")));
            }
            MemberProcess::Running(..) | MemberProcess::Stopped | MemberProcess::Unknown(_) => {}
        }
        sleep(POLL).await;
    }
}

pub(super) async fn stop(etcd: &Arc<impl Gated>) -> Result<(), ServiceError> {
    if let Err(why) = durable::remove(&etcd.files().0.permit()) {
        tracing::warn!(%why, "a permit could not be removed"); // a fenced etcd is stopped anyway
    }
    match timeout(TIMEOUT, kill_until_stopped(etcd)).await {
        Ok(ended) => ended,
        Err(_) => Err(member_process::not_stopped(&observe(etcd).await)),
    }
}

async fn kill_until_stopped(etcd: &Arc<impl Gated>) -> Result<(), ServiceError> {
    loop {
        match observe(etcd).await {
            MemberProcess::Stopped => return Ok(()),
            MemberProcess::Running(found, _) => {
                let killed = tokio::task::spawn_blocking(move || member_process::kill_all(&found));
                killed.await.map_err(|why| ServiceError(why.to_string()))??;
            }
            MemberProcess::Unknown(_) => sleep(POLL).await,
        }
    }
}
