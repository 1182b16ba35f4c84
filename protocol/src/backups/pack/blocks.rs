//! Finds the blocks of a database file that differ from the last saved file of the chain. For that it keeps a
//! short hash of each block.
//!
//! It needs 16 bytes for each block, so 32 MB for a database of 8 GB.
//! During a save it needs 24 bytes more for each changed block.
//!
//! # Why 16 bytes of a SHA-256 are enough
//!
//! If two different blocks had the same short hash, a change would be missed. By chance this happens to one
//! pair of blocks in 2^128. An attacker would have to find a collision, which takes 2^64 hashes, and then
//! make etcd write both blocks, with their page headers, to the same place in the file. Even then nothing
//! wrong is restored: the SHA-256 of the whole file does not match, and the snapshot is refused.

use super::{BLOCK, BLOCK_BYTES};
use crate::{cluster::Digest, large_list::push};
use alloc::vec::Vec;
use core::mem;

/// The first half of a block's SHA-256.
type Short = [u8; 16];

/// The hashes of the last saved file of a chain.
///
/// A save calls [`Self::begin`], then [`Self::offer`] for each block. If the snapshot was uploaded, it then
/// calls [`Self::keep`], otherwise [`Self::forget_changes`].
#[derive(Debug, Default)]
pub struct Blocks {
    /// The hashes of all blocks: of the new file as far as it was offered, and of the saved file for the
    /// rest.
    hashes: Vec<Short>,
    /// The size of the saved file in bytes.
    known: u64,
    /// How many bytes of the new file were offered.
    offered: u64,
    /// The hashes of the saved file that were replaced, with their positions. Blocks after the end of the
    /// saved file need no entry.
    replaced: Vec<(usize, Short)>,
}

impl Blocks {
    /// No file was saved, so every block differs. A new chain begins like this.
    pub const fn new() -> Self {
        Self { hashes: Vec::new(), known: 0, offered: 0, replaced: Vec::new() }
    }

    /// The size of the saved file in bytes; zero if there is none.
    pub const fn known(&self) -> u64 {
        self.known
    }

    /// Begins a new file. An unfinished save before it is undone.
    pub fn begin(&mut self) {
        self.forget_changes();
    }

    /// Adds the next block of the new file. Returns whether it differs from the block at the same position in
    /// the saved file, or lies after the end of that file. The last block may be short. It differs from a
    /// longer block that begins with it.
    ///
    /// # Panics
    /// If the block is empty or longer than [`BLOCK`], or follows a short one. Blocks that are cut at other
    /// places would make useless packs.
    pub fn offer(&mut self, block: &[u8]) -> bool {
        assert!(!block.is_empty() && block.len() <= BLOCK, "a block of {} bytes", block.len());
        assert!(self.offered.is_multiple_of(BLOCK_BYTES), "only the last block may be short");
        let position = position(self.offered);
        self.offered += block.len() as u64;
        let hash = short(block);
        match self.hashes.get_mut(position) {
            Some(known) if *known == hash => false,
            Some(known) => {
                let old = mem::replace(known, hash);
                push(&mut self.replaced, (position, old));
                true
            }
            None => {
                push(&mut self.hashes, hash);
                true
            }
        }
    }

    /// Makes the new file the saved one.
    pub fn keep(&mut self) {
        self.known = self.offered;
        self.replaced = Vec::new(); // nothing is left to undo
        self.forget_changes(); // removes the blocks after the end of the new file
    }

    /// Undoes everything since [`Self::begin`].
    pub fn forget_changes(&mut self) {
        self.hashes.truncate(position(self.known));
        for (position, old) in mem::take(&mut self.replaced) {
            self.hashes[position] = old;
        }
        self.offered = 0;
    }
}

/// The number of blocks in `bytes`, which is also the position of the next block.
fn position(bytes: u64) -> usize {
    usize::try_from(bytes.div_ceil(BLOCK_BYTES)).expect("a table that long would not fit in memory")
}

fn short(block: &[u8]) -> Short {
    let digest = Digest::of(block);
    core::array::from_fn(|at| digest.0[at])
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;

    fn offer(blocks: &mut Blocks, file: &[u8]) -> Vec<bool> {
        blocks.begin();
        file.chunks(BLOCK).map(|block| blocks.offer(block)).collect()
    }

    fn saved(file: &[u8]) -> Blocks {
        let mut blocks = Blocks::new();
        offer(&mut blocks, file);
        blocks.keep();
        blocks
    }

    #[test]
    fn changes_can_be_undone() {
        let mut file = vec![7; 100 * BLOCK + 32];
        let mut blocks = saved(&file);
        let before = (blocks.hashes.clone(), blocks.known());
        for at in [0, 5, 99] {
            file[at * BLOCK] = 8;
        }
        file.resize(120 * BLOCK, 9);
        let changed = offer(&mut blocks, &file).into_iter().filter(|differs| *differs).count();
        assert_eq!(changed, 3 + 20);
        assert_eq!(blocks.replaced.len(), 3 + 1, "blocks behind the end need no entry");
        blocks.forget_changes();
        assert_eq!((blocks.hashes.clone(), blocks.known()), before);
        assert!(blocks.replaced.is_empty());
        offer(&mut blocks, &file[..BLOCK]);
        blocks.forget_changes();
        assert_eq!((blocks.hashes.clone(), blocks.known()), before, "cut off after a block");
    }

    #[test]
    fn a_short_last_block_differs_from_a_longer_one() {
        let mut blocks = saved(&[7; BLOCK + 100]);
        assert_eq!(offer(&mut blocks, &[7; BLOCK + 99]), [false, true]);
        assert_eq!(offer(&mut blocks, &[7; 2 * BLOCK]), [false, true]);
        assert_eq!(offer(&mut blocks, &[7; BLOCK + 100]), [false, false]);
        assert_eq!(offer(&mut blocks, &[7; BLOCK]), [false], "shorter, and nothing to store");
        blocks.keep();
        assert_eq!(blocks.known(), BLOCK as u64);
        assert_eq!(offer(&mut blocks, &[7; BLOCK + 100]), [false, true], "what was cut off is new");
    }
}
