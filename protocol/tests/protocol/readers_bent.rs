//! Reads damaged packs and manifests, a hundred thousand of each. They are valid files that were changed in a
//! few places with a fixed seed. `simulations/fuzz` sends arbitrary bytes to the same readers, but needs another
//! compiler; this runs with all other tests.

use crate::bent::{Dice, bent};
use protocol::{
    cluster::{ClusterId, Digest, MemberId, SeatId},
    manifest::{Doubt, Manifest, SnapshotTrigger},
    observation::ContentCheck,
    pack::{BLOCK, BlockEncoding, BlockRange, Pack},
    registry::ObjectRef,
    wire::{self, PACK_TRAILER, PackTrailer},
};

/// How many files of each kind are tried.
const TIMES: u64 = 100_000;
fn pack(runs: &[(u64, u64)], size: u64) -> Pack {
    Pack {
        before: Some(ObjectRef {
            key: "inc/1/data/0.db".to_owned(),
            sha256: Digest::of(b"before"),
        }),
        size,
        sha256: Digest::of(b"after"),
        stored: BlockEncoding::Plain,
        stored_sha256: Digest::of(b"blocks"),
        blocks_sha256: Digest::of(b"blocks"),
        runs: runs
            .iter()
            .map(|(first, count)| BlockRange { first: *first, count: *count })
            .collect(),
    }
}

fn packs() -> [Pack; 3] {
    let block = BLOCK as u64;
    [pack(&[(0, 2), (5, 1), (9, 3)], 11 * block + 32), pack(&[], 3 * block), pack(&[(0, 1)], 100)]
}

/// The index in the last bytes of a pack.
fn index_of(tail: &[u8]) -> &[u8] {
    &tail[..tail.len() - PACK_TRAILER]
}

fn manifest(doubt: Option<Doubt>, needs: &[&str]) -> Manifest {
    Manifest {
        uid: "7c1dd8059de59227".to_owned(),
        inc: 2,
        data: "inc/2/data/a.pack".to_owned(),
        sha256: Digest::of(b"file"),
        size: 45_056,
        revision: 1_000_000_057,
        live_keys: Some(12),
        unleased_keys: Some(9),
        check: Some(ContentCheck { revision: 1_000_000_057, hash_kv: 7, live_keys: 12 }),
        applied: 60,
        term: 3,
        cluster_id: ClusterId(0xfeed),
        taken_by: SeatId(1),
        member: Some(MemberId(0xbeef)),
        etcd_version: "3.5.30".to_owned(),
        reason: SnapshotTrigger::Timer,
        needs: needs.iter().map(|need| (*need).to_owned()).collect(),
        compact: Some(9),
        doubt,
        taken: Some(1_790_000_000),
        min_etcd: None,
    }
}

/// Does what the fuzz target `pack_reader` does. Returns whether the index was accepted.
fn read_index(trailer: &PackTrailer, index: &[u8]) -> bool {
    let Ok(pack) = wire::parse_pack_index(trailer, index) else { return false };
    assert_eq!(pack.check(), Ok(()));
    assert!(pack.stored != BlockEncoding::Plain || pack.bytes() == trailer.blocks_len);
    assert!(pack.segments().all(|segment| segment.in_file + segment.bytes <= pack.size));
    true
}

/// No input makes the readers of a pack panic, and an accepted index fits its object.
#[test]
fn changed_packs_are_refused_or_fit() {
    let mut dice = Dice::new(1);
    let tails = packs().map(|pack| (pack.bytes(), wire::encode_pack_tail(&pack, pack.bytes())));
    let objects = tails.clone().map(|(bytes, tail)| {
        let blocks = vec![7; usize::try_from(bytes).expect("a small pack").min(900)];
        [blocks, tail].concat()
    });
    let (mut accepted, mut trailers) = (0, 0);
    for _ in 0..TIMES {
        let (one, other) = (dice.below(tails.len()), dice.below(tails.len()));
        let object = bent(&mut dice, &objects[one], &objects[other]);
        let (head, trailer) = object.split_at(object.len().saturating_sub(PACK_TRAILER));
        if let Ok(trailer) = wire::parse_pack_trailer(trailer, object.len() as u64) {
            assert_eq!(trailer.blocks_len + trailer.index_len, head.len() as u64);
            trailers += 1;
            let from = usize::try_from(trailer.blocks_len).expect("no longer than the object");
            read_index(&trailer, &head[from..]);
        }
        // changed bytes never match their digest by chance, so this index gets a matching trailer
        let index = bent(&mut dice, index_of(&tails[one].1), index_of(&tails[other].1));
        let blocks_len = [tails[one].0, tails[other].0][dice.below(2)];
        let index_sha256 = Digest::of(&index);
        let trailer = PackTrailer { index_len: index.len() as u64, blocks_len, index_sha256 };
        accepted += u64::from(read_index(&trailer, &index));
    }
    assert!(trailers > 0 && accepted > 0, "nothing was accepted: it is bent too much");
    assert!(accepted < TIMES / 2, "most was accepted: it is bent too little");
}

/// No input makes the reader of a manifest panic, and an accepted manifest can be written and read again.
#[test]
fn changed_manifests_are_refused_or_valid() {
    let mut dice = Dice::new(2);
    let bare = Manifest {
        live_keys: None,
        check: None,
        member: None,
        compact: None,
        taken: None,
        ..manifest(None, &[])
    };
    let all = [manifest(Some(Doubt::Shrunk), &["inc/2/data/0.db"]), manifest(None, &[]), bare];
    let files = all.map(|manifest| wire::encode_manifest(&manifest));
    let mut accepted = 0;
    for _ in 0..TIMES {
        let (one, other) = (dice.below(files.len()), dice.below(files.len()));
        let file = bent(&mut dice, &files[one], &files[other]);
        if let Ok(manifest) = wire::parse_manifest(&file) {
            assert_eq!(wire::parse_manifest(&wire::encode_manifest(&manifest)), Ok(manifest));
            accepted += 1;
        }
    }
    assert!(accepted > 0, "nothing was accepted: it is bent too much");
    assert!(accepted < TIMES / 2, "most was accepted: it is bent too little");
}
