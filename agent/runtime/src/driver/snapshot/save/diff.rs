//! Compares a snapshot with the one before it, block by block, while it is read.
//!
//! [`HashedBlocks`] passes a full file on and records the hashes of its blocks. [`BlockDiff`] picks the
//! blocks that changed. The new hashes replace the old ones only after the manifest is in the bucket
//! (`Blocks::keep`).

use agent_ports::{
    chunk_source::{ChunkSource, SizeAndDigest},
    sha256::Sha256,
};
use async_trait::async_trait;
use protocol::{
    cluster::Digest,
    pack::{BLOCK, BlockRange, BlockRanges, Blocks},
};

/// Splits chunks of any length into blocks.
#[derive(Debug, Default)]
pub(crate) struct BlockSplitter {
    rest: Vec<u8>,
}

impl BlockSplitter {
    /// Adds a chunk and passes on each block that is complete.
    pub(crate) fn take(&mut self, mut chunk: &[u8], mut block: impl FnMut(&[u8])) {
        if !self.rest.is_empty() {
            let (head, tail) = chunk.split_at(chunk.len().min(BLOCK - self.rest.len()));
            self.rest.extend_from_slice(head);
            chunk = tail;
            if self.rest.len() < BLOCK {
                return;
            }
            block(&self.rest);
            self.rest.clear();
        }
        let mut blocks = chunk.chunks_exact(BLOCK);
        blocks.by_ref().for_each(&mut block);
        self.rest.extend_from_slice(blocks.remainder());
    }

    /// Passes on the last block, which may be short.
    pub(crate) fn end(&mut self, block: impl FnOnce(&[u8])) {
        if !self.rest.is_empty() {
            block(&self.rest);
            self.rest.clear();
        }
    }
}

/// A full file. The hashes of its blocks are recorded while it is read.
pub(crate) struct HashedBlocks<'a> {
    inner: &'a mut dyn ChunkSource,
    blocks: &'a mut Blocks,
    splitter: BlockSplitter,
}

impl<'a> HashedBlocks<'a> {
    pub(crate) fn new(inner: &'a mut dyn ChunkSource, blocks: &'a mut Blocks) -> Self {
        blocks.begin();
        Self { inner, blocks, splitter: BlockSplitter::default() }
    }
}

#[async_trait]
impl ChunkSource for HashedBlocks<'_> {
    async fn next(&mut self, into: &mut Vec<u8>) -> Result<bool, String> {
        let from = into.len();
        let more = self.inner.next(into).await?;
        let blocks = &mut *self.blocks;
        self.splitter.take(&into[from..], |block| note(blocks, block));
        if !more {
            self.splitter.end(|block| note(blocks, block));
        }
        Ok(more)
    }

    fn size_and_digest(&self) -> SizeAndDigest {
        self.inner.size_and_digest()
    }
}

/// Records a block. Whether it changed does not matter, because a full file stores all blocks.
fn note(blocks: &mut Blocks, block: &[u8]) {
    let _differs = blocks.offer(block);
}

/// Collects the blocks that differ from the file before.
pub(crate) struct BlockDiff<'a> {
    blocks: &'a mut Blocks,
    at: u64,
    runs: BlockRanges,
    changed: Sha256,
}

impl<'a> BlockDiff<'a> {
    /// `blocks` has the hashes of the file before.
    pub(crate) fn new(blocks: &'a mut Blocks) -> Self {
        blocks.begin();
        Self { blocks, at: 0, runs: BlockRanges::new(), changed: Sha256::default() }
    }

    /// Takes the next block of the file, and appends it to `into` if it changed.
    pub(crate) fn take(&mut self, block: &[u8], into: &mut Vec<u8>) {
        if self.blocks.offer(block) {
            self.runs.add(self.at);
            self.changed.update(block);
            into.extend_from_slice(block);
        }
        self.at += 1;
    }

    /// The number of changed ranges so far.
    pub(crate) const fn runs(&self) -> usize {
        self.runs.len()
    }

    /// The changed ranges and the digest of their blocks. It must be called once, after the last block.
    pub(crate) fn finish(&mut self) -> (Vec<BlockRange>, Digest) {
        let runs = std::mem::take(&mut self.runs).finish();
        (runs, std::mem::take(&mut self.changed).digest())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunks_of_any_length_give_the_same_blocks() {
        let file: Vec<u8> = (0..3 * BLOCK + 77).map(|at| (at % 251) as u8).collect();
        for step in [1, 7, BLOCK - 1, BLOCK, BLOCK + 1, file.len()] {
            let (mut splitter, mut blocks) = (BlockSplitter::default(), Vec::new());
            for chunk in file.chunks(step) {
                splitter.take(chunk, |block| blocks.push(block.to_vec()));
            }
            splitter.end(|block| blocks.push(block.to_vec()));
            let lengths: Vec<usize> = blocks.iter().map(Vec::len).collect();
            assert_eq!(lengths, [BLOCK, BLOCK, BLOCK, 77], "in steps of {step}");
            assert_eq!(blocks.concat(), file);
        }
    }
}
