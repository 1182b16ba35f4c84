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

const RECORD: &str = "kubernetes-ca.sha256";

impl StaticPod {
    fn authority(&self) -> Option<(PathBuf, String)> {
        let file = self.of_kubeadm("pki/ca.crt");
        let digest = hex::encode(Sha256::digest(fs::read(&file).ok()?));
        Some((file, digest))
    }

    /// Records the present authority as that of the protected cluster.
    ///
    /// # Errors
    /// The state directory can't be written.
    pub fn record_authority(&self, state_dir: &Path) -> io::Result<()> {
        self.authority().map_or(Ok(()), |(_, digest)| {
            durable::write(&state_dir.join(RECORD), digest.as_bytes())
        })
    }

    /// A warning against going back to a backup, unless the authority is known to be the recorded one.
    pub fn authority_warning(&self, state_dir: &Path) -> Option<String> {
        let (file, digest) = self.authority()?;
        let finding = match fs::read_to_string(state_dir.join(RECORD)) {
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
