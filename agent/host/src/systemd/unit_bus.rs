//! Reads and controls one systemd unit over D-Bus. Every call reads the current state. A lost connection is
//! made again: after `systemctl daemon-reexec` the old one no longer works.

use super::{
    unit_command::{UnitCommand, UnitDefinition},
    unit_lines::UnitLines,
    unit_state::{Command, UnitState, is_gate},
};
use agent_ports::service::ServiceError;
use protocol::{
    time::Span,
    unit_exit::{RequiredUnit, UnitJob},
};
use std::{
    fmt,
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::{sync::Mutex, time::timeout};
use zbus::{Connection, OwnedObjectPath, OwnedVariant};

const SYSTEMD: &str = "org.freedesktop.systemd1";
const MANAGER: &str = "org.freedesktop.systemd1.Manager";
/// How long systemd may take to answer. It answers at once unless it is stuck.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

const UNIT: &str = "org.freedesktop.systemd1.Unit";
const SERVICE: &str = "org.freedesktop.systemd1.Service";
/// The kinds of dependency by which the end of another unit ends this one (systemd.unit(5)).
const REQUIREMENTS: [&str; 4] = ["Requires", "Requisite", "BindsTo", "PartOf"];
/// The dependencies of [`REQUIREMENTS`], as the other unit lists them.
const DEPENDENTS: [&str; 3] = ["RequiredBy", "BoundBy", "ConsistsOf"];

/// The connection to one unit.
pub(crate) struct UnitBus {
    unit: String,
    connection: Mutex<Option<Connection>>,
}

impl UnitBus {
    pub(crate) fn new(unit: &str) -> Self {
        Self { unit: unit.to_owned(), connection: Mutex::new(None) }
    }

    /// The state of the unit.
    ///
    /// # Errors
    /// systemd does not answer, or it does not know the unit.
    pub(crate) async fn state(&self) -> Result<UnitState, ServiceError> {
        let path = self.path_of(&self.unit).await?;
        if self.text(&path, UNIT, "LoadState").await? == "not-found" {
            return Err(ServiceError(self.no_unit()));
        }
        Ok(UnitState {
            active: self.text(&path, UNIT, "ActiveState").await?,
            sub: self.text(&path, UNIT, "SubState").await?,
            result: self.text(&path, SERVICE, "Result").await?,
            job: self.job(&path).await?,
            invocation: hex::encode(self.read::<Vec<u8>>(&path, UNIT, "InvocationID").await?),
            cgroup: self.text(&path, SERVICE, "ControlGroup").await?,
            is_wanted: self.read::<bool>(&path, UNIT, "ConditionResult").await?
                && self.read::<bool>(&path, UNIT, "AssertResult").await?,
            has_gate: is_gate(&self.read::<Vec<Command>>(&path, SERVICE, "ExecCondition").await?),
        })
    }

    /// How the unit's last run failed. The number is an exit code or a signal, as the result says.
    pub(crate) async fn last_exit(&self) -> Result<Option<String>, ServiceError> {
        let path = self.path_of(&self.unit).await?;
        let result = self.text(&path, SERVICE, "Result").await?;
        let status = self.read::<i32>(&path, SERVICE, "ExecMainStatus").await?;
        Ok((result != "success").then(|| format!("{result}: {status}")))
    }

    /// Whether systemd knows the unit.
    ///
    /// # Errors
    /// It does not answer.
    pub(crate) async fn is_known(&self) -> Result<bool, ServiceError> {
        let path = self.path_of(&self.unit).await?;
        Ok(self.text(&path, UNIT, "LoadState").await? != "not-found")
    }

    pub(crate) fn no_unit(&self) -> String {
        format!("systemd does not know the unit {}", self.unit)
    }

    /// The units that this one requires.
    pub(crate) async fn required_units(&self) -> Result<Vec<RequiredUnit>, ServiceError> {
        let path = self.path_of(&self.unit).await?;
        let started_at = self.read::<u64>(&path, UNIT, "ActiveEnterTimestampMonotonic").await?;
        let etcd_ended = self.read::<u64>(&path, UNIT, "ActiveExitTimestampMonotonic").await?;
        let bound = self.related(&["BindsTo"]).await?;
        let mutual = self.bound_both_ways().await?;
        let mut required_units = Vec::new();
        for unit in self.related(&REQUIREMENTS).await? {
            let path = self.path_of(&unit).await?;
            let ended = self.read::<u64>(&path, UNIT, "InactiveEnterTimestampMonotonic").await?;
            let active = self.text(&path, UNIT, "ActiveState").await?;
            required_units.push(RequiredUnit {
                is_inactive: active == "inactive",
                has_failed: active == "failed",
                ended_since: ended > started_at,
                ended_before: Span(etcd_ended.saturating_sub(ended) / 1000), // systemd counts microseconds
                is_bound: bound.contains(&unit),
                is_mutual: mutual.contains(&unit),
            });
        }
        Ok(required_units)
    }

    /// The units that end when this one ends, and the other way round.
    pub(crate) async fn bound_both_ways(&self) -> Result<Vec<String>, ServiceError> {
        let followers = self.related(&DEPENDENTS).await?;
        let required_units = self.related(&REQUIREMENTS).await?;
        Ok(required_units.into_iter().filter(|unit| followers.contains(unit)).collect())
    }

    async fn related(&self, kinds: &[&str]) -> Result<Vec<String>, ServiceError> {
        let path = self.path_of(&self.unit).await?;
        let mut units = Vec::new();
        for kind in kinds {
            units.extend(self.read::<Vec<String>>(&path, UNIT, kind).await?);
        }
        Ok(units)
    }

    /// Starts the unit, and does not wait for it. The start limit is reset first, because it is meant for
    /// repeated automatic restarts and not for the agent.
    pub(crate) async fn start(&self) -> Result<(), ServiceError> {
        self.reset_failed().await;
        self.call_manager("StartUnit", &(self.unit.as_str(), "replace")).await
    }

    /// Restarts the unit if it runs, and does not wait for it.
    pub(crate) async fn try_restart(&self) -> Result<(), ServiceError> {
        self.call_manager("TryRestartUnit", &(self.unit.as_str(), "replace")).await
    }

    /// Cancels every queued start, and kills what runs: etcd's log is made for that.
    pub(crate) async fn stop_and_kill(&self) -> Result<(), ServiceError> {
        self.call_manager("StopUnit", &(self.unit.as_str(), "replace")).await?;
        let killed = self.call_manager("KillUnit", &(self.unit.as_str(), "all", 9_i32)).await;
        if let Err(why) = killed {
            tracing::debug!(%why, "nothing was left to kill"); // the caller checks again
        }
        Ok(())
    }

    /// Resets the unit's failed state. It is no error if the unit has not failed.
    pub(crate) async fn reset_failed(&self) {
        if let Err(why) = self.call_manager("ResetFailedUnit", &(self.unit.as_str(),)).await {
            tracing::debug!(%why, "the failed state of etcd's unit was not reset");
        }
    }

    /// How the unit starts etcd. `member_file`: the file that the gate writes for each start; it is not a
    /// setting.
    ///
    /// # Errors
    /// systemd does not answer.
    pub(crate) async fn command(&self, member_file: &Path) -> Result<UnitCommand, ServiceError> {
        Ok(UnitCommand::new(&self.definition().await?, member_file))
    }

    /// What the unit's files say about its command.
    pub(crate) async fn definition(&self) -> Result<UnitDefinition, ServiceError> {
        let path = self.path_of(&self.unit).await?;
        let commands = self.read::<Vec<Command>>(&path, SERVICE, "ExecStart").await?;
        let environment = self.read::<Vec<String>>(&path, SERVICE, "Environment").await?;
        let files = self.read::<Vec<(String, bool)>>(&path, SERVICE, "EnvironmentFiles").await?;
        let files: Vec<PathBuf> = files.into_iter().map(|(file, _)| PathBuf::from(file)).collect();
        let unset = self.read::<Vec<String>>(&path, SERVICE, "UnsetEnvironment").await?;
        let mut sources = vec![self.text(&path, UNIT, "FragmentPath").await?];
        sources.extend(self.read::<Vec<String>>(&path, UNIT, "DropInPaths").await?);
        Ok(UnitDefinition { commands, environment, files, unset, lines: UnitLines::read(&sources) })
    }

    /// A value of the section `[Service]`, such as `Restart`.
    pub(crate) async fn service_setting(&self, key: &str) -> Result<String, ServiceError> {
        self.text(&self.path_of(&self.unit).await?, SERVICE, key).await
    }

    /// A list of that section, such as `ReadWritePaths`.
    pub(crate) async fn service_list(&self, key: &str) -> Result<Vec<String>, ServiceError> {
        self.read(&self.path_of(&self.unit).await?, SERVICE, key).await
    }

    /// The unit's own name, if it was named by an alias.
    pub(crate) async fn id(&self) -> Result<String, ServiceError> {
        self.text(&self.path_of(&self.unit).await?, UNIT, "Id").await
    }

    /// Whether the unit's files have changed since systemd read them.
    pub(crate) async fn needs_reload(&self) -> Result<bool, ServiceError> {
        self.read(&self.path_of(&self.unit).await?, UNIT, "NeedDaemonReload").await
    }

    /// `systemctl daemon-reload`.
    pub(crate) async fn reload(&self) -> Result<(), ServiceError> {
        self.call_manager("Reload", &()).await
    }

    /// The loaded units that this unit's name matches as a pattern, and the units whose files match `files`: systemd
    /// does not load a unit that is neither enabled nor running.
    pub(crate) async fn matching(&self, files: &str) -> Result<Vec<String>, ServiceError> {
        type Loaded = (
            String,
            String,
            String,
            String,
            String,
            String,
            OwnedObjectPath,
            u32,
            String,
            OwnedObjectPath,
        );
        let (manager, any_state) = ("/org/freedesktop/systemd1", Vec::<&str>::new());
        let body = (&any_state, vec![self.unit.as_str()]);
        let answer = self.call(manager, MANAGER, "ListUnitsByPatterns", &body).await?;
        let loaded: Vec<Loaded> =
            answer.body().deserialize().map_err(|why| self.failed("the list", &why))?;
        let answer = self
            .call(manager, MANAGER, "ListUnitFilesByPatterns", &(&any_state, vec![files]))
            .await?;
        let files: Vec<(String, String)> =
            answer.body().deserialize().map_err(|why| self.failed("the files", &why))?;
        let names = files.iter().filter_map(|(file, _)| file.rsplit('/').next());
        let names = names.filter(|name| !name.ends_with("@.service")); // a template can't be loaded
        Ok(loaded.into_iter().map(|unit| unit.0).chain(names.map(ToOwned::to_owned)).collect())
    }

    /// The job that is queued for the unit.
    async fn job(&self, path: &OwnedObjectPath) -> Result<UnitJob, ServiceError> {
        let (job, path) = self.read::<(u32, OwnedObjectPath)>(path, UNIT, "Job").await?;
        if job == 0 {
            return Ok(UnitJob::None);
        }
        let kind = self.text(&path, "org.freedesktop.systemd1.Job", "JobType").await?;
        Ok(if kind == "stop" { UnitJob::Stop } else { UnitJob::Other })
    }

    async fn call_manager<B>(&self, method: &str, body: &B) -> Result<(), ServiceError>
    where
        B: serde::Serialize + zbus::zvariant::DynamicType + Sync,
    {
        self.call("/org/freedesktop/systemd1", MANAGER, method, body).await.map(drop)
    }

    /// The D-Bus path of a unit. systemd loads the unit if necessary.
    async fn path_of(&self, unit: &str) -> Result<OwnedObjectPath, ServiceError> {
        let body = &(unit,);
        let answer = self.call("/org/freedesktop/systemd1", MANAGER, "LoadUnit", body).await?;
        answer.body().deserialize().map_err(|why| self.failed("the path", &why))
    }

    async fn text(
        &self,
        path: &OwnedObjectPath,
        interface: &str,
        name: &str,
    ) -> Result<String, ServiceError> {
        self.read(path, interface, name).await
    }

    /// A property, converted to its type.
    async fn read<T>(
        &self,
        path: &OwnedObjectPath,
        interface: &str,
        name: &str,
    ) -> Result<T, ServiceError>
    where
        T: TryFrom<OwnedVariant, Error: fmt::Display>,
    {
        let value = self.property(path, interface, name).await?;
        T::try_from(value).map_err(|why| self.failed(&format!("reading {name}"), &why))
    }

    async fn property(
        &self,
        path: &OwnedObjectPath,
        interface: &str,
        name: &str,
    ) -> Result<OwnedVariant, ServiceError> {
        let properties = "org.freedesktop.DBus.Properties";
        let answer = self.call(path.as_str(), properties, "Get", &(interface, name)).await?;
        answer.body().deserialize().map_err(|why| self.failed(&format!("reading {name}"), &why))
    }

    async fn call<B>(
        &self,
        path: &str,
        interface: &str,
        method: &str,
        body: &B,
    ) -> Result<zbus::Message, ServiceError>
    where
        B: serde::Serialize + zbus::zvariant::DynamicType + Sync,
    {
        let mut current = self.connection.lock().await;
        let called = async {
            let connection = match current.take() {
                Some(connection) => connection,
                None => Connection::system().await?,
            };
            let answer =
                connection.call_method(Some(SYSTEMD), path, Some(interface), method, body).await;
            if matches!(&answer, Ok(_) | Err(zbus::Error::MethodError(..))) {
                *current = Some(connection);
            }
            answer
        };
        match timeout(CALL_TIMEOUT, called).await {
            Ok(answer) => answer.map_err(|why| self.failed(method, &why)),
            Err(_) => Err(ServiceError(format!("systemd does not answer {method}"))),
        }
    }

    fn failed(&self, what: &str, why: &dyn fmt::Display) -> ServiceError {
        ServiceError(format!("{what} of unit {}: {why}", self.unit))
    }
}
