//! Keeps a salvage in `.requorum/local` until it is uploaded (docs/protocol/survivor-first.md).

use super::{
    SnapshotStore,
    save::{chain::is_pack, upload::StoredData},
};
use crate::driver::failures::{EffectResult, bad, disk_failed, unavailable};
use agent_ports::snapshots::VerifiedFile;
use protocol::{
    cluster::Digest,
    event::{Failure, Outcome},
    manifest::Manifest,
};
use std::{
    fs, io,
    path::{Path, PathBuf},
};

const FOLDER: &str = "local";

/// Gives a file a second name that survives a power cut.
fn link_durably(from: &Path, to: &Path) -> io::Result<()> {
    to.parent().map_or(Ok(()), fs::create_dir_all)?;
    // The scratch directory may be on another disk.
    fs::hard_link(from, to).or_else(|_| fs::copy(from, to).map(drop))?;
    to.ancestors().take(3).try_for_each(|it| fs::File::open(it)?.sync_all())
}

impl SnapshotStore {
    /// Where the plain file for the object `key` is kept.
    pub(super) fn local_path(&self, key: &str) -> PathBuf {
        let name = Path::new(Path::new(key).file_name().unwrap_or_default());
        self.own_dir().join(FOLDER).join(name.with_extension("db"))
    }

    /// Keeps a file that will be uploaded as `key`.
    pub(super) async fn keep_local(&self, key: String, file: &Path) -> Result<StoredData, Failure> {
        let (from, to) = (file.to_owned(), self.local_path(&key));
        let kept = tokio::task::spawn_blocking(move || {
            link_durably(&from, &to).inspect_err(|_| drop(fs::remove_file(&to)))
        });
        let file = self.hash_file(file).await?;
        kept.await
            .map_err(unavailable)?
            .map_err(|why| disk_failed(&why, "keeping the snapshot"))?;
        Ok(StoredData { key, file, needs: Vec::new() })
    }

    /// Deletes all other files if that of `key`, the source of a committed plan, is here. It has replaced them in the record.
    pub(super) async fn delete_outgrown(&self, key: &str) {
        let source = self.local_path(key);
        let files = fs::read_dir(self.own_dir().join(FOLDER)).into_iter().flatten().flatten();
        for file in files.map(|it| it.path()).filter(|it| *it != source && source.exists()) {
            drop(tokio::fs::remove_file(file).await); // `discard_local` reports a failure
        }
    }

    /// The kept file, unless it is missing or damaged.
    pub(super) async fn local_file(
        &self,
        key: &str,
        sha256: &Digest,
    ) -> Result<Option<VerifiedFile>, Failure> {
        let path = self.local_path(key);
        if !path.try_exists().map_err(|why| unavailable(format!("{}: {why}", path.display())))? {
            return Ok(None);
        }
        Ok(VerifiedFile::new(&path, &self.hash_file(&path).await?.sha256, sha256))
    }

    /// Uploads the kept file, unless an earlier try has, and publishes its manifest.
    pub(crate) async fn upload_local(&self, manifest: &Manifest) -> EffectResult {
        let Manifest { uid, data, sha256, .. } = manifest;
        let lost = || bad(format!("{} is missing or damaged", self.local_path(data).display()));
        // `Bad` would give the file up.
        let for_now = |it: Failure| unavailable(it.text);
        if self.first_missing(uid, &[], data).await.map_err(for_now)?.is_some() {
            if self.config.snapshot_keys.encrypts() && !is_pack(data) {
                return Err(bad(format!(
                    "{data} is not uploaded, because encryption was turned on since it was made"
                )));
            }
            let file = self.local_file(data, sha256).await.map_err(for_now)?.ok_or_else(lost)?;
            let stored = self.upload_file(uid, data.clone(), file.path()).await.map_err(for_now)?;
            (stored.file.sha256 == *sha256).then_some(()).ok_or_else(lost)?;
        }
        self.publish(manifest.clone()).await.map(|_| Outcome::Ok).map_err(for_now)
    }

    pub(crate) async fn discard_local(&self) {
        let dir = self.own_dir().join(FOLDER);
        if let Err(why) = tokio::fs::remove_dir_all(&dir).await
            && why.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(%why, "{} is no longer needed, but can't be deleted", dir.display());
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::driver::fakes::FakePorts;

    #[tokio::test]
    async fn a_file_stays_until_a_plan_names_a_later_one() {
        let fakes = FakePorts::new(1);
        let (store, keys) = (fakes.snapshots(), ["data/first.pack", "data/second.pack"]);
        for key in keys {
            let file = store.scratch();
            std::fs::write(&file.0, key).expect("written");
            assert!(store.keep_local(key.into(), &file.0).await.is_ok());
        }
        for (named, left) in [("data/other.pack", [true, true]), (keys[1], [false, true])] {
            store.delete_outgrown(named).await;
            assert_eq!(keys.map(|it| store.local_path(it).exists()), left);
        }
    }
}
