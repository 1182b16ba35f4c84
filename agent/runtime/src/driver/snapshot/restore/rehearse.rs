//! Rehearses a restore: restores a snapshot in a temporary directory, starts etcd with it, and compares the
//! result with the manifest.
//!
//! It runs next to the live member, so it begins only if the disk has enough space for both.

use crate::driver::snapshot::SnapshotStore;
use agent_ports::snapshots::{RecordedContent, RehearsalResult};
use protocol::{event::Failure, manifest::Manifest};

/// Space that is needed, in sizes of the file: the download, the restored database, and as much again for
/// what the live member writes meanwhile.
const SIZES: u64 = 3;
/// Space that is needed besides, in bytes: for etcd's log, which it allocates ahead, and its index.
const BESIDE: u64 = 512 << 20;

pub(crate) const fn space_needed(size: u64) -> u64 {
    size.saturating_mul(SIZES).saturating_add(BESIDE)
}

impl SnapshotStore {
    /// Restores a snapshot into a scratch member, and checks its content.
    pub async fn rehearse(
        &self,
        uid: &str,
        manifest: &Manifest,
    ) -> Result<RehearsalResult, Failure> {
        self.has_space(space_needed(manifest.size), "to rehearse a restore")?;
        let file = self.download(uid, manifest).await?;
        let expected = RecordedContent {
            revision: manifest.revision,
            check: manifest.check,
            compact: manifest.compact,
            live_keys: manifest.live_keys,
        };
        let _work = self.begin_work("restores the snapshot and starts etcd with it", 0);
        Ok(self.ports.snapshots.rehearse(file.verified.path(), &expected).await?)
    }
}
