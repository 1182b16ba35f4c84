//! Salvages that are kept on a volume. Until its upload the bucket has such a salvage's content as unreadable, and no
//! manifest. So the checks know what it holds.

use super::{
    etcd::MemberState,
    machine::{LOCAL, Volume},
    stores::{Bucket, Content},
};
use protocol::{cluster::Digest, manifest::Manifest, turn::Outcome, wire::Keys};

impl Volume {
    pub(crate) fn has_local(&self, sha256: &Digest) -> bool {
        self.restored.contains_key(&format!("{LOCAL}{sha256}"))
    }

    /// Deletes all other local salvages, provided that this one is here.
    pub(crate) fn keep_only(&mut self, sha256: &Digest) {
        if self.has_local(sha256) {
            let kept = sha256.to_string();
            self.restored.retain(|name, _| name.strip_prefix(LOCAL).is_none_or(|it| it == kept));
        }
    }

    /// Deletes `.requorum/local`.
    pub fn discard_local(&mut self) {
        self.restored.retain(|name, _| !name.starts_with(LOCAL));
    }
}

impl Bucket {
    /// Keeps a salvage of `state` on the volume, and gives it a digest of its own.
    pub fn keep_local(
        &mut self,
        on: &mut Volume,
        manifest: &mut Manifest,
        state: &MemberState,
        content: Content,
    ) {
        manifest.sha256 =
            Digest::of(format!("{}/{}", manifest.key(), self.contents.len()).as_bytes());
        manifest.data = Keys::data(manifest.inc, &manifest.sha256.short());
        on.restored.insert(format!("{LOCAL}{}", manifest.sha256), state.clone());
        self.contents.insert(manifest.sha256, Content { sound: false, ..content });
    }

    /// Performs `DataEffect::UploadLocal`.
    pub fn upload(&mut self, at: u64, from: &Volume, manifest: &Manifest) -> Outcome {
        let Some(content) = self.readable(from, &manifest.sha256).cloned() else {
            return Outcome::bad("the local snapshot is missing");
        };
        self.contents.remove(&manifest.sha256);
        self.put_snapshot(at, manifest, Content { sound: true, ..content });
        Outcome::Ok
    }

    /// The content of a snapshot that is sound in the bucket, or kept on this volume.
    pub fn readable(&self, on: &Volume, sha256: &Digest) -> Option<&Content> {
        self.contents.get(sha256).filter(|it| it.sound || on.has_local(sha256))
    }
}
