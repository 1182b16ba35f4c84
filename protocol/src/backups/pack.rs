//! Packs: the data of incremental snapshots. A pack holds the 4 KiB blocks of a database file that differ
//! from the file of the snapshot before.
//!
//! A chain is one full file and the packs that follow it. A restore writes the full file, then writes the
//! blocks of each pack over it, sets the length, and compares the SHA-256 of the result. Only this last check
//! proves that the file is right. The others find an error earlier and name its place.
//!
//! Comparing blocks at the same position is enough, because a page of bbolt never moves: its number is its place in the
//! file. Each pack names the snapshot before it, so the newest one leads to all others. A pack without a predecessor
//! holds the whole file; a chain begins with such a pack, which is also the format of an encrypted full snapshot.
//!
//! The agent compresses and encrypts the blocks (`agent/runtime/src/driver/snapshot/format/codec.rs`).

mod blocks;

use crate::{
    cluster::Digest,
    limits::{CHAIN_AGE_MAX, CHAIN_MAX},
    registry::ObjectRef,
    time::Span,
};
use alloc::vec::Vec;
pub use blocks::Blocks;
use core::fmt;

/// The bytes of a block: the size of a bbolt page on machines with memory pages of 4 KiB. If memory pages are
/// larger, a bbolt page has several blocks.
pub const BLOCK: usize = 4096;
const BLOCK_BYTES: u64 = BLOCK as u64;
/// The maximum file size in bytes. Offsets and the numbers in records are int64.
pub const SIZE_MAX: u64 = i64::MAX as u64;
/// The maximum size in bytes of a pack's index, which is read into memory.
pub const INDEX_MAX: u64 = 16 << 20;
/// The most ranges of blocks in a pack. If there are more, at least 1.6 GB have changed in scattered places,
/// and a full snapshot is better.
pub const RUNS_MAX: usize = 400_000;
/// The stored packs of a chain may take at most the size of its full file divided by this. So a restore reads
/// at most one and a half times the size of the file.
pub(crate) const BASE_SHARE: u64 = 2;

/// The most bytes of one range in the index: two numbers of 16 digits, two brackets, two commas.
const RUN_BYTES_MAX: u64 = 36;
/// The bytes that remain for the other fields of the index. An S3 key has up to 1024 bytes, and six times
/// that if it is escaped.
const REST_BYTES_MAX: u64 = 64 << 10;
const _: () = assert!(RUNS_MAX as u64 * RUN_BYTES_MAX + REST_BYTES_MAX <= INDEX_MAX);
const _: () = assert!(SIZE_MAX.div_ceil(BLOCK_BYTES) < 10_u64.pow(16)); // 16 digits

/// Consecutive blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BlockRange {
    /// The position of the first block in the file, counted in blocks from 0.
    pub first: u64,
    /// The number of blocks, at least 1.
    pub count: u64,
}

/// Collects the changed blocks of a file as ranges.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct BlockRanges {
    runs: Vec<BlockRange>,
}

impl BlockRanges {
    /// A collection without blocks.
    pub const fn new() -> Self {
        Self { runs: Vec::new() }
    }

    /// Adds the block at position `block`, counted from 0.
    ///
    /// # Panics
    /// If the blocks are not added in the order of the file, each once.
    pub fn add(&mut self, block: u64) {
        let end = self.runs.last().map_or(0, |run| run.first + run.count);
        assert!(block >= end, "block {block} comes after block {}", end.saturating_sub(1));
        match self.runs.last_mut() {
            Some(run) if block == end => run.count += 1,
            Some(_) | None => self.runs.push(BlockRange { first: block, count: 1 }),
        }
    }

    /// The number of ranges so far.
    pub const fn len(&self) -> usize {
        self.runs.len()
    }

    /// Whether no block was added.
    pub const fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    /// The ranges in ascending order, with at least one block between two of them.
    pub fn finish(self) -> Vec<BlockRange> {
        self.runs
    }
}

/// How the blocks of a pack are stored, all of them as one stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum BlockEncoding {
    /// Unchanged.
    Plain,
    /// Compressed with Zstandard, as one frame.
    Zstd,
    /// Compressed with Zstandard and encrypted as an age file (<https://age-encryption.org/v1>).
    SealedZstd,
}

/// The index of a pack: everything except the bytes of its blocks.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Pack {
    /// The snapshot before: the key of its data below the cluster's prefix, and the SHA-256 of its complete
    /// database file (not that of the object, if it is a pack). `None`: there is none, and the pack holds all
    /// blocks.
    pub before: Option<ObjectRef>,
    /// The size of the resulting file in bytes, at most [`SIZE_MAX`].
    pub size: u64,
    /// The SHA-256 of the resulting file.
    pub sha256: Digest,
    /// How the blocks are stored.
    pub stored: BlockEncoding,
    /// The SHA-256 of the blocks as they are stored. It tells damaged blocks from blocks that are encrypted
    /// for another key, without having a key.
    pub stored_sha256: Digest,
    /// The SHA-256 of the decoded blocks, in order.
    pub blocks_sha256: Digest,
    /// The ranges of blocks that the pack holds. Empty if the file only became shorter.
    pub runs: Vec<BlockRange>,
}

/// The blocks of one range: where they are in the pack, and where they belong in the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Segment {
    /// Their offset among the pack's decoded blocks, in bytes.
    pub in_pack: u64,
    /// Their offset in the file, in bytes; a multiple of [`BLOCK`].
    pub in_file: u64,
    /// Their length in bytes; a multiple of [`BLOCK`], unless they are the end of the file.
    pub bytes: u64,
}

/// An error in the index of a pack. The numbers are positions in its list of ranges, from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum IndexError {
    /// The file would be larger than [`SIZE_MAX`].
    Size,
    /// There are more ranges than [`RUNS_MAX`].
    Runs,
    /// This range has no block.
    Empty(usize),
    /// This range begins before the end of the one before it.
    Order(usize),
    /// This range ends after the last block of the file.
    Beyond(usize),
    /// Blocks are missing, and no snapshot before has them.
    Before,
}

impl fmt::Display for IndexError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Size => write!(f, "is above {SIZE_MAX}"),
            Self::Runs => write!(f, "holds more than {RUNS_MAX} runs"),
            Self::Empty(at) => write!(f, "holds an empty run at {at}"),
            Self::Order(at) => {
                write!(f, "holds a run at {at} that begins before the last one ends")
            }
            Self::Beyond(at) => write!(f, "holds a run at {at} that ends past the end of the file"),
            Self::Before => f.write_str("is missing"), // the caller writes the name of the field before this
        }
    }
}

impl core::error::Error for IndexError {}

impl Pack {
    /// Checks that the ranges are in order and fit into a file of this size, and that they cover all of it if
    /// there is no snapshot before.
    ///
    /// # Errors
    /// The first error.
    pub fn check(&self) -> Result<(), IndexError> {
        if self.size > SIZE_MAX {
            return Err(IndexError::Size);
        }
        if self.runs.len() > RUNS_MAX {
            return Err(IndexError::Runs);
        }
        let blocks = self.size.div_ceil(BLOCK_BYTES);
        let mut next_free = 0; // the first block after the ranges so far
        let mut held = 0;
        for (at, run) in self.runs.iter().enumerate() {
            if run.count == 0 {
                return Err(IndexError::Empty(at));
            }
            if run.first < next_free {
                return Err(IndexError::Order(at));
            }
            next_free = match run.first.checked_add(run.count) {
                Some(end) if end <= blocks => end,
                Some(_) | None => return Err(IndexError::Beyond(at)),
            };
            held += run.count; // can't overflow: each block is counted once
        }
        if self.before.is_none() && held != blocks {
            return Err(IndexError::Before);
        }
        Ok(())
    }

    /// Where the blocks of each range are and where they belong, in order. The result is right only if
    /// [`Self::check`] finds no error. Otherwise the numbers are useless, but none exceeds `size` or
    /// overflows.
    pub fn segments(&self) -> impl Iterator<Item = Segment> + '_ {
        let mut in_pack: u64 = 0;
        self.runs.iter().map(move |run| {
            let end = run.first.saturating_add(run.count);
            let in_file = run.first.saturating_mul(BLOCK_BYTES).min(self.size);
            let bytes = end.saturating_mul(BLOCK_BYTES).min(self.size) - in_file;
            let segment = Segment { in_pack, in_file, bytes };
            in_pack = in_pack.saturating_add(bytes);
            segment
        })
    }

    /// The bytes of all decoded blocks. The trailer has the number of stored bytes.
    pub fn bytes(&self) -> u64 {
        self.segments().last().map_or(0, |last| last.in_pack.saturating_add(last.bytes))
    }
}

/// The size of a chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Chain {
    /// The bytes of its full file, before compression.
    pub base: u64,
    /// The number of packs, including the full snapshot if that is stored as a pack.
    pub packs: usize,
    /// The bytes of the stored packs after the base, with their indexes.
    pub bytes: u64,
}

/// Whether the next snapshot should be a full one, instead of a pack of `bytes` bytes with `runs` ranges.
///
/// This may be asked while the pack is still growing: once it is true, it stays true.
pub const fn needs_full_snapshot(chain: &Chain, bytes: u64, runs: usize) -> bool {
    chain.packs >= CHAIN_MAX
        || runs > RUNS_MAX
        || chain.bytes.saturating_add(bytes) > chain.base / BASE_SHARE
}

/// The chain that an agent extends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ExtendedChain<'a> {
    /// Its name, as in the record of the agent that saves snapshots.
    pub name: &'a str,
    /// The incarnation that it belongs to.
    pub inc: u64,
    /// Its size.
    pub grown: Chain,
    /// The size of etcd's database when the newest snapshot was saved.
    pub database: u64,
    /// The last pack had more than [`RUNS_MAX`] ranges, so the next one would too.
    pub outgrown: bool,
}

/// Whether a snapshot of a database of this size may extend the chain. If the database is smaller than
/// before, it was defragmented, and all blocks have moved. If it grew, all of the growth is new blocks.
pub(crate) const fn can_extend(chain: &ExtendedChain<'_>, database: u64) -> bool {
    let grown = database.saturating_sub(chain.database);
    !chain.outgrown && database >= chain.database && !needs_full_snapshot(&chain.grown, grown, 0)
}

/// Whether a chain whose base was saved so long ago may be extended. With rare writes it would otherwise stay in use for
/// months, and all of its snapshots would depend on one old object.
pub const fn is_young_enough(age: Span) -> bool {
    age.0 < CHAIN_AGE_MAX.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chain_continues_unless_the_database_shrinks_or_grows_a_lot() {
        let grown = Chain { base: 1000, packs: 1, bytes: 100 };
        let chain = ExtendedChain { name: "c", inc: 1, grown, database: 1000, outgrown: false };
        assert!(can_extend(&chain, 1000) && can_extend(&chain, 1400));
        assert!(!can_extend(&chain, 999), "a defragmentation");
        assert!(!can_extend(&chain, 1401), "the growth alone exceeds what is left for packs");
        assert!(!can_extend(&ExtendedChain { outgrown: true, ..chain }, 1000));
    }

    #[test]
    fn a_chain_ends_if_its_packs_take_half_its_full_file_or_are_too_many() {
        let chain = Chain { base: 1001, packs: CHAIN_MAX - 1, bytes: 400 };
        assert!(!needs_full_snapshot(&chain, 100, RUNS_MAX));
        assert!(needs_full_snapshot(&chain, 101, 1), "more than half");
        assert!(needs_full_snapshot(&chain, u64::MAX, 1));
        assert!(needs_full_snapshot(&chain, 100, RUNS_MAX + 1));
        assert!(needs_full_snapshot(&Chain { packs: CHAIN_MAX, ..chain }, 0, 0));
        assert!(
            needs_full_snapshot(&Chain { base: 0, packs: 0, bytes: 0 }, 1, 1),
            "nothing to add to"
        );
    }

    #[test]
    fn consecutive_blocks_become_one_range() {
        let mut runs = BlockRanges::new();
        assert!(runs.is_empty());
        for block in [0, 1, 3, 7, 8, 9] {
            runs.add(block);
        }
        assert_eq!(runs.len(), 3);
        let run = |first, count| BlockRange { first, count };
        assert_eq!(runs.finish(), [run(0, 2), run(3, 1), run(7, 3)]);
    }
}
