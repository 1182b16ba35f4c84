//! Remembers the digest of the last salvage, so that a restore does not wait for two more passes over its file.

use agent_ports::chunk_source::SizeAndDigest;
use protocol::cluster::Digest;
use std::{
    fs::{self, Metadata},
    os::unix::fs::MetadataExt as _,
    path::Path,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

/// An older file is hashed again, because a disk can damage it without changing its time.
const FRESH_FOR: Duration = Duration::from_mins(1);

#[derive(Clone, Debug, Default)]
pub(super) struct FreshDigest(Arc<Mutex<Option<(Metadata, Digest)>>>);

impl FreshDigest {
    pub(super) fn set(&self, file: &Path, sha256: Digest) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) =
            fs::metadata(file).ok().zip(Some(sha256));
    }

    /// `None` unless it is the same file, under any name, and nothing has written to it.
    pub(super) fn of(&self, file: &Path) -> Option<SizeAndDigest> {
        let (then, sha256) = self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()?;
        let state = |it: &Metadata| (it.dev(), it.ino(), it.len(), it.modified().ok());
        let is_fresh = then.modified().ok()?.elapsed().ok()? < FRESH_FOR;
        (is_fresh && state(&fs::metadata(file).ok()?) == state(&then))
            .then_some(SizeAndDigest { size: then.len(), sha256 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::SystemTime;

    #[test]
    fn only_a_new_and_unchanged_file_is_known() -> std::io::Result<()> {
        let (dir, fresh) = (tempfile::tempdir()?, FreshDigest::default());
        let [file, link, copy] = ["file", "link", "copy"].map(|it| dir.path().join(it));
        let make = |age| {
            fs::write(&file, "a")?;
            fs::File::open(&file)?.set_modified(SystemTime::now() - age)?;
            fresh.set(&file, Digest::of(b"a"));
            std::io::Result::Ok(())
        };
        make(FRESH_FOR)?;
        assert!(fresh.of(&file).is_none());
        make(Duration::from_secs(2))?;
        fs::hard_link(&file, &link)?;
        fs::copy(&file, &copy)?;
        assert_eq!(
            [&link, &copy].map(|it| fresh.of(it).map(|it| it.sha256)),
            [Some(Digest::of(b"a")), None]
        );
        fs::write(&file, "b")?;
        assert!(fresh.of(&link).is_none());
        Ok(())
    }
}
