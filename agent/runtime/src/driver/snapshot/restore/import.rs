//! Makes a checked copy of a snapshot file that an operator brings.

use super::unpack::{Unpacked, unpack};
use crate::driver::{
    failures::{bad, disk_failed, unavailable},
    snapshot::{SnapshotStore, temporary_file::TemporaryFile},
};
use protocol::{cluster::Digest, turn::Failure, version::EtcdVersion};
use std::{fs::File, io::Write as _, path::Path};

/// The largest file that is unpacked, ten times the largest database that etcd recommends.
const BYTES_MAX: u64 = 80 << 30;
/// A database is a multiple of this size. The rest of a snapshot file is its digest.
const SECTOR: u64 = 512;

/// A plain snapshot file that ends with its own digest.
pub struct ImportedFile {
    /// The copy.
    pub file: TemporaryFile,
    /// Its digest.
    pub sha256: Digest,
    /// Its revision.
    pub revision: u64,
    /// The oldest etcd that can open it, if the database says so.
    pub min_etcd: Option<EtcdVersion>,
    /// It seems to hold the objects of Kubernetes.
    pub is_kubernetes: bool,
}

pub(super) const NO_REVISION: &str =
    "etcd's tools find no revision in the file, so it has no keys or is not an etcd database";

pub(super) fn append(file: &Path, sha256: &Digest) -> std::io::Result<()> {
    File::options().append(true).open(file)?.write_all(&sha256.0)
}

/// Turns the warning that a zip file may have several databases into a failure. A guess must not replace the data of a cluster.
pub(crate) fn refuse_several(warning: Option<String>) -> Result<(), Failure> {
    warning.map_or(Ok(()), |text| Err(bad(text)))
}

impl SnapshotStore {
    /// The database in a file as a copy in the scratch directory.
    pub(crate) async fn unpacked(&self, from: &Path) -> Result<(TemporaryFile, Unpacked), Failure> {
        let file = self.scratch();
        // etcd may run on the same disk
        let room = self.ports.snapshots.free_space().map_or(BYTES_MAX, |free| free / 2);
        let (source, target) = (from.to_owned(), file.0.clone());
        let copy =
            tokio::task::spawn_blocking(move || unpack(&source, &target, room.min(BYTES_MAX)));
        Ok((file, copy.await.map_err(unavailable)??))
    }

    /// Copies or unpacks a file into the scratch directory, and checks it with etcd's tools.
    pub async fn import(&self, from: &Path) -> Result<ImportedFile, Failure> {
        Ok(self.import_with_warning(from).await?.0)
    }

    /// The same, with a warning if the file has other databases too.
    pub(crate) async fn import_with_warning(
        &self,
        from: &Path,
    ) -> Result<(ImportedFile, Option<String>), Failure> {
        let _work = self.begin_work("copies and checks the file", 0);
        let (file, Unpacked { is_kubernetes, warning }) = self.unpacked(from).await?;
        let inspected = self.ports.snapshots.inspect(&file.0).await?;
        if inspected.revision == 0 {
            return Err(bad(NO_REVISION));
        }
        let mut whole = self.hash_file(&file.0).await?;
        if !inspected.trailer_matches {
            if !whole.size.is_multiple_of(SECTOR) {
                return Err(bad("the file does not match its own sha256, so it is damaged"));
            }
            append(&file.0, &whole.sha256).map_err(|why| disk_failed(&why, "adding a digest"))?;
            whole = self.hash_file(&file.0).await?;
        }
        let (revision, min_etcd) = (inspected.revision, inspected.min_etcd);
        Ok((
            ImportedFile { file, sha256: whole.sha256, revision, min_etcd, is_kubernetes },
            warning,
        ))
    }
}
