//! Runs etcd without systemd: starts it, continues with one that an earlier agent started, and proves that it
//! has stopped. Implements the port [`Service`].
//!
//! etcd runs in its own process group and continues when the agent ends. PDEATHSIG is not used, because etcd
//! must never depend on the agent (docs/protocol/starting-etcd.md#etcd-without-systemd). etcd counts as stopped only if no
//! process has this data dir or peer address, the start lock is free, etcd's own lock on `member/snap/db` is
//! free, and the peer port is closed.
//!
//! The start lock closes a gap in the scan of /proc: between fork and exec, a child looks like the agent.
//! etcd's standard input is the file `<state dir>/etcd.lock`, locked before the fork. The lock lasts as long
//! as any process has that file open, so it is free only when the child of a killed agent has ended, whether
//! or not it had reached exec.

use super::{
    etcd_command::is_decided,
    member_process::{self, MemberPaths, MemberProcess, boot_id},
    process_table::{self, ProcessId, Reachability},
};
use crate::{
    disk::durable,
    etcd::{last_error, tools::installed::InstalledEtcd},
    process::{exec_config::ExecConfig, other_data_dir::DataDirNotes},
    service_kind::{Checked, ServiceKind},
};
use agent_ports::{
    permits::StartPermits,
    service::{Service, ServiceError},
};
use async_trait::async_trait;
use protocol::{
    divergence::OtherDataDir, observation::Process, turn::StartEtcd, version::InstalledVersions,
};
use rustix::fs::{FlockOperation, flock};
use serde::{Deserialize, Serialize};
use std::{
    fs::File,
    io,
    os::unix::{fs::OpenOptionsExt, process::CommandExt},
    path::{Path, PathBuf},
    process::{Child, ExitStatus, Stdio},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

/// How long a SIGKILLed etcd may take to end. Only uninterruptible disk waits take longer.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a start in quarantine may take until etcd listens: it opens its sockets before its data.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// How often its state is read meanwhile.
const POLL: Duration = Duration::from_millis(20);

/// `REQUORUM_SERVICE=exec`.
pub struct ExecKind;

#[async_trait]
impl ServiceKind for ExecKind {
    fn settings(&self) -> Vec<(&'static str, String)> {
        vec![("REQUORUM_SERVICE", "exec".to_owned())]
    }

    fn socket(&self, state_dir: &Path) -> PathBuf {
        state_dir.join("etcd.sock")
    }

    fn service(&self, config: ExecConfig) -> Arc<dyn Service> {
        Arc::new(Exec::new(config))
    }

    fn permits(&self, _: ExecConfig) -> Option<Arc<dyn StartPermits>> {
        None
    }

    async fn check(&self, _: ExecConfig) -> Checked {
        Ok(Vec::new())
    }

    fn advice(&self, _: &Checked) -> (String, Option<String>) {
        let says = "none: the agent starts etcd itself; to have systemd start it, set REQUORUM_SERVICE=systemd";
        (says.to_owned(), None)
    }

    fn unit(&self) -> Option<String> {
        None
    }
}

/// etcd, supervised by the agent.
#[derive(Clone, Debug)]
pub struct Exec {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    config: ExecConfig,
    etcd: InstalledEtcd,
    /// The processes that this agent started, to be reaped.
    children: Mutex<Vec<Child>>,
    /// How the last of them ended.
    exit: Mutex<Option<ExitStatus>>,
    /// Clients could reach an etcd that was started in quarantine.
    quarantine_failed: AtomicBool,
}

/// `etcd.pid.json`: the process that was started last.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct PidFile {
    version: u32,
    boot_id: String,
    pid: i32,
    started: u64,
}

impl Exec {
    /// Starts nothing yet.
    pub fn new(config: ExecConfig) -> Self {
        Self {
            inner: Arc::new(Inner {
                etcd: InstalledEtcd::new(&config.etcd_dir),
                config,
                children: Mutex::default(),
                exit: Mutex::default(),
                quarantine_failed: AtomicBool::new(false),
            }),
        }
    }

    /// The socket of a member in quarantine.
    pub fn socket(&self) -> PathBuf {
        self.inner.config.socket.clone()
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Inner) -> Result<T, ServiceError> + Send + 'static,
    ) -> Result<T, ServiceError> {
        let inner = Arc::clone(&self.inner);
        tokio::task::spawn_blocking(move || work(&inner))
            .await
            .unwrap_or_else(|why| Err(ServiceError(format!("the process thread exited: {why}"))))
    }

    /// Kills etcd until no process is left and all signs show that it has stopped.
    async fn kill_until_stopped(&self) -> Result<(), ServiceError> {
        loop {
            match self.blocking(|inner| Ok(inner.observe())).await? {
                MemberProcess::Stopped => return Ok(()),
                MemberProcess::Running(found, _) => {
                    self.blocking(move |_| member_process::kill_all(&found)).await?;
                }
                MemberProcess::Unknown(_) => tokio::time::sleep(POLL).await,
            }
        }
    }
}

#[async_trait]
impl Service for Exec {
    async fn state(&self) -> Process {
        let observed = self.blocking(|inner| Ok(inner.observe())).await;
        observed.map_or(Process::Unknown, |observed| observed.process())
    }

    async fn doubt(&self) -> Option<String> {
        self.blocking(|inner| Ok(inner.observe())).await.ok()?.doubt()
    }

    fn other_data_dir(&self) -> Option<OtherDataDir> {
        DataDirNotes::of(&self.inner.config).read()
    }

    fn peer_names(&self) -> Option<Vec<String>> {
        crate::etcd::tls::peer::peer_names(&self.inner.config.environment)
    }

    async fn conflict(&self) -> Option<String> {
        let conflict = self
            .inner
            .quarantine_failed
            .load(Ordering::Relaxed)
            .then(|| self.inner.quarantine_error());
        let conflict = self.inner.config.conflict().or(conflict);
        if let Some(found) = conflict.or_else(|| self.inner.etcd.absence()) {
            return Some(found);
        }
        self.inner.etcd.conflict(&self.inner.config.extra_args, "REQUORUM_ETCD_ARGS").await
    }

    async fn versions(&self) -> InstalledVersions {
        self.inner.etcd.versions().await
    }

    async fn last_error(&self) -> Option<String> {
        self.blocking(|inner| Ok(last_error::in_file(&inner.log_file()))).await.ok()?.ok()?
    }

    async fn last_exit(&self) -> Option<String> {
        self.inner.exit.lock().unwrap_or_else(PoisonError::into_inner).map(|it| it.to_string())
    }

    async fn quota(&self) -> Option<u64> {
        self.blocking(|inner| Ok(inner.observe())).await.ok()?.quota()
    }

    async fn configured_quota(&self) -> Option<u64> {
        self.inner.config.quota()
    }

    async fn start(&self, start: &StartEtcd) -> Result<(), ServiceError> {
        if let Some(conflict) = self.conflict().await.filter(|_| is_decided(start)) {
            return Err(ServiceError(conflict));
        }
        let start = start.clone();
        self.blocking(move |inner| inner.start(&start)).await
    }

    async fn stop(&self) -> Result<(), ServiceError> {
        if let Ok(ended) = tokio::time::timeout(STOP_TIMEOUT, self.kill_until_stopped()).await {
            return ended;
        }
        match self.blocking(|inner| Ok(inner.observe())).await? {
            MemberProcess::Stopped => Ok(()),
            observed @ (MemberProcess::Running(..) | MemberProcess::Unknown(_)) => {
                Err(member_process::not_stopped(&observed))
            }
        }
    }

    fn missing_gate(&self) -> Option<String> {
        None
    }

    fn rollback_warning(&self) -> Option<String> {
        None
    }

    fn has_container_ended(&self) -> bool {
        false
    }
}

impl Inner {
    fn log_file(&self) -> PathBuf {
        self.config.state_dir.join("etcd.log")
    }

    fn pid_file(&self) -> PathBuf {
        self.config.state_dir.join("etcd.pid.json")
    }

    /// Checks all signs of whether the member runs.
    fn observe(&self) -> MemberProcess {
        self.reap();
        self.member_paths().observe(self.recorded())
    }

    fn member_paths(&self) -> MemberPaths<'_> {
        MemberPaths {
            data_dir: &self.config.data_dir,
            listen_peer_urls: &self.config.listen_peer_urls,
            start_lock: Some(self.config.state_dir.join("etcd.lock")),
            log: self.config.log_dir(),
            other_dir: DataDirNotes::of(&self.config),
        }
    }

    fn start(&self, start: &StartEtcd) -> Result<(), ServiceError> {
        self.member_paths().prepare(&self.observe(), start)?;
        let state_dir = &self.config.state_dir;
        let failed =
            |what: &Path, why: &io::Error| ServiceError(format!("{}: {why}", what.display()));
        durable::make_dirs(state_dir).map_err(|why| failed(state_dir, &why))?;
        if start.quarantined {
            self.config.free_socket().map_err(|why| ServiceError(why.to_string()))?;
        }
        let copy = self.config.copied_file();
        if let Some(text) =
            self.config.file_for(Some(start)).map_err(|why| ServiceError(why.to_string()))?
        {
            durable::write(&copy, text.as_bytes()).map_err(|why| failed(&copy, &why))?;
        }
        let lock = state_dir.join("etcd.lock");
        let held = open(&lock).map_err(|why| failed(&lock, &why))?;
        flock(&held, FlockOperation::NonBlockingLockExclusive)
            .map_err(|why| failed(&lock, &why.into()))?;
        let log = self.log_file();
        durable::rotate_log(&log).map_err(|why| failed(&log, &why))?;
        let out = open(&log).map_err(|why| failed(&log, &why))?;
        let err = out.try_clone().map_err(|why| failed(&log, &why))?;
        let mut command = self.config.command(start);
        command.process_group(0);
        command.stdin(Stdio::from(held)).stdout(Stdio::from(out)).stderr(Stdio::from(err));
        let binary = self.config.etcd_dir.join("etcd");
        let child = command.spawn().map_err(|why| failed(&binary, &why))?;
        self.record(&child);
        self.children.lock().unwrap_or_else(PoisonError::into_inner).push(child);
        if start.quarantined { self.check_quarantine() } else { Ok(()) }
    }

    /// Waits until etcd's sockets show who can reach it, and kills it if clients can. If it ended by itself,
    /// or shows nothing for long, the next check of its state deals with that.
    fn check_quarantine(&self) -> Result<(), ServiceError> {
        let begun = Instant::now();
        while begun.elapsed() < START_TIMEOUT {
            match self.observe() {
                MemberProcess::Running(_, Reachability::LocalSocket) | MemberProcess::Stopped => {
                    return Ok(());
                }
                MemberProcess::Running(found, Reachability::Clients) => {
                    self.quarantine_failed.store(true, Ordering::Relaxed);
                    member_process::kill_all(&found)?;
                    return Err(ServiceError(self.quarantine_error()));
                }
                MemberProcess::Running(_, Reachability::Unclear) | MemberProcess::Unknown(_) => {
                    std::thread::sleep(POLL)
                }
            }
        }
        Ok(())
    }

    fn quarantine_error(&self) -> String {
        format!(
            "{} accepts clients although the agent started it in quarantine: is it a script that sets \
             --listen-client-urls? Correct it, and restart the agent",
            self.config.etcd_dir.join("etcd").display()
        )
    }

    /// Writes pid and start time for the next agent. This is only a help: /proc and the lock show the same.
    fn record(&self, child: &Child) {
        let id = i32::try_from(child.id()).ok().and_then(process_table::identify);
        let (Some(id), Some(boot_id)) = (id, boot_id()) else { return };
        let file = PidFile { version: 1, boot_id, pid: id.pid, started: id.started };
        let written = serde_json::to_vec(&file)
            .map_err(io::Error::from)
            .and_then(|text| durable::write(&self.pid_file(), &text));
        if let Err(why) = written {
            tracing::warn!(%why, "the pid of etcd could not be written");
        }
    }

    /// The process that was written last, if it was in this boot.
    fn recorded(&self) -> Option<ProcessId> {
        let bytes = durable::read(&self.pid_file()).ok()??;
        let file: PidFile = serde_json::from_slice(&bytes).ok()?;
        let is_current = file.version == 1 && Some(file.boot_id) == boot_id();
        is_current.then_some(ProcessId { pid: file.pid, started: file.started })
    }

    fn reap(&self) {
        let mut children = self.children.lock().unwrap_or_else(PoisonError::into_inner);
        children.retain_mut(|child| {
            let Ok(Some(status)) = child.try_wait() else { return true };
            *self.exit.lock().unwrap_or_else(PoisonError::into_inner) = Some(status);
            false
        });
    }
}

/// Opens a file of the agent for appending.
fn open(path: &Path) -> io::Result<File> {
    File::options().create(true).append(true).mode(0o600).open(path)
}
