//! The format of a pack, version 2: `<prefix>/requorum/<uid>/inc/<incarnation>/data/<id>.pack`. It is
//! uploaded once, as one stream:
//!
//! ```text
//! blocks
//! index     JSON
//! trailer   mark (8 bytes), length of the index (8), stored length of the blocks (8),
//!           SHA-256 of the index (32)
//! ```
//!
//! The database is read only once, so it is known only at the end which blocks changed. Therefore the index
//! follows the blocks, and a trailer of fixed length follows the index. A reader gets the trailer first, then
//! the index, then the blocks.
//!
//! The blocks are one stream, and the index names its encoding ([`BlockEncoding`]). The index is never
//! encrypted. It shows which blocks changed and their digests, but nothing of their content. The trailer has
//! the digest of the index, and the index has those of the blocks, decoded and as stored. Lengths are
//! little-endian. The index has no spaces, because it may contain [`RUNS_MAX`](crate::pack::RUNS_MAX) ranges.

use super::{
    WireError,
    fields::{Fields, Node, parse_file},
    parts_v1,
};
use crate::{
    cluster::Digest,
    pack::{BlockEncoding, BlockRange, INDEX_MAX, IndexError, Pack, RUNS_MAX},
};
use alloc::{format, string::String, vec::Vec};
use serde::Serialize;

const VERSION: u64 = 2;

/// The magic bytes that begin a trailer. Their digit rises with the version of the format.
const MARK: [u8; 8] = *b"RQPACK2\n";

/// The length of a trailer in bytes.
pub const PACK_TRAILER: usize = 56;

/// The content of a trailer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct PackTrailer {
    /// The length of the index in bytes, at most [`INDEX_MAX`].
    pub index_len: u64,
    /// The stored length of the blocks in bytes, which is also the offset of the index.
    pub blocks_len: u64,
    /// The SHA-256 of the index.
    pub index_sha256: Digest,
}

#[derive(Serialize)]
struct IndexV2<'a> {
    v: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    before: Option<parts_v1::PinV1<'a>>,
    size: u64,
    sha256: String,
    stored: &'static str,
    stored_sha256: String,
    blocks_sha256: String,
    runs: Vec<[u64; 2]>,
}

/// The index and the trailer of a pack whose blocks take `blocks_len` stored bytes.
pub fn encode_pack_tail(pack: &Pack, blocks_len: u64) -> Vec<u8> {
    let mut tail = serde_json::to_vec(&IndexV2 {
        v: VERSION,
        before: pack.before.as_ref().map(parts_v1::pin),
        size: pack.size,
        sha256: format!("{}", pack.sha256),
        stored: pack.stored.name(),
        stored_sha256: format!("{}", pack.stored_sha256),
        blocks_sha256: format!("{}", pack.blocks_sha256),
        runs: pack.runs.iter().map(|run| [run.first, run.count]).collect(),
    })
    .expect("structs of texts, numbers and lists always serialize");
    tail.push(b'\n');
    let digest = Digest::of(&tail);
    let length = tail.len() as u64;
    tail.extend_from_slice(&MARK);
    tail.extend_from_slice(&length.to_le_bytes());
    tail.extend_from_slice(&blocks_len.to_le_bytes());
    tail.extend_from_slice(&digest.0);
    tail
}

/// Reads the trailer: the last [`PACK_TRAILER`] bytes of a pack with `object_size` bytes.
///
/// # Errors
/// A sentence if this is no trailer, or if its lengths don't match the size of the object.
pub fn parse_pack_trailer(bytes: &[u8], object_size: u64) -> Result<PackTrailer, WireError> {
    let refused = |problem: String| Err(WireError(format!("the pack's trailer {problem}")));
    let Some((mark, rest)) = exact(bytes) else {
        return refused(format!("has {} bytes, expected {PACK_TRAILER}", bytes.len()));
    };
    if mark != MARK {
        if !mark.starts_with(&MARK[..6]) {
            return refused("doesn't begin with the magic bytes".into());
        }
        let way_out = if mark > MARK {
            "upgrade requorum on this machine"
        } else {
            "only the requorum version that wrote it can read it"
        };
        return refused(format!(
            "is not of version {VERSION}, which this program reads: {way_out}"
        ));
    }
    let (index_len, blocks_len, index_sha256) = rest;
    if index_len > INDEX_MAX {
        return refused(format!("declares an index of {index_len} bytes, above {INDEX_MAX}"));
    }
    let total = blocks_len.checked_add(index_len + PACK_TRAILER as u64);
    if total != Some(object_size) {
        return refused(format!(
            "declares {blocks_len} bytes of blocks and {index_len} of index, but the object has {object_size} \
             bytes"
        ));
    }
    Ok(PackTrailer { index_len, blocks_len, index_sha256 })
}

/// The mark, the two lengths and the digest; `None` if the number of bytes is wrong.
fn exact(bytes: &[u8]) -> Option<([u8; 8], (u64, u64, Digest))> {
    let (mark, rest) = bytes.split_first_chunk()?;
    let (index_len, rest) = rest.split_first_chunk()?;
    let (blocks_len, rest) = rest.split_first_chunk()?;
    let digest = Digest(rest.try_into().ok()?);
    Some((*mark, (u64::from_le_bytes(*index_len), u64::from_le_bytes(*blocks_len), digest)))
}

/// Reads the index of the pack with this trailer: the `index_len` bytes before it.
///
/// The result has passed [`Pack::check`]. If the blocks are stored unchanged, their number matches the size
/// of the object. For compressed blocks, the code that decodes them has to limit the size.
///
/// # Errors
/// A sentence if the bytes don't match the trailer, or one that names the field that is missing or wrong.
pub fn parse_pack_index(trailer: &PackTrailer, bytes: &[u8]) -> Result<Pack, WireError> {
    let wanted = trailer.index_len;
    if bytes.len() as u64 != wanted {
        let found = bytes.len();
        return Err(WireError(format!("the pack's index has {found} bytes, expected {wanted}")));
    }
    if Digest::of(bytes) != trailer.index_sha256 {
        return Err(WireError(format!(
            "the pack's index is damaged: its digest is not {}",
            trailer.index_sha256
        )));
    }
    if !is_lean(bytes) {
        let text = "the snapshot's index is damaged: it has too many entries";
        return Err(WireError(text.into()));
    }
    parse_file("pack", (bytes, bytes.len()), VERSION..=VERSION, |at| {
        let pack = Pack {
            before: at.get("before").optional(parts_v1::read_pin)?,
            size: at.get("size").number()?,
            sha256: at.get("sha256").digest()?,
            stored: at.get("stored").named(BlockEncoding::parse)?,
            stored_sha256: at.get("stored_sha256").digest()?,
            blocks_sha256: at.get("blocks_sha256").digest()?,
            runs: at.get("runs").list(read_run)?,
        };
        pack.check().map_err(|flaw| refused(at, flaw))?;
        let (runs, blocks) = (pack.bytes(), trailer.blocks_len);
        let fits = match pack.stored {
            BlockEncoding::Plain => runs == blocks,
            BlockEncoding::Zstd | BlockEncoding::SealedZstd => true,
        };
        if fits {
            return Ok(pack);
        }
        Err(at
            .get("runs")
            .wrong(format!("holds {runs} bytes, but the pack has {blocks} of blocks")))
    })
}

/// Whether the index has no more values than the largest pack needs, and only few maps, because a parsed map
/// takes a hundred times its bytes. Characters inside texts are counted too, but there are few texts.
fn is_lean(index: &[u8]) -> bool {
    const OTHERS: usize = 4096;
    let count = |sign: u8| index.iter().filter(|byte| **byte == sign).count();
    count(b'{') <= OTHERS
        && count(b'[') <= RUNS_MAX + OTHERS
        && count(b',') <= 2 * RUNS_MAX + OTHERS
}

fn read_run(node: &Node<'_>) -> Result<BlockRange, WireError> {
    match node.list(Node::number)?.as_slice() {
        [first, count] => Ok(BlockRange { first: *first, count: *count }),
        numbers => {
            Err(node.wrong(format!("holds {} numbers, expected first and count", numbers.len())))
        }
    }
}

/// An error about the field that is wrong.
fn refused(at: &Fields<'_>, flaw: IndexError) -> WireError {
    let field = match flaw {
        IndexError::Size => "size",
        IndexError::Runs | IndexError::Empty(_) | IndexError::Order(_) | IndexError::Beyond(_) => {
            "runs"
        }
        IndexError::Before => "before",
    };
    at.get(field).wrong(flaw)
}
