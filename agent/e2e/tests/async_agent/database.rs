//! The database file of a simulated member: pages of 4 KiB with keys, and a digest at the end.
//!
//! It behaves as bbolt's files do: a write changes few pages, the files of two members have hardly a page in
//! common, and a defragmentation rewrites all pages and shortens the file. So chains of incremental snapshots
//! grow and begin anew, and a missing or misplaced block shows as a missing key. The files are small because
//! each save uploads them.

use protocol::cluster::Digest;
use sim_model::world::etcd::MemberState;

/// Bytes of a page, and of a block in a pack.
const PAGE: usize = 4096;
/// Pages with keys of an empty member.
pub(crate) const PAGES: u64 = 48;
/// Pages before those with keys. They change with each write, as bbolt's meta pages do.
const META: u64 = 2;
/// How many successive writes go to the same page.
const WRITES_PER_PAGE: usize = 16;
/// After so many writes the file grows by one page, until it is defragmented.
const WRITES_PER_ADDED_PAGE: usize = 64;
/// Bytes before a page's keys: its number, and the count of keys or the revision.
const HEAD: usize = 16;
/// Bytes per key: its index and its number.
const ENTRY: usize = 16;
/// Bytes of the digest at the end. etcd's snapshots have one too.
const TRAILER: usize = 32;

/// What the layout of a member's file depends on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Layout {
    /// Pages with keys.
    pub(crate) pages: u64,
    /// How often it was defragmented, and how many keys it had at the last time.
    pub(crate) defragmented: Option<(u64, usize)>,
}

/// The file of a member, as etcd sends it.
pub(crate) fn file_of(member: &MemberState, layout: Layout) -> Vec<u8> {
    let keys = member.keys();
    let (times, written) = layout.defragmented.unwrap_or_default();
    let salt = mix(member.id.0 ^ mix(times));
    let grown = keys.len().saturating_sub(written) / WRITES_PER_ADDED_PAGE;
    let spare = if layout.defragmented.is_some() { 0 } else { PAGES / 4 };
    let pages = META + layout.pages + spare + grown as u64;
    let mut file = Vec::new();
    for page in 0..pages {
        let start = file.len();
        file.resize(start + PAGE, 0);
        fastrand::Rng::with_seed(mix(salt ^ page)).fill(&mut file[start..]); // so that a large file stays large in a pack
        put(&mut file[start..], 0, page);
        put(&mut file[start..], 8, 0);
    }
    for meta in 0..META {
        let older = (member.revision() + meta) % META;
        put(&mut file[usize::try_from(meta).unwrap_or(0) * PAGE..], 8, member.revision() - older);
    }
    for (index, key) in keys.iter().enumerate() {
        let page = META + mix((index / WRITES_PER_PAGE) as u64) % layout.pages;
        let page = &mut file[usize::try_from(page).unwrap_or(0) * PAGE..][..PAGE];
        let count = get(page, 8);
        let at = HEAD + usize::try_from(count).unwrap_or(0) * ENTRY;
        assert!(at + ENTRY <= PAGE, "a page of the simulated database is full");
        put(page, at, index as u64);
        put(page, at + 8, *key);
        put(page, 8, count + 1);
    }
    let digest = Digest::of(&file);
    file.extend_from_slice(&digest.0);
    file
}

/// Revision and keys of a file. `None`: it is damaged, or not a file of this module.
pub(crate) fn read(file: &[u8]) -> Option<(u64, Vec<u64>)> {
    let (file, digest) = file.split_at_checked(file.len().checked_sub(TRAILER)?)?;
    let whole = file.len() >= 2 * PAGE && file.len().is_multiple_of(PAGE);
    if !whole || Digest::of(file).0 != *digest {
        return None;
    }
    let revision = get(file, 8).max(get(&file[PAGE..], 8));
    let mut found = Vec::new();
    for (number, page) in file.chunks_exact(PAGE).enumerate() {
        if get(page, 0) != number as u64 {
            return None;
        }
        let count = if number < 2 { 0 } else { usize::try_from(get(page, 8)).ok()? };
        let entries = page.get(HEAD..HEAD + count * ENTRY)?;
        found.extend(entries.chunks_exact(ENTRY).map(|entry| (get(entry, 0), get(entry, 8))));
    }
    found.sort_unstable();
    let none_is_missing = found.iter().enumerate().all(|(at, (index, _))| at as u64 == *index);
    none_is_missing.then(|| (revision, found.into_iter().map(|(_, key)| key).collect()))
}

fn put(bytes: &mut [u8], at: usize, number: u64) {
    bytes[at..at + 8].copy_from_slice(&number.to_le_bytes());
}

fn get(bytes: &[u8], at: usize) -> u64 {
    let number = bytes.get(at..at + 8).and_then(|number| number.try_into().ok());
    number.map_or(0, u64::from_le_bytes)
}

/// Scatters numbers (the last step of splitmix64).
const fn mix(number: u64) -> u64 {
    let mixed = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// A file contains what was written, a write changes few pages, and a defragmentation changes all and
/// shortens the file.
#[test]
fn a_write_changes_a_few_pages() {
    use sim_model::world::etcd::Entry;
    let mut member = MemberState::founded("http://a:2380", "a=http://a:2380", "token");
    let put = |member: &mut MemberState, number: u64| {
        member.log.push(1, Entry::Put(number));
        member.commit = member.log.len();
    };
    (1..=100).for_each(|number| put(&mut member, number));
    let layout = Layout { pages: PAGES, defragmented: None };
    let before = file_of(&member, layout);
    assert_eq!(read(&before), Some((member.revision(), member.keys())));
    put(&mut member, 101);
    let after = file_of(&member, layout);
    assert_eq!(read(&after), Some((member.revision(), member.keys())));
    let changed = before.chunks(PAGE).zip(after.chunks(PAGE)).filter(|(one, two)| one != two);
    assert!(changed.count() <= 5, "the meta pages, a page of keys, and the digest");
    let anew = file_of(&member, Layout { defragmented: Some((1, 101)), ..layout });
    assert!(anew.len() < after.len());
    let kept = anew.chunks(PAGE).zip(after.chunks(PAGE)).filter(|(one, two)| one == two);
    assert_eq!(kept.count(), 0);
    assert_eq!(read(&anew), read(&after));
}
