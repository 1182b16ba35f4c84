//! Runs etcd as a systemd unit: starts it through its gate, kills it, and proves that it has stopped.
//! Implements the port [`Service`].
//!
//! An agent can't pass arguments to a unit. So it writes a [`permit`](self::permit) and starts the unit; the
//! unit's ExecCondition, the gate, takes the permit and writes the variables that etcd reads. etcd counts as
//! stopped only if [`member_process`](crate::process::member_process) finds no sign of it and its
//! unit is at rest: no job queued, no automatic restart pending, no process left in its cgroup (A3).

pub(crate) mod unit_state;
pub(crate) mod unit_command;
mod unit_lines;
mod launch;
mod container;
pub mod unit;
pub mod installer;
pub mod sandbox;
pub mod permit;
pub(crate) mod stops;
mod journal;
pub mod notify;
pub(crate) mod unit_bus;

use crate::{
    etcd::tools::installed::InstalledEtcd,
    process::{
        etcd_command::is_decided,
        exec_config::ExecConfig,
        member_process::{self, MemberPaths, MemberProcess},
        other_data_dir::DataDirNotes,
        process_table::{EtcdProcess, Reachability, identify},
    },
    service_kind::{Checked, ServiceKind},
};
use agent_ports::{
    permits::StartPermits,
    service::{NotOwned, Service, ServiceError},
};
use async_trait::async_trait;
use container::{Container, USE_PODMAN};
use permit::PermitFiles;
use protocol::{
    divergence::OtherDataDir, observation::Process, turn::StartEtcd, version::InstalledVersions,
};
use std::{
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};
use stops::StopNotes;
use unit::EtcdUnit;
use unit_bus::UnitBus;
use unit_command::UnitCommand;
use unit_state::UnitState;

/// How long a start may take until etcd's process exists. With a permit, the gate reads no store.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a SIGKILLed etcd may take to end. Only uninterruptible disk waits take longer.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the gate of a start by somebody else may take before that start is cancelled. The gate refuses by
/// itself in this time, unless the stores do not answer.
const GATE_TIMEOUT: Duration = Duration::from_secs(5);
/// How often the state is read meanwhile.
const POLL: Duration = Duration::from_millis(20);

/// The settings that a unit gives etcd by flags and variables, by the names of the variables.
///
/// # Errors
/// systemd does not answer.
pub async fn etcd_settings(unit: &EtcdUnit) -> Result<Vec<(String, String)>, ServiceError> {
    Ok(UnitBus::new(&unit.name).command(&unit.member_file).await?.settings())
}

#[async_trait]
impl ServiceKind for EtcdUnit {
    fn settings(&self) -> Vec<(&'static str, String)> {
        vec![
            ("REQUORUM_SERVICE", "systemd".to_owned()),
            ("ETCDADM_MEMBER_SYSTEMD_UNIT_NAME", self.name.clone()),
            ("ETCDADM_MEMBER_ENV_FILE", self.member_file.display().to_string()),
            ("REQUORUM_RUNTIME_DIR", self.runtime_dir.display().to_string()),
        ]
    }

    /// etcd may run as another user, who can't create a socket in the agent's state directory.
    fn socket(&self, _: &Path) -> PathBuf {
        self.runtime_dir.join("member/etcd.sock")
    }

    fn service(&self, config: ExecConfig) -> Arc<dyn Service> {
        Arc::new(systemd(self, config))
    }

    fn permits(&self, config: ExecConfig) -> Option<Arc<dyn StartPermits>> {
        Some(Arc::new(systemd(self, config).inner.permits.clone()))
    }

    async fn check(&self, config: ExecConfig) -> Checked {
        systemd(self, config).check().await
    }

    fn advice(&self, checked: &Checked) -> (String, Option<String>) {
        let unit = &self.name;
        let (says, next) = match checked {
            Ok(bound) if bound.is_empty() => return (format!("{unit} has the gate"), None),
            Ok(bound) => (
                format!(
                    "{unit} and {} are bound to each other, as in kube-aws's units: when the gate defers a start to \
                     the agent, systemctl reports \"job canceled\", but etcd still starts",
                    bound.join(", ")
                ),
                format!(
                    "systemctl cat {}; remove BindsTo={unit} there, then run systemctl daemon-reload",
                    bound.join(" ")
                ),
            ),
            Err(NotOwned::Unknown(error)) => (
                format!("could not check whether {unit} has the gate: {error}"),
                "systemctl is-system-running".to_owned(),
            ),
            Err(NotOwned::Unfit(_)) => {
                ("an agent can't control etcd's unit".to_owned(), format!("systemctl cat {unit}"))
            }
        };
        (says, Some(next))
    }

    fn unit(&self) -> Option<String> {
        Some(self.name.clone())
    }
}

fn systemd(unit: &EtcdUnit, config: ExecConfig) -> Systemd {
    let EtcdUnit { name, member_file, runtime_dir } = unit;
    let permits = PermitFiles::new(name, runtime_dir, member_file, config.clone());
    Systemd::new(name, config, permits, StopNotes::new(runtime_dir))
}

/// etcd as a systemd unit.
#[derive(Clone)]
struct Systemd {
    inner: Arc<Inner>,
}

struct Inner {
    unit: String,
    config: ExecConfig,
    permits: PermitFiles,
    stops: StopNotes,
    bus: UnitBus,
    etcd: InstalledEtcd,
    journal: journal::Journal,
    seen: Mutex<SeenStarts>,
}

/// What earlier observations and starts showed of how the unit starts etcd.
#[derive(Default)]
struct SeenStarts {
    /// The arguments of the etcd that ran last.
    arguments: Vec<String>,
    /// That etcd ran in a container.
    in_container: bool,
    /// That container was no part of the unit.
    outside_unit: bool,
    /// Clients could reach an etcd that was started in quarantine.
    quarantine_failed: bool,
    /// The conflict that was found when systemd last answered.
    conflict: Option<String>,
    /// The unit ran the installed etcd then, and not a script, a container or another etcd.
    runs_installed: bool,
}

impl Systemd {
    /// Checks that the agent can manage the unit: an agent that could never prove its etcd stopped must not
    /// vote as if it could. Returns the units that are bound to this one and it to them: they cancel a start
    /// that the gate leaves to the agent.
    ///
    /// # Errors
    /// systemd does not know the unit, the unit has no gate, or systemd does not answer.
    async fn check(&self) -> Result<Vec<String>, NotOwned> {
        let bus = &self.inner.bus;
        if !bus.is_known().await? {
            return Err(NotOwned::Unfit(bus.no_unit()));
        }
        if bus.state().await?.has_gate {
            Ok(bus.bound_both_ways().await?)
        } else {
            Err(NotOwned::Unfit(self.inner.no_gate()))
        }
    }

    /// Starts nothing yet, and does not call systemd.
    fn new(unit: &str, config: ExecConfig, permits: PermitFiles, stops: StopNotes) -> Self {
        Self {
            inner: Arc::new(Inner {
                unit: unit.to_owned(),
                etcd: InstalledEtcd::new(&config.etcd_dir),
                config,
                permits,
                stops,
                bus: UnitBus::new(unit),
                journal: journal::Journal::default(),
                seen: Mutex::default(),
            }),
        }
    }

    /// Observes the machine's processes, without the unit.
    async fn observe_processes(&self) -> MemberProcess {
        let inner = Arc::clone(&self.inner);
        let observed =
            tokio::task::spawn_blocking(move || inner.member_paths().observe(None)).await;
        observed.unwrap_or_else(|why| {
            MemberProcess::Unknown(format!("the process thread exited: {why}"))
        })
    }

    /// Observes processes and unit: each may show something that the other does not.
    async fn observe(&self) -> MemberProcess {
        let before = self.inner.bus.state().await;
        match self.observe_processes().await {
            MemberProcess::Stopped => {}
            MemberProcess::Running(found, reach) => {
                self.inner.seen().arguments = found[0].arguments().unwrap_or_default();
                self.note_container(&found[0]).await;
                return self.inner.check_cgroup(found, reach, before.as_ref().ok());
            }
            unknown @ MemberProcess::Unknown(_) => return unknown,
        }
        // a gate that ran before the processes were read may have been replaced by etcd since
        for state in [before, self.inner.bus.state().await] {
            match state {
                Ok(state) if !state.has_gate => {
                    return MemberProcess::Unknown(self.inner.no_gate());
                }
                Ok(state) if state.is_at_rest() => {}
                Ok(state) => return MemberProcess::Unknown(format!("its unit is {state}")),
                Err(why) => return MemberProcess::Unknown(why.0),
            }
        }
        // a container that waits for its restart has no process
        match self.inner.bus.command(self.inner.permits.member_file()).await {
            Ok(command) => self
                .inner
                .could_come_back(&command)
                .map_or(MemberProcess::Stopped, MemberProcess::Unknown),
            Err(why) => MemberProcess::Unknown(why.0),
        }
    }

    /// Remembers whether this etcd runs in a container, which a script may hide.
    async fn note_container(&self, etcd: &EtcdProcess) {
        let in_container = etcd.is_in_container();
        let mut outside_unit = false;
        if in_container {
            let Ok(state) = self.inner.bus.state().await else { return };
            outside_unit = !state.holds(etcd.id.pid);
        }
        // a process that is ending shows neither its root nor its cgroup, and no arguments
        if identify(etcd.id.pid) == Some(etcd.id)
            && etcd.arguments().is_some_and(|words| !words.is_empty())
        {
            let mut seen = self.inner.seen();
            (seen.in_container, seen.outside_unit) = (in_container, outside_unit);
        }
    }

    /// Waits until etcd runs as decided, or the unit has given up.
    async fn wait_until_started(&self, start: &StartEtcd) -> Result<(), ServiceError> {
        loop {
            let before = self.inner.bus.state().await?;
            let observed = self.observe_processes().await;
            let state = self.inner.bus.state().await?;
            if let MemberProcess::Running(found, reach) = observed {
                let seen = self.inner.check_cgroup(found, reach, Some(&state));
                if seen.process() == (Process::Running { quarantined: start.quarantined }) {
                    return Ok(());
                }
                if matches!(
                    seen,
                    MemberProcess::Running(_, Reachability::Clients | Reachability::LocalSocket)
                ) {
                    self.inner.seen().quarantine_failed |= start.quarantined;
                    self.stop().await?;
                    return Err(self.inner.client_urls_ignored());
                }
            } else if before.is_at_rest() && state.is_at_rest() {
                return Err(ServiceError(format!("etcd was not started: its unit is {state}")));
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Kills etcd until no process is left and all signs show that it has stopped.
    async fn kill_until_stopped(&self) -> Result<(), ServiceError> {
        let begun = Instant::now();
        loop {
            match self.observe().await {
                MemberProcess::Stopped => return Ok(()),
                MemberProcess::Running(found, _) => {
                    self.stop_unit().await?;
                    if self.inner.bus.state().await?.is_at_rest() {
                        // the process does not belong to the unit
                        let killed =
                            tokio::task::spawn_blocking(move || member_process::kill_all(&found));
                        killed.await.unwrap_or_else(|why| Err(ServiceError(why.to_string())))?;
                    }
                }
                MemberProcess::Unknown(_) => {
                    let state = self.inner.bus.state().await?;
                    let waits = state.is_about_to_start() && begun.elapsed() < GATE_TIMEOUT;
                    if !waits && !state.is_at_rest() {
                        self.stop_unit().await?;
                    }
                }
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Stops the unit's current invocation, and notes that the agent did it. If the note can't be written,
    /// perhaps because /run is full, a fenced etcd must be stopped nevertheless.
    async fn stop_unit(&self) -> Result<(), ServiceError> {
        let state = self.inner.bus.state().await?;
        if let Err(why) = self.inner.stops.begin_own(&state.invocation) {
            tracing::warn!(%why, "can't record that the agent stopped etcd; it will look like an operator's stop");
        }
        self.inner.bus.stop_and_kill().await?;
        // an automatic restart may have begun another invocation in between
        let after = self.inner.bus.state().await?;
        if let Err(why) = self.inner.stops.begin_own(&after.invocation) {
            tracing::debug!(%why, "can't record the second invocation");
        }
        Ok(())
    }
}

#[async_trait]
impl Service for Systemd {
    async fn state(&self) -> Process {
        match self.observe().await {
            MemberProcess::Stopped if self.inner.is_stopped_by_operator().await => {
                Process::StoppedByOperator
            }
            MemberProcess::Unknown(why) => {
                tracing::debug!(why, "can't determine whether etcd is running");
                Process::Unknown
            }
            seen @ (MemberProcess::Running(..) | MemberProcess::Stopped) => seen.process(),
        }
    }

    async fn doubt(&self) -> Option<String> {
        self.observe().await.doubt()
    }

    fn other_data_dir(&self) -> Option<OtherDataDir> {
        DataDirNotes::of(&self.inner.config).read()
    }

    fn peer_names(&self) -> Option<Vec<String>> {
        crate::etcd::tls::peer::peer_names(&self.inner.config.environment)
    }

    async fn conflict(&self) -> Option<String> {
        let inner = &self.inner;
        let command = inner.bus.command(inner.permits.member_file()).await;
        let refused = match &command {
            Ok(command) => command.refusal_of(&inner.etcd, &inner.unit).await,
            Err(_) => None,
        };
        let mut seen = inner.seen();
        match command {
            Ok(command) => {
                seen.runs_installed = inner.etcd.is(command.program().0);
                let found = command.conflict(&inner.unit, &inner.config, &seen.arguments);
                // the options of a container that was not recognised look like flags of etcd
                let unknown = inner.unknown_container(&command, &seen);
                let found = if command.is_script() { unknown.or(found) } else { found.or(unknown) };
                seen.conflict = found
                    .or_else(|| seen.quarantine_failed.then(|| inner.client_urls_ignored().0))
                    .or_else(|| inner.config.log_dir().conflict())
                    .or(refused);
            }
            Err(why) => tracing::debug!(%why, "can't determine how the unit starts etcd"),
        }
        seen.conflict.clone()
    }

    async fn versions(&self) -> InstalledVersions {
        let installed = self.inner.etcd.versions().await;
        InstalledVersions {
            etcd: installed.etcd.filter(|_| self.inner.seen().runs_installed),
            ..installed
        }
    }

    async fn last_error(&self) -> Option<String> {
        self.inner.journal.last_error(&self.inner.unit)
    }

    async fn last_exit(&self) -> Option<String> {
        self.inner.bus.last_exit().await.ok()?
    }

    async fn quota(&self) -> Option<u64> {
        self.observe().await.quota()
    }

    async fn configured_quota(&self) -> Option<u64> {
        let inner = &self.inner;
        let command = inner.bus.command(inner.permits.member_file()).await.ok();
        // with a configuration file, etcd ignores the unit's settings
        let command = command.filter(|_| inner.config.etcd_file.is_none());
        command.and_then(|command| command.quota()).or_else(|| inner.config.quota())
    }

    async fn start(&self, start: &StartEtcd) -> Result<(), ServiceError> {
        if let Some(conflict) = self.conflict().await.filter(|_| is_decided(start)) {
            return Err(ServiceError(conflict));
        }
        let inner = &self.inner;
        let seen = self.observe().await;
        inner.member_paths().prepare(&seen, start)?;
        let command = inner.bus.command(inner.permits.member_file()).await?;
        let has_file = is_decided(start) && command.as_file(&inner.config).is_some();
        let flag = command.flag_of(&inner.config.variables(Some(start)));
        if let Some(flag) = flag.filter(|_| !has_file) {
            let unit = &inner.unit;
            let text = format!(
                "{unit} has {flag}, which prevents the agent from starting etcd: remove it"
            );
            return Err(ServiceError(text));
        }
        // before the unit is started: an operator's stop that comes later must be kept
        inner.stops.forget()?;
        inner.permits.issue(start)?;
        let started = async {
            inner.bus.start().await?;
            self.wait_until_started(start).await
        };
        let started = tokio::time::timeout(START_TIMEOUT, started).await.unwrap_or_else(|_| {
            let seconds = START_TIMEOUT.as_secs();
            Err(ServiceError(format!("etcd's unit has not started it within {seconds} s")))
        });
        // a permit that was not taken must not apply to a later start
        inner.permits.withdraw()?;
        started
    }

    async fn stop(&self) -> Result<(), ServiceError> {
        if let Err(why) = self.inner.permits.withdraw() {
            tracing::warn!(%why, "a permit could not be removed"); // a fenced etcd is stopped anyway
        }
        let ended = tokio::time::timeout(STOP_TIMEOUT, self.kill_until_stopped()).await;
        let ended = match ended {
            Ok(ended) => ended,
            Err(_) => match self.observe().await {
                MemberProcess::Stopped => Ok(()),
                seen @ (MemberProcess::Running(..) | MemberProcess::Unknown(_)) => {
                    Err(member_process::not_stopped(&seen))
                }
            },
        };
        if ended.is_ok() {
            self.inner.bus.reset_failed().await; // a killed unit counts as failed until it is reset
        }
        ended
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
    fn member_paths(&self) -> MemberPaths<'_> {
        MemberPaths {
            data_dir: &self.config.data_dir,
            listen_peer_urls: &self.config.listen_peer_urls,
            start_lock: None,
            log: self.config.log_dir(),
            other_dir: DataDirNotes::of(&self.config),
        }
    }

    /// If etcd and its unit both run, but etcd is not a process of the unit, something started it that a stop
    /// of the unit does not reach, such as a container's daemon.
    fn check_cgroup(
        &self,
        found: Vec<EtcdProcess>,
        reach: Reachability,
        state: Option<&UnitState>,
    ) -> MemberProcess {
        let outside = |state: &&UnitState| {
            !state.cgroup.is_empty()
                && !state.is_at_rest()
                && !found.iter().any(|etcd| state.holds(etcd.id.pid))
        };
        if state.filter(outside).is_some() {
            return MemberProcess::Unknown(format!(
                "etcd (pid {}) is not a process of {}: the agent can't manage a containerized etcd through its unit",
                found[0].id.pid, self.unit
            ));
        }
        MemberProcess::Running(found, reach)
    }

    /// Why etcd could start again without the gate, although nothing of it runs (A3).
    fn could_come_back(&self, command: &UnitCommand) -> Option<String> {
        let by_policy = command.container().and_then(Container::restarts_itself);
        by_policy.or_else(|| self.unknown_container(command, &self.seen()))
    }

    /// The conflict if the last etcd ran in a container that the unit's command does not explain.
    fn unknown_container(&self, command: &UnitCommand, seen: &SeenStarts) -> Option<String> {
        (seen.outside_unit || seen.in_container && command.is_script()).then(|| {
            let how = if seen.outside_unit { "outside its unit" } else { "with unknown options" };
            format!(
                "{} should start etcd, but etcd was seen in a container {how}, which could come back after it was \
                 fenced: remove that container, {USE_PODMAN}, then restart etcd and the agent",
                command.place_of_command("ExecStart", &self.unit)
            )
        })
    }

    fn seen(&self) -> MutexGuard<'_, SeenStarts> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn client_urls_ignored(&self) -> ServiceError {
        ServiceError(format!(
            "etcd did not take its client URLs from {}: does {}, or a script in it, set them by a flag, or \
             from a file that it reads after that one? Correct that, and restart the agent",
            self.permits.member_file().display(),
            self.unit
        ))
    }

    fn no_gate(&self) -> String {
        format!(
            "{} has no gate: etcd could be started despite a fence. Run `requorum setup`, which puts \
             40-requorum.conf into /etc/systemd/system/{}.d, and check that no later file sets ExecCondition=",
            self.unit, self.unit
        )
    }

    /// An operator's stop is in force: its ExecStopPost noted it, or systemd shows that it came between two
    /// invocations.
    async fn is_stopped_by_operator(&self) -> bool {
        if self.stops.by_operator() {
            return true;
        }
        let Ok(state) = self.bus.state().await else { return false };
        let required = self.bus.required_units().await.ok();
        state.to_unit_exit(self.stops.is_own(&state.invocation), required).is_operator_stop()
    }
}
