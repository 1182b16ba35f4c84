//! The certificate files of etcd and of its agent on this node.

use std::path::PathBuf;

/// Reads the files at each call, because they may be renewed at any time.
pub trait CertificateFiles: Send + Sync {
    /// The path and expiry (Unix time) of each readable certificate file.
    fn expiries(&self) -> Vec<(PathBuf, u64)>;
}
