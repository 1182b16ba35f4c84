//! Writes the blocks of a pack to the file that the earlier objects of its chain made.
//!
//! Nothing is written outside the ranges that the pack's index lists. If it fails, the file must be thrown
//! away.

use crate::driver::snapshot::format::{
    codec::{BlockDecoder, BlockError, GROWTH_POLL},
    keys::SnapshotKeys,
};
use agent_ports::sha256::Sha256;
use protocol::pack::Pack;
use std::{fs::File, os::unix::fs::FileExt as _, path::Path, sync::Weak};

/// Bytes that are written at once.
const PIECE: usize = 1 << 20;

/// Writes the blocks of a pack to the file `onto`. They are the first `stored` bytes of `object`, which may grow as
/// long as `download` is alive.
pub(crate) fn apply_pack(
    pack: &Pack,
    (object, stored): (&Path, u64),
    download: Weak<()>,
    onto: &Path,
    keys: &SnapshotKeys,
) -> Result<(), BlockError> {
    while download.strong_count() > 0 && !object.exists() {
        std::thread::sleep(GROWTH_POLL);
    }
    let from = File::open(object).map_err(BlockError::Disk)?;
    let onto = File::options().write(true).open(onto).map_err(BlockError::Disk)?;
    let mut from =
        BlockDecoder::open(pack.stored, (from, download), (stored, &pack.stored_sha256), keys)?;
    let (mut buffer, mut sha256) = (vec![0; PIECE], Sha256::default());
    for segment in pack.segments() {
        let mut done = 0;
        while done < segment.bytes {
            let most = usize::try_from(segment.bytes - done).unwrap_or(PIECE).min(PIECE);
            let chunk = &mut buffer[..most];
            from.fill(chunk)?;
            sha256.update(&*chunk);
            onto.write_all_at(chunk, segment.in_file + done).map_err(BlockError::Disk)?;
            done += most as u64;
        }
    }
    from.end()?;
    onto.set_len(pack.size).map_err(BlockError::Disk)?;
    if sha256.digest() == pack.blocks_sha256 {
        return Ok(());
    }
    Err(BlockError::Damaged("block sha256 does not match the index".into()))
}
