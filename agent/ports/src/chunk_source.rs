//! Passes large data, such as a snapshot, from one port to another in chunks. The receiver pulls each chunk.

use async_trait::async_trait;
use protocol::cluster::Digest;

/// Size and digest of transferred data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SizeAndDigest {
    /// Size in bytes.
    pub size: u64,
    /// SHA-256 of all bytes.
    pub sha256: Digest,
}

/// Data that is read in chunks.
#[async_trait]
pub trait ChunkSource: Send {
    /// Appends the next chunk, of at most 1 MiB, to `into`. Returns `false` after the last one, if the data is complete
    /// and intact; otherwise a one-sentence error.
    async fn next(&mut self, into: &mut Vec<u8>) -> Result<bool, String>;
    /// Size and digest of the data so far.
    fn size_and_digest(&self) -> SizeAndDigest;
}
