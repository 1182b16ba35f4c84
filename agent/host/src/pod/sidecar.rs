//! Runs etcd in the pod of a StatefulSet, where the agent is a sidecar of the gate (docs/protocol/pods.md#the-pod).
//!
//! The gate's files are in a directory that lives as long as the pod. Only the start lock is on the volume, because an
//! old and a new pod on one node share nothing else.

use super::{
    files::{GateFiles, Permit},
    gate,
    gated::{self, Gated},
};
use crate::{
    disk::{durable, volumes},
    etcd::{last_error, tools::installed::InstalledEtcd},
    process::{
        etcd_settings,
        exec_config::ExecConfig,
        member_process::{MemberPaths, MemberProcess},
    },
    service_kind::{Checked, ServiceKind},
};
use agent_ports::{
    permits::StartPermits,
    service::{Service, ServiceError},
};
use async_trait::async_trait;
use protocol::{
    cluster::Instance, divergence::OtherDataDir, observation::Process, turn::StartEtcd,
    version::InstalledVersions,
};
use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

const START_LOCK: &str = "etcd.lock";
/// In the state directory: the id that follows from the present claim, and the one that the volume has instead.
const KEPT_ID: &str = "kept-id";

/// `REQUORUM_POD_DIR`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sidecar(PathBuf);

impl Sidecar {
    /// `dir`: the directory that the containers of the pod share.
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        Self(dir.into())
    }

    /// The files that the agent shares with the gate.
    pub fn files(&self) -> GateFiles {
        GateFiles { state_dir: self.0.clone(), runtime_dir: self.0.clone() }
    }

    /// Whether the gate has copied etcd's programs.
    pub fn has_tools(&self) -> bool {
        self.files().tools().join("etcdutl").exists()
    }

    /// Makes the directories on the volume and gives it an id, unless it has one. Copies the gate from `programs`.
    /// Returns the machine's id, which no copy of the volume has, because that belongs to another claim.
    ///
    /// # Errors
    /// The volume or the pod's directory can't be written.
    pub fn prepare(
        &self,
        [data_dir, state_dir]: [&Path; 2],
        claim: &str,
        programs: &Path,
    ) -> io::Result<Instance> {
        [data_dir, state_dir].into_iter().try_for_each(durable::make_dirs)?;
        let file = state_dir.join(volumes::POD_VOLUME_FILE);
        if durable::read(&file)?.is_none_or(|id| id.trim_ascii().is_empty()) {
            durable::write(&file, &uuid::Uuid::new_v4().simple().to_string().as_bytes()[..12])?;
        }
        let volume = volumes::pod_volume(state_dir);
        let volume =
            volume.ok_or_else(|| io::Error::other(format!("{} can't be read", file.display())))?;
        let own = format!("{claim}-{volume}");
        let kept = durable::read(&state_dir.join(KEPT_ID))?.unwrap_or_default();
        let kept = String::from_utf8_lossy(&kept);
        let instance = kept.strip_prefix(&format!("{own} ")).map_or(own, str::to_owned);
        self.files().install(programs, Some(&instance))?;
        Ok(Instance(instance))
    }

    /// From the next pod on, the volume has the id `earlier` instead of `own`. A copy under yet another claim does not.
    ///
    /// # Errors
    /// The volume can't be written.
    pub fn keep_id(&self, state_dir: &Path, own: &Instance, earlier: &Instance) -> io::Result<()> {
        durable::write(&state_dir.join(KEPT_ID), format!("{own} {earlier}").as_bytes())
    }

    /// Whether the files of the volume were deleted while this pod ran.
    pub fn is_emptied(&self, state_dir: &Path) -> bool {
        let exists = durable::exists(&state_dir.join(volumes::POD_VOLUME_FILE));
        self.files().instance().is_some() && exists.is_ok_and(|exists| !exists)
    }

    /// Gives such a volume its id again, so that it is the same machine with its data lost.
    ///
    /// # Errors
    /// The volume can't be written.
    pub fn restore_id(&self, [data_dir, state_dir]: [&Path; 2]) -> io::Result<()> {
        let instance = self.files().instance().filter(|_| self.is_emptied(state_dir));
        let Some((_, id)) = instance.as_ref().and_then(|it| it.rsplit_once('-')) else {
            return Ok(());
        };
        [data_dir, state_dir].into_iter().try_for_each(durable::make_dirs)?;
        durable::write(&state_dir.join(volumes::POD_VOLUME_FILE), id.as_bytes())
    }

    /// Runs the gate, as [`gate::run`] does in a static pod.
    ///
    /// # Errors
    /// As there, or the pod was not prepared.
    pub async fn run_gate(&self, state_dir: &Path, command: &[String]) -> io::Result<u8> {
        let files = self.files();
        let instance = files
            .instance()
            .ok_or_else(|| io::Error::other("`requorum pod prepare` has not run"))?;
        gate::run_with(files, (state_dir, state_dir.join(START_LOCK)), Instance(instance), command)
            .await
    }
}

#[async_trait]
impl ServiceKind for Sidecar {
    fn settings(&self) -> Vec<(&'static str, String)> {
        vec![("REQUORUM_POD_DIR", self.0.display().to_string())]
    }

    fn socket(&self, state_dir: &Path) -> PathBuf {
        crate::process::exec::ExecKind.socket(state_dir)
    }

    fn service(&self, config: ExecConfig) -> Arc<dyn Service> {
        let etcd = InstalledEtcd::new(&config.etcd_dir);
        Arc::new(Container(Arc::new(Inner { files: self.files(), config, etcd })))
    }

    fn permits(&self, _: ExecConfig) -> Option<Arc<dyn StartPermits>> {
        None
    }

    async fn check(&self, _: ExecConfig) -> Checked {
        Ok(Vec::new())
    }

    fn advice(&self, _: &Checked) -> (String, Option<String>) {
        ("none: the gate in this pod starts etcd".into(), None)
    }

    fn unit(&self) -> Option<String> {
        None
    }
}

/// etcd's container.
struct Container(Arc<Inner>);

struct Inner {
    files: GateFiles,
    config: ExecConfig,
    etcd: InstalledEtcd,
}

impl Inner {
    fn member_paths(&self) -> MemberPaths<'_> {
        gated::member_paths(&self.config, self.config.state_dir.join(START_LOCK))
    }
}

impl Gated for Inner {
    fn files(&self) -> (&GateFiles, &ExecConfig) {
        (&self.files, &self.config)
    }

    fn observe(&self) -> MemberProcess {
        self.member_paths().observe(None)
    }
}

#[async_trait]
impl Service for Container {
    async fn state(&self) -> Process {
        gated::observe(&self.0).await.process()
    }

    async fn doubt(&self) -> Option<String> {
        gated::observe(&self.0).await.doubt()
    }

    async fn quota(&self) -> Option<u64> {
        gated::observe(&self.0).await.quota()
    }

    async fn configured_quota(&self) -> Option<u64> {
        self.0.config.quota()
    }

    async fn conflict(&self) -> Option<String> {
        self.0.etcd.conflict(&[], "the chart's values").await
    }

    fn peer_names(&self) -> Option<Vec<String>> {
        crate::etcd::tls::peer::peer_names(&self.0.config.environment)
    }

    async fn versions(&self) -> InstalledVersions {
        self.0.etcd.versions().await
    }

    async fn last_error(&self) -> Option<String> {
        last_error::in_file(&self.0.files.runtime_dir.join("etcd.log")).ok()?
    }

    async fn last_exit(&self) -> Option<String> {
        fs::read_to_string(self.0.files.last_exit()).ok()
    }

    fn has_container_ended(&self) -> bool {
        !self.0.files.has_gate()
    }

    async fn start(&self, start: &StartEtcd) -> Result<(), ServiceError> {
        self.0.member_paths().prepare(&gated::observe(&self.0).await, start)?;
        if self.has_container_ended() {
            return Err(ServiceError("the kubelet does not run etcd's container".into()));
        }
        let mut permit = Permit::new(&self.0.config, start);
        if start.quarantined {
            // The readiness probe asks there, and must fail while clients can't connect.
            permit.variables.push((etcd_settings::variable("listen-metrics-urls"), String::new()));
        }
        gated::start(&self.0, start, &permit).await
    }

    async fn stop(&self) -> Result<(), ServiceError> {
        gated::stop(&self.0).await
    }

    fn missing_gate(&self) -> Option<String> {
        None
    }

    fn rollback_warning(&self) -> Option<String> {
        None
    }

    fn other_data_dir(&self) -> Option<OtherDataDir> {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_keeps_its_id_unless_the_file_is_empty() {
        let dir = tempfile::tempdir().expect("made");
        let [pod, data, state] = ["pod", "data", "state"].map(|it| dir.path().join(it));
        durable::write(&dir.path().join(super::super::files::PROGRAM), b"gate").expect("written");
        let prepare = || Sidecar::new(&pod).prepare([&data, &state], "claim", dir.path());
        let first = prepare().expect("prepared");
        assert_eq!(prepare().expect("prepared"), first);
        durable::write(&state.join(volumes::POD_VOLUME_FILE), b"\n").expect("written");
        let second = prepare().expect("prepared");
        assert_ne!(second, first);
        assert_eq!(second.0.len(), first.0.len());
    }
}
