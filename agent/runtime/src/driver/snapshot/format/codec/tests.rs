//! Encodes and decodes packs of random files, and tests that damaged or malicious packs are refused before
//! they fill the disk or the memory.

use super::*;
use crate::driver::snapshot::{
    format::{keys::tests::fresh, pack::PackUpload},
    restore::apply::apply_pack,
};
use agent_ports::chunk_source::{ChunkSource, SizeAndDigest};
use async_trait::async_trait;
use proptest::{collection::vec, prelude::*, test_runner::RngSeed};
use protocol::{
    pack::{BLOCK, BlockRange, Blocks, Pack},
    registry::ObjectRef,
    wire::{PACK_TRAILER, parse_pack_index, parse_pack_trailer},
};
use std::sync::Weak;
use std::{future::Future, path::Path};
use tempfile::TempDir;

/// A file that is read in chunks of `step` bytes.
struct Steps<'a> {
    file: &'a [u8],
    at: usize,
    step: usize,
}

#[async_trait]
impl ChunkSource for Steps<'_> {
    async fn next(&mut self, into: &mut Vec<u8>) -> Result<bool, String> {
        let end = self.file.len().min(self.at + self.step);
        into.extend_from_slice(&self.file[self.at..end]);
        self.at = end;
        Ok(end < self.file.len())
    }

    fn size_and_digest(&self) -> SizeAndDigest {
        SizeAndDigest { size: self.at as u64, sha256: Digest::of(&self.file[..self.at]) }
    }
}

fn wait<T>(what: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().build().expect("a runtime").block_on(what)
}

/// Packs a file that is read in chunks of `step` bytes, as changes to another file or on its own.
fn packed(file: &[u8], step: usize, before: Option<&[u8]>, keys: &SnapshotKeys) -> Vec<u8> {
    let mut steps = Steps { file, at: 0, step };
    let mut blocks = Blocks::new();
    let packing = match before {
        None => PackUpload::whole(&mut steps, keys),
        Some(before) => {
            blocks.begin();
            before
                .chunks(BLOCK)
                .for_each(|block| assert!(blocks.offer(block), "every block is new"));
            blocks.keep();
            let object_ref =
                ObjectRef { key: "inc/1/data/b.db".into(), sha256: Digest::of(before) };
            PackUpload::differences(&mut steps, object_ref, &mut blocks, keys)
        }
    };
    let (mut packing, mut object) = (packing.expect("an encoder"), Vec::new());
    while wait(packing.next(&mut object)).expect("a chunk") {}
    let moved = packing.size_and_digest();
    assert_eq!((moved.size, moved.sha256), (object.len() as u64, Digest::of(&object)));
    object
}

/// Splits a pack into its stored blocks and its index.
fn split(object: &[u8]) -> (Vec<u8>, Pack) {
    let (head, trailer) = object.split_at(object.len() - PACK_TRAILER);
    let trailer = parse_pack_trailer(trailer, object.len() as u64).expect("a valid trailer");
    let (blocks, index) = head.split_at(usize::try_from(trailer.blocks_len).expect("it fits"));
    (blocks.to_vec(), parse_pack_index(&trailer, index).expect("a valid index"))
}

/// Writes the stored blocks of a pack over a file, and returns the new file.
fn applied(
    pack: &Pack,
    stored: &[u8],
    over: &[u8],
    keys: &SnapshotKeys,
) -> Result<Vec<u8>, BlockError> {
    let scratch = TempDir::new().expect("a scratch directory");
    applied_in(scratch.path(), pack, stored, over, keys)
}

fn applied_in(
    dir: &Path,
    pack: &Pack,
    stored: &[u8],
    over: &[u8],
    keys: &SnapshotKeys,
) -> Result<Vec<u8>, BlockError> {
    let (object, onto) = (dir.join("object"), dir.join("onto"));
    std::fs::write(&object, [stored, b"index and trailer"].concat()).expect("the object");
    std::fs::write(&onto, over).expect("the file before");
    let applied = apply_pack(pack, (&object, stored.len() as u64), Weak::new(), &onto, keys);
    let file = std::fs::read(&onto).expect("the file");
    assert!(
        file.len() as u64 <= pack.size.max(over.len() as u64),
        "nothing is written beyond the file's end"
    );
    applied.map(|()| file)
}

/// Why the blocks are damaged.
fn why_damaged(pack: &Pack, stored: &[u8], keys: &SnapshotKeys) -> String {
    match applied(pack, stored, b"", keys) {
        Err(BlockError::Damaged(why)) => why,
        other => panic!("not damaged: {:?}", other.map(|file| file.len())),
    }
}

/// The same pack with its blocks stored as they are, neither compressed nor encrypted.
fn stored_plain(object: &[u8], keys: &SnapshotKeys) -> (Vec<u8>, Pack) {
    let (stored, pack) = split(object);
    let scratch = TempDir::new().expect("a scratch directory");
    std::fs::write(scratch.path().join("o"), &stored).expect("the object");
    let file = File::open(scratch.path().join("o")).expect("the object");
    let whose = (stored.len() as u64, &pack.stored_sha256);
    let mut from =
        BlockDecoder::open(pack.stored, (file, Weak::new()), whose, keys).expect("it opens");
    let mut plain = vec![0; usize::try_from(pack.bytes()).expect("it fits")];
    from.fill(&mut plain).expect("it decodes");
    from.end().expect("that is all");
    let stored_sha256 = Digest::of(&plain);
    (plain, Pack { stored: BlockEncoding::Plain, stored_sha256, ..pack })
}

/// Blocks of text, zeros and random bytes. The last block may be short.
fn file() -> impl Strategy<Value = Vec<u8>> {
    let block = prop_oneof![
        Just(vec![0; BLOCK]),
        (0..9_u8).prop_map(|pod| format!("{{\"kind\":\"Pod\",\"name\":\"pod-{pod}\"}}")
            .repeat(200)
            .into_bytes()),
        vec(any::<u8>(), BLOCK),
    ];
    let block = block.prop_map(|mut block| {
        block.truncate(BLOCK);
        block
    });
    (vec(block, 0..40), 0..BLOCK).prop_map(|(blocks, short)| {
        let mut file = blocks.concat();
        file.truncate(file.len().saturating_sub(short));
        file
    })
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 100, failure_persistence: None, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default()
    })]

    #[test]
    fn every_file_is_restored_from_each_encoding(
        before in file(), after in file(), step in 1..300_000_usize, alone: bool,
    ) {
        for keys in [SnapshotKeys::default(), fresh()] {
            let over = (!alone).then_some(before.as_slice());
            let object = packed(&after, step.max(after.len() / 50 + 1), over, &keys);
            let (stored, pack) = split(&object);
            let form = if keys.encrypts() { BlockEncoding::SealedZstd } else { BlockEncoding::Zstd };
            prop_assert_eq!((pack.stored, pack.before.is_none()), (form, alone));
            let over = over.unwrap_or_default();
            prop_assert!(applied(&pack, &stored, over, &keys).expect("it is not damaged") == after);
            let (stored, pack) = stored_plain(&object, &keys);
            prop_assert!(applied(&pack, &stored, over, &SnapshotKeys::default()).expect("it is not damaged") == after);
        }
    }
}

/// A pack of a file that can be compressed in part.
fn sample(keys: &SnapshotKeys) -> (Vec<u8>, Pack) {
    let noise = (0..3 * BLOCK as u64).map(|at| Digest::of(&at.to_le_bytes()).0[0]);
    let file: Vec<u8> = noise.chain(std::iter::repeat_n(7, 20 * BLOCK + 77)).collect();
    split(&packed(&file, 10_000, None, keys))
}

#[test]
fn every_flipped_bit_and_every_truncation_is_detected() {
    for keys in [SnapshotKeys::default(), fresh()] {
        let (stored, pack) = sample(&keys);
        for at in (0..stored.len()).filter(|at| *at < 300 || at % 97 == 0) {
            let mut broken = stored.clone();
            broken[at] ^= 1 << (at % 8);
            assert!(!why_damaged(&pack, &broken, &keys).is_empty(), "{at}");
            assert!(!why_damaged(&pack, &stored[..at], &keys).is_empty(), "cut off at {at}");
        }
        let (plain, pack) = stored_plain(&packed(&[3; 5000], 1000, None, &keys), &keys);
        assert!(why_damaged(&pack, &plain[..4999], &keys).contains("fewer blocks than"));
        assert!(why_damaged(&pack, &[plain, vec![3]].concat(), &keys).contains("more blocks than"));
    }
}

#[test]
fn a_decompression_bomb_is_refused_before_it_fills_the_disk() {
    for keys in [SnapshotKeys::default(), fresh()] {
        let (stored, pack) = split(&packed(&vec![0; 64 << 20], 1 << 20, None, &keys));
        assert!(stored.len() < 64 << 10, "64 MiB in {} bytes", stored.len());
        let told = Pack { size: 4096, runs: vec![BlockRange { first: 0, count: 1 }], ..pack };
        assert!(why_damaged(&told, &stored, &keys).contains("more blocks than the index lists"));
    }
}

#[test]
fn a_frame_that_asks_for_much_memory_is_refused() {
    let (_, pack) = sample(&SnapshotKeys::default());
    let mut encoder = Encoder::new(Vec::new(), LEVEL).expect("an encoder");
    encoder.window_log(25).expect("32 MiB");
    encoder.write_all(&vec![7; usize::try_from(pack.size).expect("it fits")]).expect("it encodes");
    let stored = encoder.finish().expect("it ends");
    assert!(why_damaged(&pack, &stored, &SnapshotKeys::default()).contains("decoding failed"));
}

#[test]
fn bytes_after_the_blocks_are_refused() {
    let keys = fresh();
    let (stored, pack) = sample(&SnapshotKeys::default());
    for garbage in
        [b"x".as_slice(), &stored, &zstd::encode_all(b"".as_slice(), 1).expect("a frame")]
    {
        let longer = [&stored, garbage].concat();
        assert!(
            why_damaged(&pack, &longer, &SnapshotKeys::default()).contains("after the last block")
        );
        let mut writer = keys.encrypting_writer(Vec::new()).expect("a key");
        writer.write_all(&longer).expect("it encrypts");
        let encrypted = writer.finish().expect("it ends");
        let told = Pack {
            stored: BlockEncoding::SealedZstd,
            stored_sha256: Digest::of(&encrypted),
            ..pack.clone()
        };
        assert!(why_damaged(&told, &encrypted, &keys).contains("after the last block"));
        assert!(
            why_damaged(&told, &[encrypted.as_slice(), b"x"].concat(), &keys)
                .contains("decoding failed")
        );
    }
    assert!(
        why_damaged(&Pack { stored: BlockEncoding::SealedZstd, ..pack }, &stored, &keys)
            .contains("invalid encryption header")
    );
}

#[test]
fn blocks_for_a_missing_key_do_not_count_as_damaged() {
    let (mine, other) = (fresh(), fresh());
    let (stored, pack) = sample(&other);
    for (keys, named) in [(&mine, "is not in"), (&SnapshotKeys::default(), "is not set")] {
        let lost = applied(&pack, &stored, b"", keys).expect_err("the key is missing");
        assert!(matches!(lost, BlockError::NoKey(why) if why.contains(named)), "{named}");
        let mut broken = stored.clone();
        let share =
            stored.windows(10).position(|bytes| bytes == b"-> X25519 ").expect("a recipient");
        broken[share + 12] = if broken[share + 12] == b'A' { b'B' } else { b'A' };
        assert!(
            why_damaged(&pack, &broken, keys).contains("checksum does not match"),
            "damaged, whichever key is configured"
        );
        assert!(why_damaged(&pack, &broken, &other).contains("checksum does not match"));
    }
}

#[test]
fn incompressible_data_grows_by_little() {
    let noise: Vec<u8> = (0..1_u64 << 15).flat_map(|at| Digest::of(&at.to_le_bytes()).0).collect();
    for (keys, most) in [(SnapshotKeys::default(), 100), (fresh(), 700)] {
        let (stored, _) = split(&packed(&noise, 1 << 20, None, &keys));
        assert!(stored.len() <= noise.len() + most, "{} of {}", stored.len(), noise.len());
    }
}
