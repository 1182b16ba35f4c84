//! Keeps a salvage in `.requorum/local` until it is uploaded (docs/protocol/survivor-first.md).

use super::{
    SnapshotStore,
    save::{chain::is_pack, upload::StoredData},
};
use crate::driver::failures::{EffectResult, bad, disk_failed, unavailable};
use protocol::{
    manifest::Manifest,
    turn::{Failure, Outcome},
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
        let file = self.digest_for_restore(file).await;
        kept.await
            .map_err(unavailable)?
            .map_err(|why| disk_failed(&why, "keeping the snapshot"))?;
        Ok(StoredData { key, file: file?, needs: Vec::new() })
    }

    /// Deletes all other files, provided that the one for `key` is here.
    pub(crate) async fn keep_only(&self, key: &str) {
        let source = self.local_path(key);
        let files = fs::read_dir(self.own_dir().join(FOLDER)).into_iter().flatten().flatten();
        for file in files.map(|it| it.path()).filter(|it| *it != source && source.exists()) {
            drop(tokio::fs::remove_file(file).await); // `discard_local` reports a failure
        }
    }

    /// Uploads the kept file, unless an earlier try has, and publishes its manifest.
    pub(crate) async fn upload_local(&self, manifest: &Manifest) -> EffectResult {
        let Manifest { uid, data, sha256, .. } = manifest;
        let file = self.local_path(data);
        let lost = || bad(format!("{} is missing or damaged", file.display()));
        // `Bad` would give the file up.
        let for_now = |it: Failure| unavailable(it.text);
        if self.first_missing(uid, &[], data).await.map_err(for_now)?.is_some() {
            if self.config.snapshot_keys.encrypts() && !is_pack(data) {
                return Err(bad(format!(
                    "{data} is not uploaded, because encryption was turned on since it was made"
                )));
            }
            let exists = file
                .try_exists()
                .map_err(|why| unavailable(format!("{}: {why}", file.display())))?;
            // A later try would publish a damaged object.
            if !exists || self.hash_file(&file).await.map_err(for_now)?.sha256 != *sha256 {
                return Err(lost());
            }
            let stored = self.upload_file(uid, data.clone(), &file).await.map_err(for_now)?;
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
    async fn other_files_stay_unless_the_named_one_is_here() {
        let fakes = FakePorts::new(1);
        let (store, keys) = (fakes.snapshots(), ["data/first.pack", "data/second.pack"]);
        for key in keys {
            let file = store.scratch();
            std::fs::write(&file.0, key).expect("written");
            assert!(store.keep_local(key.into(), &file.0).await.is_ok());
        }
        for (named, left) in [("data/other.pack", [true, true]), (keys[1], [false, true])] {
            store.keep_only(named).await;
            assert_eq!(keys.map(|it| store.local_path(it).exists()), left);
        }
    }
}
