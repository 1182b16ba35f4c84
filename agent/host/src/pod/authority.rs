//! Notices that kubeadm's certificate authority was replaced, as `kubeadm reset` and `init` do. The objects in an older
//! snapshot belong to the previous one.

use super::{
    control_plane::authority::{fingerprints, trusted_by},
    static_pod::StaticPod,
};
use crate::disk::durable;
use sha2::{Digest as _, Sha256};
use std::{
    fs, io,
    path::{Path, PathBuf},
};

/// The files of kubeadm whose digests are recorded, each with its record in the state directory.
const KEYS: [(&str, &str); 2] =
    [("pki/ca.crt", "kubernetes-ca.sha256"), ("pki/sa.pub", "kubernetes-sa.sha256")];

impl StaticPod {
    fn digest(&self, name: &str) -> Option<(PathBuf, String)> {
        let file = self.of_kubeadm(name);
        let digest = hex::encode(Sha256::digest(fs::read(&file).ok()?));
        Some((file, digest))
    }

    /// Records the present authority and service account key as those of the protected cluster.
    ///
    /// # Errors
    /// The state directory can't be written.
    pub fn record_authority(&self, state_dir: &Path) -> io::Result<()> {
        for (name, record) in KEYS.map(|(name, record)| (name, state_dir.join(record))) {
            let recorded = fs::read_to_string(&record).unwrap_or_default();
            if let Some((_, digest)) = self.digest(name).filter(|it| it.1 != recorded) {
                durable::write(&record, digest.as_bytes())?;
            }
        }
        Ok(())
    }

    /// Why the backup must not be restored into an empty data directory, unless an operator accepts the new keys.
    pub fn changed_keys(&self, state_dir: &Path, data_dir: &Path) -> Option<String> {
        let is_changed = |(name, record): (&str, &str)| {
            let (file, digest) = self.digest(name)?;
            (fs::read_to_string(state_dir.join(record)).ok()? != digest).then_some(file)
        };
        let file =
            KEYS.into_iter().filter(|_| !data_dir.join("member").exists()).find_map(is_changed)?;
        Some(format!(
            "etcd's data is gone and {} has changed, so the backup's nodes or tokens would be rejected: see \
             docs/guides/after-kubeadm-reset.md, or accept that with `requorum setup --rollback`",
            file.display()
        ))
    }

    /// A warning against going back to a backup, unless the authority is known to be the recorded one.
    pub fn authority_warning(&self, state_dir: &Path) -> Option<String> {
        let (file, digest) = self.digest(KEYS[0].0)?;
        let finding = match fs::read_to_string(state_dir.join(KEYS[0].1)) {
            Ok(recorded) if recorded == digest => return None,
            Ok(_) => "has changed since this node was set up",
            Err(_) => "has changed if `kubeadm init` ran after the backup",
        };
        Some(format!(
            "kubeadm's CA ({}) {finding}. With another CA the backup's nodes and service account tokens are rejected: \
             first put the old keys back, as in docs/guides/after-kubeadm-reset.md",
            file.display()
        ))
    }

    /// Why the kubelet would not apply a changed manifest: it waits for an API server that it does not trust.
    pub fn kubelet_distrust(&self) -> Option<String> {
        let (config, ca) = (self.of_kubeadm("kubelet.conf"), self.of_kubeadm("pki/ca.crt"));
        let (trusted, own) = (trusted_by(&config).ok()?, fingerprints(&fs::read(&ca).ok()?));
        (!own.is_empty() && !own.iter().any(|it| trusted.contains(it)))
            .then(|| format!("{} does not trust {}", config.display(), ca.display()))
    }
}
