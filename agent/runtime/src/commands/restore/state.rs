//! A state that is not among the snapshots that a restore chooses from.

use crate::driver::snapshot::temporary_file::{DownloadedSnapshot, TemporaryFile};
use protocol::{manifest::Manifest, time::Span, version::EtcdVersion};
use std::path::Path;

/// What a restore starts from, once it is stored and adopted.
pub(super) enum Unstored {
    /// A snapshot of an earlier incarnation, which is not downloaded yet.
    InBucket(Box<Manifest>),
    Local(Box<LocalState>),
}

/// A checked snapshot file on this machine.
pub(super) struct LocalState {
    /// Where it came from, for messages.
    pub(super) name: String,
    pub(super) file: StateFile,
    pub(super) revision: u64,
    pub(super) taken: Option<u64>,
    pub(super) min_etcd: Option<EtcdVersion>,
    /// Whether its revision can be compared with the cluster's.
    pub(super) is_comparable: bool,
    /// How long it took to make and check the file.
    pub(super) took: Span,
}

pub(super) enum StateFile {
    Made(TemporaryFile),
    Downloaded(DownloadedSnapshot),
}

impl LocalState {
    pub(super) fn path(&self) -> &Path {
        match &self.file {
            StateFile::Made(file) => &file.0,
            StateFile::Downloaded(file) => file.verified.path(),
        }
    }

    pub(super) fn size(&self) -> u64 {
        std::fs::metadata(self.path()).map_or(0, |file| file.len())
    }
}

impl Unstored {
    pub(super) fn revision(&self) -> u64 {
        match self {
            Self::InBucket(manifest) => manifest.revision,
            Self::Local(state) => state.revision,
        }
    }

    pub(super) fn name(&self) -> String {
        match self {
            Self::InBucket(manifest) => manifest.key(),
            Self::Local(state) => state.name.clone(),
        }
    }

    pub(super) fn min_etcd(&self) -> Option<EtcdVersion> {
        match self {
            Self::InBucket(manifest) => manifest.min_etcd,
            Self::Local(state) => state.min_etcd,
        }
    }
}
