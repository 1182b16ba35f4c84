//! The settings of a node whose etcd is a static pod, and what its manifest says now.

use super::{files::GateFiles, kubelet::entries, manifest::Manifest, patches::Patches};
use agent_ports::limits;
use std::{
    io,
    path::{Path, PathBuf},
};

/// `REQUORUM_SERVICE=static-pod`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StaticPod {
    /// The pod's manifest.
    pub manifest: PathBuf,
    /// The agent's own directory that is emptied at boot.
    pub runtime_dir: PathBuf,
    /// Whether the agent may restart the kubelet in a restore.
    pub restarts_kubelet: bool,
}

impl StaticPod {
    /// Where kubeadm writes the manifest.
    pub const MANIFEST: &str = "/etc/kubernetes/manifests/etcd.yaml";

    /// The files that its gate shares with an agent that has this state directory.
    pub fn files(&self, state_dir: &Path) -> GateFiles {
        GateFiles { state_dir: state_dir.to_owned(), runtime_dir: self.runtime_dir.clone() }
    }

    /// A file or directory in kubeadm's directory, usually `/etc/kubernetes`.
    pub(super) fn of_kubeadm(&self, name: &str) -> PathBuf {
        self.manifest.ancestors().nth(2).unwrap_or_else(|| Path::new("/")).join(name)
    }

    pub(super) fn patches(&self) -> Patches {
        Patches(self.of_kubeadm("patches"))
    }

    /// `None`: there is no manifest. The error names the file.
    pub(super) fn read(&self) -> Result<Option<Manifest>, String> {
        let file = self.manifest.display();
        if let Some(copy) = self.copy() {
            return Err(format!(
                "the kubelet also reads {}, which could start etcd without the gate: move it out of that directory",
                copy.display()
            ));
        }
        match limits::read_text(&self.manifest) {
            Ok(text) => Manifest::parse(&text).map(Some).map_err(|why| format!("{file}: {why}")),
            Err(why) if why.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(why) => Err(format!("{file}: {why}")),
        }
    }

    /// Another file for the same pod, such as an editor's backup. The kubelet skips only names that begin with a dot.
    fn copy(&self) -> Option<PathBuf> {
        let is_read = |file: &PathBuf| {
            *file != self.manifest
                && file.file_name().is_some_and(|name| !name.to_string_lossy().starts_with('.'))
        };
        let name = |file: &Path| Manifest::parse(&limits::read_text(file).ok()?).ok()?.pod_name();
        let own = name(&self.manifest).unwrap_or_else(|| "etcd".to_owned());
        entries(self.manifest.parent()?)
            .filter(is_read)
            .find(|file| name(file).as_ref() == Some(&own))
    }
}
