//! The copy of `cluster.json` in the state directory.

use crate::disk::durable;
use agent_ports::registry::ClusterCopy;
use protocol::limits::CLUSTER_BYTES;
use std::{
    fs::File,
    io::{self, Read as _},
    path::{Path, PathBuf},
};

/// The file.
#[derive(Debug)]
pub struct ClusterCopyFile(PathBuf);

impl ClusterCopyFile {
    /// The file in this state directory. It need not exist.
    pub fn new(state_dir: &Path) -> Self {
        Self(state_dir.join("cluster.json"))
    }
}

impl ClusterCopy for ClusterCopyFile {
    fn read(&self) -> Option<Vec<u8>> {
        let mut bytes = Vec::new();
        File::open(&self.0).ok()?.take(CLUSTER_BYTES as u64).read_to_end(&mut bytes).ok()?;
        Some(bytes)
    }

    fn write(&self, bytes: &[u8]) -> io::Result<()> {
        durable::write(&self.0, bytes)
    }
}
