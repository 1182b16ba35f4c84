//! Runs etcd as a static pod of the kubelet, as kubeadm does. Implements the port [`Service`].
//!
//! The manifest stays in place. The container's first process is the [`gate`], which takes the agent's permit and
//! runs etcd as its child. etcd counts as stopped only if `member_process` finds no sign of it, and whatever the
//! kubelet may start next has the gate (A3).

pub mod answers;
pub mod api_server;
mod authority;
pub mod control_plane;
pub mod files;
pub mod gate;
mod gated;
mod image;
pub mod installer;
mod kubelet;
mod manifest;
mod patches;
mod variables;
mod probes;
mod requirements;
pub mod sidecar;
mod sighting;
pub mod static_pod;

use crate::{
    disk::durable,
    etcd::{config::flags, tools::installed::InstalledEtcd},
    process::{
        etcd_command::is_decided,
        etcd_settings,
        exec_config::ExecConfig,
        member_process::{MemberPaths, MemberProcess},
        other_data_dir::DataDirNotes,
    },
    service_kind::{Checked, ServiceKind},
};
use agent_ports::{
    permits::StartPermits,
    service::{Service, ServiceError},
};
use async_trait::async_trait;
use files::{GateFiles, Permit};
use gated::Gated;
use kubelet::Kubelet;
use protocol::{
    divergence::OtherDataDir, observation::Process, reason::Reason, turn::StartEtcd,
    version::InstalledVersions,
};
use sighting::Sightings;
use static_pod::StaticPod;
use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

#[async_trait]
impl ServiceKind for StaticPod {
    fn settings(&self) -> Vec<(&'static str, String)> {
        vec![
            ("REQUORUM_SERVICE", "static-pod".to_owned()),
            ("REQUORUM_POD_MANIFEST", self.manifest.display().to_string()),
            (
                "REQUORUM_RESTART_KUBELET",
                if self.restarts_kubelet { "on" } else { "off" }.to_owned(),
            ),
            ("REQUORUM_RUNTIME_DIR", self.runtime_dir.display().to_string()),
        ]
    }

    fn socket(&self, _: &Path) -> PathBuf {
        self.runtime_dir.join("member/etcd.sock")
    }

    fn service(&self, config: ExecConfig) -> Arc<dyn Service> {
        let (files, etcd) = (self.files(&config.state_dir), InstalledEtcd::new(&config.etcd_dir));
        Arc::new(Pod(Arc::new(Inner {
            pod: self.clone(),
            sightings: Sightings::new(files.sighting()),
            files,
            config,
            etcd,
            kubelet: Kubelet::default(),
        })))
    }

    fn permits(&self, _: ExecConfig) -> Option<Arc<dyn StartPermits>> {
        None
    }

    /// kubeadm may drop the gate at any time. The agent then goes on saving snapshots, and reports a conflict.
    async fn check(&self, _: ExecConfig) -> Checked {
        Ok(Vec::new())
    }

    fn advice(&self, _: &Checked) -> (String, Option<String>) {
        let patches = self.patches();
        let own = [patches.former(), patches.own()].into_iter().find(|own| own.exists());
        if let Some(why) = own.and_then(|own| patches.disorder(&own)) {
            return (why, Some("requorum setup".into()));
        }
        (format!("none: the kubelet starts etcd from {}", self.manifest.display()), None)
    }

    fn unit(&self) -> Option<String> {
        None
    }
}

/// etcd as a static pod.
struct Pod(Arc<Inner>);

struct Inner {
    pod: StaticPod,
    files: GateFiles,
    config: ExecConfig,
    etcd: InstalledEtcd,
    kubelet: Kubelet,
    sightings: Sightings,
}

impl Pod {
    async fn observe(&self) -> MemberProcess {
        gated::observe(&self.0).await
    }
}

#[async_trait]
impl Service for Pod {
    async fn state(&self) -> Process {
        match self.observe().await {
            MemberProcess::Stopped if !self.0.pod.manifest.exists() => {
                self.0.leave_empty_data_dir();
                Process::StoppedByOperator
            }
            MemberProcess::Unknown(why) => {
                tracing::debug!(why, "can't determine whether etcd is running");
                Process::Unknown
            }
            seen @ MemberProcess::Running(..) => {
                self.0.follow_rotated_keys();
                seen.process()
            }
            seen @ MemberProcess::Stopped => seen.process(),
        }
    }

    async fn doubt(&self) -> Option<String> {
        self.observe().await.doubt()
    }

    async fn quota(&self) -> Option<u64> {
        self.observe().await.quota()
    }

    async fn configured_quota(&self) -> Option<u64> {
        let manifest = self.0.pod.read().ok()??;
        etcd_settings::quota(Some(manifest.setting(etcd_settings::QUOTA)?))
    }

    async fn conflict(&self) -> Option<String> {
        let file = self.0.pod.manifest.display().to_string();
        match self.0.conflict() {
            Some(conflict) => Some(conflict),
            // `kubeadm reset` does this first, and may remove the manifest only after a restore would have begun
            None if !self.0.has_member() && kubelet::is_stopped().await => Some(
                "etcd's data is gone and the kubelet is stopped: unless `kubeadm reset` is under way, start it".into(),
            ),
            // after an upgrade the flags may be for a newer etcd than the last one that was copied
            None => self.0.etcd.conflict(&[], &file).await,
        }
    }

    fn missing_gate(&self) -> Option<String> {
        self.0.missing_gate()
    }

    fn rollback_warning(&self) -> Option<String> {
        self.0.pod.authority_warning(&self.0.files.state_dir)
    }

    fn other_data_dir(&self) -> Option<OtherDataDir> {
        DataDirNotes::of(&self.0.config).read()
    }

    fn peer_names(&self) -> Option<Vec<String>> {
        crate::etcd::tls::peer::peer_names(&self.0.config.environment)
    }

    async fn versions(&self) -> InstalledVersions {
        self.0.etcd.versions().await
    }

    async fn last_error(&self) -> Option<String> {
        tokio::task::spawn_blocking(kubelet::last_error).await.ok()?
    }

    async fn last_exit(&self) -> Option<String> {
        std::fs::read_to_string(self.0.files.last_exit()).ok()
    }

    async fn start(&self, start: &StartEtcd) -> Result<(), ServiceError> {
        let inner = &self.0;
        if let Some(conflict) = self.conflict().await.filter(|_| is_decided(start)) {
            return Err(ServiceError(conflict));
        }
        inner.member_paths().prepare(&self.observe().await, start)?;
        let is_in_restore = inner.config.is_in_restore(start);
        if !inner.files.has_gate() {
            if (is_decided(start) || is_in_restore) && inner.pod.restarts_kubelet {
                inner.kubelet.restart("it does not run etcd's pod").await;
            }
            return Err(ServiceError("the kubelet does not run etcd's pod".into()));
        }
        gated::start(inner, start, &Permit::new(&inner.config, start)).await?;
        if is_in_restore && !start.quarantined && inner.pod.restarts_kubelet {
            let inner = Arc::clone(inner);
            tokio::spawn(async move { inner.kubelet.revive_api_server(&inner.pod.manifest).await });
        }
        Ok(())
    }

    async fn stop(&self) -> Result<(), ServiceError> {
        gated::stop(&self.0).await
    }

    fn has_container_ended(&self) -> bool {
        false
    }
}

impl Gated for Inner {
    fn files(&self) -> (&GateFiles, &ExecConfig) {
        (&self.files, &self.config)
    }

    fn observe(&self) -> MemberProcess {
        // first: a container without the gate may start until the kubelet has applied the manifest
        let doubt = self.missing_gate().or_else(|| self.is_being_replaced());
        match (self.member_paths().observe(None), doubt) {
            (MemberProcess::Stopped, Some(why)) => MemberProcess::Unknown(why),
            (seen, _) => seen,
        }
    }
}

impl Inner {
    fn member_paths(&self) -> MemberPaths<'_> {
        gated::member_paths(&self.config, self.files.start_lock())
    }

    /// The gate admits only the protected cluster, so the keys beside its etcd are that cluster's.
    fn follow_rotated_keys(&self) {
        if self.files.has_gate()
            && self.has_member()
            && let Err(why) = self.pod.record_authority(&self.files.state_dir)
        {
            tracing::debug!(%why, "can't record the digests of kubeadm's keys");
        }
    }

    fn has_member(&self) -> bool {
        self.config.data_dir.join("member").exists()
    }

    /// `kubeadm reset` empties the data directory before it removes the manifest, and `kubeadm init` refuses one that
    /// has got the agent's directories back meanwhile. Only empty ones are removed.
    fn leave_empty_data_dir(&self) {
        if !self.has_member() {
            for dir in [".requorum/scratch", ".requorum/new", ".requorum"] {
                drop(std::fs::remove_dir(self.config.data_dir.join(dir)));
            }
        }
    }

    /// Why the kubelet could start etcd without the gate. A removed manifest may come back as it was.
    fn missing_gate(&self) -> Option<String> {
        let seen = self.files.seen_in_manifest();
        let has_gate = match self.pod.read() {
            Ok(Some(manifest)) => manifest.has_gate(&self.files),
            Ok(None) => seen.exists(),
            Err(why) => return Some(why),
        };
        if has_gate != seen.exists() {
            let noted = if has_gate { durable::write(&seen, b"") } else { durable::remove(&seen) };
            if let Err(why) = noted {
                tracing::debug!(%why, "can't record whether the manifest has the gate");
            }
        }
        let file = self.pod.manifest.display();
        (!has_gate).then(|| {
            format!("{file} has no gate, so etcd could start despite a fence: run `requorum setup`")
        })
    }

    /// Between two containers, as in an upgrade, etcd has not failed.
    fn is_being_replaced(&self) -> Option<String> {
        let now = sighting::now();
        let first_seen = self.sightings.first_seen(&self.pod.manifest.metadata().ok()?, now);
        (protocol::pod::may_be_replacing(now, first_seen) && !self.files.has_gate())
            .then(|| "the kubelet has not applied the new manifest yet".into())
    }

    fn conflict(&self) -> Option<String> {
        let file = self.pod.manifest.display();
        let manifest = match self.pod.read() {
            Ok(Some(manifest)) => manifest,
            Ok(None) => return Some(Reason::removed_manifest(&file.to_string()).text.into()),
            Err(why) => return Some(why),
        };
        let mut others = flags::overriding(manifest.arguments(), &self.config);
        others.retain(|flag| !flags::is_decided(flag.name)); // the gate replaces those
        let differ = (!others.is_empty()).then(|| {
            format!(
                "{} in {file} differs from the agent's settings: correct those",
                flags::listed(&others)
            )
        });
        let unfit = manifest.unfit().map(|why| format!("{file}: {why}"));
        let keys = || self.pod.changed_keys(&self.files.state_dir, &self.config.data_dir);
        self.missing_gate()
            .or(unfit)
            .or(differ)
            .or_else(keys)
            .or_else(|| self.config.log_dir().conflict())
    }
}
