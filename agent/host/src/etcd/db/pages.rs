//! Reads the revision of a snapshot from its bbolt pages, while the file is received in chunks of any size.
//! The result is the highest revision in bucket `key`, as `etcdutl snapshot status` prints it.
//!
//! Which pages belong to the bucket is known only when the tree can be walked, after the last page. So 16
//! bytes are kept of each page: its rightmost child, or its last key. Free pages still have old content, but
//! no page of the tree leads to them.
//!
//! Searching all pages for the highest key would be wrong: a free page may have a higher one that was never
//! committed, and tombstones are longer than other keys. Layout: bbolt `internal/common`, page.go, meta.go,
//! inode.go.

use super::{
    bolt::{
        BRANCH, BUCKET, ELEMENT, HEADER, IS_BUCKET, LEAF, MAGIC, META, PAGE_SIZES, children,
        elements, long, number, short,
    },
    key_counter::KeyCounter,
};
use agent_ports::etcd::KeyCounts;
use protocol::large_list;
use std::{collections::BTreeMap, mem};

/// Offset of the page size in the first meta page.
const PAGE_SIZE_AT: usize = 24;
/// The bucket that contains all revisions.
const KEY: &[u8] = b"key";
/// Length of a revision's main part, at the beginning of its key.
const MAIN: usize = 8;

/// What is kept of a page.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum PageSummary {
    /// Nothing that the walk needs.
    #[default]
    Nothing,
    /// A branch page: its rightmost child.
    Rightmost(u64),
    /// A leaf page: the main revision of its last key.
    Last(u64),
    /// A leaf page of buckets: the root page of bucket `key`.
    Bucket(u64),
}

/// Bytes that had not been received when their page was read: after a large value, a leaf's last key may be
/// many pages away.
#[derive(Debug)]
struct MissingBytes {
    part_kind: MissingPart,
    /// How many bytes are missing.
    missing: usize,
    held: Vec<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MissingPart {
    /// The last element of a leaf page that ends at this offset.
    Element {
        leaf_ends: usize,
    },
    Key,
}

/// A database file that is being received.
#[derive(Debug, Default)]
pub struct Pages {
    /// Size of a page in bytes; 0: not known yet.
    page: usize,
    /// Offset of the next page.
    at: usize,
    /// The part of it that was received.
    part: Vec<u8>,
    /// Transaction and root page of the newer meta page.
    meta: Option<(u64, u64)>,
    /// The root page, once it was received.
    root: Vec<u8>,
    summaries: Vec<PageSummary>,
    counter: KeyCounter,
    /// By the offset of the next missing byte, and the page that needs it. Most entries wait for a distant
    /// byte, and must cost nothing until it is received.
    waiting: BTreeMap<(usize, u64), MissingBytes>,
    /// How many entries were processed.
    #[cfg(test)]
    processed: usize,
}

impl Pages {
    /// Takes the next bytes of the stream.
    pub fn take(&mut self, mut bytes: &[u8]) {
        if self.page == 0 {
            self.part.extend_from_slice(bytes);
            if self.part.len() < META {
                return;
            }
            self.page = number(&self.part, PAGE_SIZE_AT) as usize;
            if !self.page.is_power_of_two() || !PAGE_SIZES.contains(&self.page) {
                self.page = usize::MAX; // not a database; `revision` returns the error
            }
            let held = mem::take(&mut self.part);
            return self.take_pages(&held);
        }
        if !self.part.is_empty() {
            let (missing, rest) = bytes.split_at(bytes.len().min(self.page - self.part.len()));
            self.part.extend_from_slice(missing);
            bytes = rest;
            if self.part.len() < self.page {
                return;
            }
            let whole = mem::take(&mut self.part);
            self.read_page(&whole);
        }
        self.take_pages(bytes);
    }

    fn take_pages(&mut self, bytes: &[u8]) {
        if self.page == usize::MAX {
            return;
        }
        let pages = bytes.chunks_exact(self.page);
        self.part = pages.remainder().to_vec();
        pages.for_each(|page| self.read_page(page));
    }

    /// Reads one page. It begins at offset `self.at` of the file.
    fn read_page(&mut self, page: &[u8]) {
        let (at, id) = (self.at, (self.at / self.page) as u64);
        self.at += self.page;
        self.deliver(at, page);
        large_list::push(&mut self.summaries, PageSummary::Nothing);
        if id < 2 {
            return self.read_meta(page);
        }
        self.counter.take(id, page);
        if long(page, 0) != id {
            return; // an overflow page, or never used
        }
        if self.meta.is_some_and(|(_, root)| root == id) {
            self.root = page.to_vec();
        }
        let (flags, count) = (short(page, 8), usize::from(short(page, 10)));
        let last = HEADER + ELEMENT * count.saturating_sub(1);
        let ends = at + self.page * (number(page, 12) as usize).saturating_add(1);
        if count == 0 || (flags != BRANCH && flags != LEAF) {
            return;
        }
        if flags == LEAF && number(page, HEADER) & IS_BUCKET != 0 {
            self.summaries[id as usize] = bucket_in(page).unwrap_or_default();
        } else if flags == BRANCH {
            if let Some(element) = page.get(last..last + ELEMENT) {
                self.summaries[id as usize] = PageSummary::Rightmost(long(element, 8));
            }
        } else {
            self.request(id, MissingPart::Element { leaf_ends: ends }, at + last, ELEMENT);
            self.deliver(at, page);
        }
    }

    fn read_meta(&mut self, page: &[u8]) {
        let (root, transaction) = (long(page, HEADER + 16), long(page, HEADER + 48));
        let is_valid = number(page, HEADER) == MAGIC;
        if is_valid && self.meta.is_none_or(|(newest, _)| transaction > newest) {
            self.meta = Some((transaction, root));
        }
    }

    /// Requests bytes of the file, from offset `from` on, that were not received yet.
    fn request(&mut self, page: u64, part_kind: MissingPart, from: usize, missing: usize) {
        self.waiting.insert((from, page), MissingBytes { part_kind, missing, held: Vec::new() });
    }

    /// Adds the bytes of this page, which begins at offset `at`, to the entries that wait for them.
    fn deliver(&mut self, at: usize, here: &[u8]) {
        let ends = at + here.len();
        while let Some(next) = self.waiting.first_entry().filter(|next| next.key().0 < ends) {
            #[cfg(test)]
            {
                self.processed += 1;
            }
            let ((from, page), mut waiting) = next.remove_entry();
            let to = ends.min(from + waiting.missing);
            waiting.held.extend_from_slice(&here[from - at..to - at]);
            waiting.missing -= to - from;
            match waiting.part_kind {
                _ if waiting.missing > 0 => drop(self.waiting.insert((to, page), waiting)),
                MissingPart::Key => {
                    self.summaries[page as usize] = PageSummary::Last(revision(&waiting.held))
                }
                MissingPart::Element { leaf_ends } => {
                    let begins = to - ELEMENT + number(&waiting.held, 4) as usize;
                    // if there can't be a key, the page is not the leaf that it seems to be
                    let fits = begins >= to && begins + MAIN <= leaf_ends;
                    if fits && number(&waiting.held, 8) as usize >= MAIN {
                        self.request(page, MissingPart::Key, begins, MAIN);
                    }
                }
            }
        }
    }

    /// The leaf page of buckets that contains bucket `key`.
    fn page_of_bucket(&self) -> Result<u64, &'static str> {
        let (_, root) = self.meta.ok_or("it is not a bbolt database")?;
        match short(self.root.get(..HEADER).ok_or("its root page is missing")?, 8) {
            LEAF => Ok(root),
            _ => child_for(&self.root, KEY).ok_or("its root page is damaged"),
        }
    }

    /// How many keys there are, after the whole file was received; `None`: they can't be counted.
    pub fn key_counts(&self) -> Option<KeyCounts> {
        self.counter.count(self.page_of_bucket().ok()?)
    }

    /// The highest revision, after the whole file was received; 0: bucket `key` is empty.
    pub fn revision(&self) -> Result<u64, &'static str> {
        let mut at = self.summary(self.page_of_bucket()?);
        // Each step leads one level down. A tree of eight levels is larger than any disk.
        for _ in 0..8 {
            match at {
                PageSummary::Last(revision) => return Ok(revision),
                PageSummary::Rightmost(page) | PageSummary::Bucket(page) => at = self.summary(page),
                PageSummary::Nothing => return Err("a page of bucket `key` is missing or damaged"),
            }
        }
        Err("bucket `key` has too many levels")
    }

    fn summary(&self, page: u64) -> PageSummary {
        usize::try_from(page)
            .ok()
            .and_then(|page| self.summaries.get(page))
            .copied()
            .unwrap_or_default()
    }
}

/// The root page of bucket `key`, if this page of buckets contains it. A small bucket is stored inline.
fn bucket_in(page: &[u8]) -> Option<PageSummary> {
    let elements = elements(page).flatten().filter(|(_, name, _)| *name == KEY);
    let (_, _, value) = elements.last()?;
    match long(value.get(..BUCKET)?, 0) {
        0 => {
            let inline = &value[BUCKET..];
            let last = self::elements(inline).flatten().last();
            Some(PageSummary::Last(
                last.map_or(0, |(_, key, _)| key.get(..MAIN).map_or(0, revision)),
            ))
        }
        root => Some(PageSummary::Bucket(root)),
    }
}

/// The child of a branch page that contains `name`, if any does.
fn child_for(page: &[u8], name: &[u8]) -> Option<u64> {
    let known = children(page).flatten();
    known.take_while(|(first, _)| *first <= name).last().map(|(_, child)| child)
}

fn revision(key: &[u8]) -> u64 {
    key.iter().take(MAIN).fold(0, |sum, byte| sum << 8 | u64::from(*byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Pages with correct ids and random content.
    fn noise(seed: u64) -> Vec<u8> {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut random = || random.u64(..);
        let mut file: Vec<u8> = (0..64 * 512).map(|_| random() as u8).collect();
        for (id, page) in file.chunks_mut(512).enumerate() {
            page[..8].copy_from_slice(&(id as u64).to_le_bytes());
            page[8..10].copy_from_slice(&(1 + random() as u16 % 2).to_le_bytes());
            page[10..12].copy_from_slice(&(random() as u16 % 64).to_le_bytes());
            page[12..16].copy_from_slice(&(random() as u32 % 4).to_le_bytes());
        }
        for meta in file.chunks_mut(512).take(2) {
            meta[16..20].copy_from_slice(&MAGIC.to_le_bytes());
            meta[24..28].copy_from_slice(&512_u32.to_le_bytes());
            meta[32..40].copy_from_slice(&(2 + random() % 62).to_le_bytes());
        }
        file
    }

    #[test]
    fn random_pages_give_the_same_result_for_any_chunk_size() {
        for seed in 0..300 {
            let file = noise(seed);
            let read = |cut: usize| {
                let mut pages = Pages::default();
                file.chunks(cut).for_each(|chunk| pages.take(chunk));
                (pages.revision(), pages.key_counts())
            };
            let whole = read(file.len());
            for cut in [1, 79, 512, 700, 4_096] {
                assert_eq!(read(cut), whole, "seed {seed}, pieces of {cut}");
            }
        }
    }

    /// Leaf pages whose last keys are all behind the last page, so that each waits until the end.
    #[test]
    fn entries_cost_nothing_until_their_bytes_are_received() {
        const PAGES: usize = 2000;
        let mut file = noise(1);
        file.truncate(2 * 512);
        for id in 2..PAGES as u64 {
            let mut page = vec![0; 512];
            page[..8].copy_from_slice(&id.to_le_bytes());
            page[8..10].copy_from_slice(&LEAF.to_le_bytes());
            page[10..12].copy_from_slice(&1_u16.to_le_bytes());
            page[12..16].copy_from_slice(&u32::MAX.to_le_bytes()); // number of overflow pages
            page[20..24].copy_from_slice(&(PAGES as u32 * 512).to_le_bytes()); // offset of its key
            page[24..28].copy_from_slice(&(MAIN as u32).to_le_bytes());
            file.extend(page);
        }
        let mut pages = Pages::default();
        pages.take(&file);
        assert_eq!(pages.waiting.len(), PAGES - 2, "each page waits");
        assert!(
            pages.processed <= 2 * PAGES,
            "{} entries processed for {PAGES} pages",
            pages.processed
        );
    }

    #[test]
    fn other_files_are_refused() {
        for bytes in [&b""[..], &[0; 40], &[0; 70_000], &[0xFF; 70_000]] {
            let mut pages = Pages::default();
            pages.take(bytes);
            assert!(pages.revision().is_err());
        }
    }
}
