//! Files that are removed once nobody needs them.

use agent_ports::snapshots::VerifiedFile;
use std::{path::PathBuf, sync::Arc};

/// A file that is removed when this value is dropped.
pub struct TemporaryFile(pub PathBuf);

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_file(&self.0)
            && error.kind() != std::io::ErrorKind::NotFound
        {
            tracing::warn!(file = %self.0.display(), %error, "a temporary file could not be removed");
        }
    }
}

/// The downloaded file of a snapshot. It is removed when the last clone is dropped.
#[derive(Clone)]
pub struct DownloadedSnapshot {
    /// `None` for a local salvage, which stays.
    pub(super) _file: Option<Arc<TemporaryFile>>,
    /// The file and what its verification found.
    pub verified: VerifiedFile,
}
