//! Turns a snapshot's file into a pack while it is uploaded: first the blocks, compressed and perhaps
//! encrypted, then an index with their places in the file.
//!
//! A pack holds the blocks that changed since the snapshot before. The first one of a chain holds all blocks.

use super::{codec::BlockEncoder, keys::SnapshotKeys};
use crate::driver::snapshot::save::diff::{BlockDiff, BlockSplitter};
use agent_ports::{
    chunk_source::{ChunkSource, SizeAndDigest},
    sha256::Sha256,
};
use async_trait::async_trait;
use protocol::{
    pack::{BLOCK, BlockRange, Blocks, Pack, RUNS_MAX},
    registry::ObjectRef,
    wire::encode_pack_tail,
};

/// Which blocks are stored.
enum Selection<'a> {
    /// All.
    All,
    /// Those that differ from the file before.
    Changed(Box<Changed<'a>>),
}

/// Finds the blocks that changed.
struct Changed<'a> {
    before: ObjectRef,
    diff: BlockDiff<'a>,
    splitter: BlockSplitter,
    output: Vec<u8>,
}

/// A file that is read as a pack.
pub(crate) struct PackUpload<'a> {
    inner: &'a mut dyn ChunkSource,
    selection: Selection<'a>,
    encoder: BlockEncoder,
    chunk: Vec<u8>,
    /// Digest of the bytes that were stored so far.
    sha256: Sha256,
    size: u64,
    ended: bool,
    outgrew: bool,
}

impl<'a> PackUpload<'a> {
    /// A pack with all blocks of a file.
    pub(crate) fn whole(
        inner: &'a mut dyn ChunkSource,
        keys: &SnapshotKeys,
    ) -> Result<Self, String> {
        Self::new(inner, Selection::All, keys)
    }

    /// A pack with the changed blocks. `before` is the newest object of the chain, `blocks` the hashes of its
    /// file's blocks.
    pub(crate) fn differences(
        inner: &'a mut dyn ChunkSource,
        before: ObjectRef,
        blocks: &'a mut Blocks,
        keys: &SnapshotKeys,
    ) -> Result<Self, String> {
        let diff = BlockDiff::new(blocks);
        let (splitter, output) = (BlockSplitter::default(), Vec::new());
        let changed = Changed { before, diff, splitter, output };
        Self::new(inner, Selection::Changed(Box::new(changed)), keys)
    }

    fn new(
        inner: &'a mut dyn ChunkSource,
        selection: Selection<'a>,
        keys: &SnapshotKeys,
    ) -> Result<Self, String> {
        let (encoder, sha256) = (BlockEncoder::new(keys)?, Sha256::default());
        let (chunk, size, ended, outgrew) = (Vec::new(), 0, false, false);
        Ok(Self { inner, selection, encoder, chunk, sha256, size, ended, outgrew })
    }

    /// Whether it failed because the changes are too many and too scattered.
    pub(crate) const fn outgrew(&self) -> bool {
        self.outgrew
    }

    /// Passes the wanted blocks of the latest chunk to the encoder.
    fn pack(&mut self, more: bool) -> Result<(), String> {
        let plain = match &mut self.selection {
            Selection::All => &self.chunk,
            Selection::Changed(changed) => {
                let Changed { diff, splitter, output, .. } = &mut **changed;
                output.clear();
                splitter.take(&self.chunk, |block| diff.take(block, output));
                if !more {
                    splitter.end(|block| diff.take(block, output));
                }
                if diff.runs() > RUNS_MAX {
                    self.outgrew = true;
                    return Err(
                        "the changes are too scattered for a pack; the next save stores a full file".into()
                    );
                }
                &*output
            }
        };
        self.encoder.write(plain)?;
        if more { Ok(()) } else { self.encoder.end() }
    }

    /// The index that follows the blocks. It is made once the whole file was read.
    fn tail(&mut self) -> Result<Vec<u8>, String> {
        let file = self.inner.size_and_digest();
        let (before, blocks_sha256, runs) = match &mut self.selection {
            // the blocks are the whole file, so they have the same digest
            Selection::All => (None, file.sha256, whole(file.size)),
            Selection::Changed(changed) => {
                let (runs, blocks_sha256) = changed.diff.finish();
                (Some(changed.before.clone()), blocks_sha256, runs)
            }
        };
        let pack = Pack {
            before,
            size: file.size,
            sha256: file.sha256,
            stored: self.encoder.stored(),
            stored_sha256: self.size_and_digest().sha256,
            blocks_sha256,
            runs,
        };
        pack.check().map_err(|flaw| format!("the pack's index is not valid: {flaw:?}"))?;
        Ok(encode_pack_tail(&pack, self.size))
    }

    fn add_to_digest(&mut self, bytes: &[u8]) {
        self.sha256.update(bytes);
        self.size += bytes.len() as u64;
    }
}

/// The range of all blocks of a file.
fn whole(size: u64) -> Vec<BlockRange> {
    let count = size.div_ceil(BLOCK as u64);
    if count == 0 { Vec::new() } else { vec![BlockRange { first: 0, count }] }
}

#[async_trait]
impl ChunkSource for PackUpload<'_> {
    async fn next(&mut self, into: &mut Vec<u8>) -> Result<bool, String> {
        if self.ended {
            return Ok(false);
        }
        self.chunk.clear();
        let more = self.inner.next(&mut self.chunk).await?;
        self.pack(more)?;
        let from = into.len();
        self.encoder.take(into);
        self.add_to_digest(&into[from..]);
        if !more {
            let tail = self.tail()?;
            self.add_to_digest(&tail);
            into.extend_from_slice(&tail);
            self.ended = true;
        }
        Ok(true)
    }

    fn size_and_digest(&self) -> SizeAndDigest {
        SizeAndDigest { size: self.size, sha256: self.sha256.digest() }
    }
}
