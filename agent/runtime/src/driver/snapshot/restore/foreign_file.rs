//! Adopts a snapshot file that this cluster did not make: downloads it, checks it with etcd's tools, and
//! stores a copy among the cluster's own snapshots.
//!
//! A snapshot that was taken over etcd's API ends with its own digest. A copy of `member/snap/db` does not,
//! so the digest is appended: agents restore no file without one.

use super::{
    import::{NO_REVISION, append, refuse_several},
    unpack::packer,
};
use crate::driver::{
    failures::{bad, disk_failed, store_failed},
    snapshot::{SnapshotStore, save::upload::StoredData, space, temporary_file::TemporaryFile},
};
use protocol::{
    cluster::Digest, manifest::SnapshotTrigger, turn::Failure, version::EtcdVersion, wire::Keys,
};
use std::{fs::File, path::Path};

/// A downloaded file.
pub struct ForeignFile {
    file: TemporaryFile,
    /// Its key in the bucket.
    pub key: String,
    etag: String,
    /// Digest of the whole file.
    pub sha256: Digest,
    /// The format, if the file is compressed or an archive. Such a file must be unpacked first.
    pub packer: Option<&'static str>,
}

impl ForeignFile {
    /// Where it is on this machine.
    pub fn path(&self) -> &Path {
        &self.file.0
    }
}

/// The copy among the cluster's own snapshots.
pub(crate) struct CopiedFile {
    /// Where the copy is stored.
    pub data: StoredData,
    /// The revision of its database.
    pub revision: u64,
    /// Whether the original ended with its own digest.
    pub had_digest: bool,
    /// The oldest etcd that can open it, if the database says so.
    pub min_etcd: Option<EtcdVersion>,
}

impl SnapshotStore {
    /// Downloads an object that another program has saved.
    pub(crate) async fn download_foreign(&self, key: &str) -> Result<ForeignFile, Failure> {
        let absent = || bad(format!("there is no object {key} in the bucket"));
        let tail = self.ports.store.tail(key, 1).await.map_err(store_failed)?;
        let tail = tail.ok_or_else(absent)?;
        self.has_space(space::needed(tail.size), "to download a snapshot")?;
        let file = self.scratch();
        let work = self.begin_work("downloads the file", tail.size);
        let found = self.download_to(key, &file.0, &work, 0).await?;
        let sha256 = found.ok_or_else(absent)?.sha256;
        let packer = File::open(&file.0).and_then(|it| packer(&it));
        let packer = packer.map_err(|error| disk_failed(&error, "reading the file"))?;
        Ok(ForeignFile { file, key: key.to_owned(), etag: tail.etag, sha256, packer })
    }

    /// Replaces a packed file by the database in it.
    pub(crate) async fn unpack_foreign(&self, found: &mut ForeignFile) -> Result<(), Failure> {
        if found.packer.is_some() {
            let (file, noticed) = self.unpacked(found.path()).await?;
            refuse_several(noticed.warning)?;
            found.sha256 = self.hash_file(&file.0).await?.sha256;
            found.file = file;
            found.packer = None;
        }
        Ok(())
    }

    /// Checks the file with etcd's tools and stores a copy of it.
    pub(crate) async fn copy_foreign(
        &self,
        uid: &str,
        inc: u64,
        found: &ForeignFile,
    ) -> Result<CopiedFile, Failure> {
        if let Some(packer) = found.packer {
            return Err(bad(format!("the file is packed with {packer}: unpack it")));
        }
        let (file, snapshots) = (found.file.0.as_path(), &self.ports.snapshots);
        let inspected = snapshots.inspect(file).await?;
        let (revision, had_digest) = (inspected.revision, inspected.trailer_matches);
        if revision == 0 {
            return Err(bad(NO_REVISION));
        }
        if !had_digest {
            append(file, &found.sha256)
                .map_err(|error| disk_failed(&error, "adding a digest to the file"))?;
        }
        let data = self.upload_file(uid, self.new_key(inc, SnapshotTrigger::Adopted), file).await?;
        Ok(CopiedFile { data, revision, had_digest, min_etcd: inspected.min_etcd })
    }

    /// Permits exports to move the original aside. Nobody needs it any more, and it may be stored where
    /// exports go.
    pub async fn allow_replacing(&self, uid: &str, found: &ForeignFile) {
        if found.key != Keys::exported_snapshot(&self.config.prefix) {
            return;
        }
        if let Err(error) = self.export_target(uid).allow_replacing(&found.etag).await {
            tracing::warn!(key = found.key, %error, "exports will not replace this file until it is adopted again");
        }
    }

    /// Keys of the files that exports moved aside.
    pub async fn moved_aside(&self, uid: &str) -> Result<Vec<String>, Failure> {
        self.export_target(uid).moved_aside().await.map_err(store_failed)
    }
}
