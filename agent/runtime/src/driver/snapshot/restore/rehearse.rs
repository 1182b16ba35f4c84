//! Rehearses a restore: restores a snapshot in a temporary directory, starts etcd with it, and compares the
//! result with the manifest.
//!
//! It runs next to the live member, so it begins only if the disk has enough space for both.

use crate::driver::snapshot::{
    SnapshotStore, space::free_and_needed, temporary_file::DownloadedSnapshot,
};
use agent_ports::{
    local_file::empty_gradually,
    snapshots::{RecordedContent, RehearsalResult},
};
use protocol::{checks::lack_of_memory, manifest::Manifest, turn::Failure};

/// Space that is needed, in sizes of the file: the download, the restored database, and as much again for
/// what the live member writes meanwhile.
const SIZES: u64 = 3;
/// Space that is needed besides, in bytes: for etcd's log, which it allocates ahead, and its index.
const BESIDE: u64 = 512 << 20;

pub(crate) const fn space_needed(size: u64) -> u64 {
    size.saturating_mul(SIZES).saturating_add(BESIDE)
}

impl SnapshotStore {
    /// Why a rehearsal of a snapshot of this size could harm the live member, if so.
    pub(crate) fn why_no_rehearsal(&self, size: u64) -> Option<String> {
        let (needed, tools) = (space_needed(size), &self.ports.snapshots);
        let free = tools.free_space().filter(|free| *free < needed);
        free.map(|free| {
            format!("the disk is too full to rehearse a restore: {}", free_and_needed(free, needed))
        })
        .or_else(|| lack_of_memory(size, tools.free_memory()))
    }

    /// Restores a snapshot into a scratch member, and checks its content.
    pub async fn rehearse(
        &self,
        uid: &str,
        manifest: &Manifest,
    ) -> Result<RehearsalResult, Failure> {
        self.has_space(space_needed(manifest.size), "to rehearse a restore")?;
        self.rehearse_download(self.download(uid, manifest).await?, manifest).await
    }

    pub(crate) async fn rehearse_download(
        &self,
        file: DownloadedSnapshot,
        manifest: &Manifest,
    ) -> Result<RehearsalResult, Failure> {
        let expected = RecordedContent {
            revision: manifest.revision,
            check: manifest.check,
            compact: manifest.compact,
            live_keys: manifest.live_keys,
        };
        let _work = self.begin_work("restores the snapshot and starts etcd with it", 0);
        let result = self.ports.snapshots.rehearse(file.verified.path(), &expected).await;
        empty_gradually(file.verified.path()).await;
        Ok(result?)
    }
}

#[cfg(test)]
mod tests {
    use crate::driver::fakes::FakePorts;

    #[test]
    fn a_shortage_of_disk_or_memory_is_named() {
        const GB: u64 = 1_000_000_000;
        for (disk, memory, named) in [(4, 2, None), (3, 2, Some("disk")), (4, 1, Some("memory"))] {
            let fakes = FakePorts::new(1);
            fakes.set_free_space(disk * GB);
            fakes.set_free_memory(memory * GB);
            let why = fakes.snapshots().why_no_rehearsal(GB);
            let found = why.map(|why| ["disk", "memory"].into_iter().find(|it| why.contains(it)));
            assert_eq!(found, named.map(Some));
        }
    }
}
