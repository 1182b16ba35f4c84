//! The certificate files of etcd and of its agent on this node.

use std::path::PathBuf;

/// Reads the files at each call, because they may be renewed at any time.
pub trait CertificateFiles: Send + Sync {
    /// Each file that can be read, and when it expires, in seconds since 1970.
    fn expiries(&self) -> Vec<(PathBuf, u64)>;
}
