//! The directory of kubeadm's patches. kubeadm applies them in the order of their paths ([SRC] Kubernetes
//! cmd/kubeadm/app/util/patches/patches.go). The gate's patch must be the last one for etcd, because it shifts the words
//! of the command, which other patches address by position or replace as a whole.

use super::kubelet::entries;
use std::path::{Path, PathBuf};

/// The directory.
pub(super) struct Patches(pub(super) PathBuf);

impl Patches {
    /// The gate's patch.
    pub(super) fn own(&self) -> PathBuf {
        self.0.join("etcdzz-requorum+json.json")
    }

    /// Where version 0.3.0 wrote it.
    pub(super) fn former(&self) -> PathBuf {
        self.0.join("etcd-requorum+json.json")
    }

    /// Names a patch for etcd that kubeadm applies after `own`.
    pub(super) fn disorder(&self, own: &Path) -> Option<String> {
        let later = for_etcd(&self.0).into_iter().find(|patch| patch.as_path() > own)?;
        Some(format!(
            "kubeadm applies {} after {}, which can break the gate",
            later.display(),
            own.display()
        ))
    }
}

fn for_etcd(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for path in entries(dir) {
        if path.is_dir() && !path.is_symlink() {
            found.extend(for_etcd(&path));
        } else if path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("etcd"))
            && path.extension().is_some_and(|end| end == "json" || end == "yaml")
        {
            found.push(path);
        }
    }
    found
}
