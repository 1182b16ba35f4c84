//! Reads etcd's database file: the layout of its pages, and the small buckets `meta`, `members` and `cluster`.
//! From the `snap/db` of a stopped member, or a copy, it returns the last raft log entry that the database
//! contains, the members, the versions, and the number of bytes in use. For that it reads at most [`PAGES_MAX`] pages
//! of a damaged file. It also walks through a large bucket. It writes only into copies: versions, the state of a
//! downgrade, and leaves without some of their elements. Layout: bbolt `internal/common`, page.go, meta.go, inode.go.

mod page_counts;

use protocol::{
    cluster::MemberId,
    observation::{EntryId, MemberDatabase},
    version::EtcdVersion,
};
use std::{
    collections::BTreeMap,
    fs::File,
    io,
    ops::{Range, RangeInclusive},
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
};

/// Length of a page's header: id, flags, count, overflow.
pub(crate) const HEADER: usize = 16;
/// Length of an element in a branch or a leaf page.
pub(crate) const ELEMENT: usize = 16;
/// Length of a bucket's header; an inline page may follow it.
pub(crate) const BUCKET: usize = 16;
pub(crate) const BRANCH: u16 = 1;
pub(crate) const LEAF: u16 = 2;
/// Flag of an element in a leaf page: it is a bucket.
pub(crate) const IS_BUCKET: u32 = 1;
pub(crate) const MAGIC: u32 = 0xED0C_DAED;
/// Length of a meta page's content, with its header.
pub(crate) const META: usize = HEADER + 64;
/// Possible page sizes. bbolt uses that of the machine, mostly 4 KiB.
pub(crate) const PAGE_SIZES: RangeInclusive<usize> = 512..=65_536;
/// Most pages that are read for a small bucket. Those have some KiB.
const PAGES_MAX: usize = 1024;
/// The longest page with its overflow pages. A leaf holds up to four values, and etcd advises at most 10 MiB for one.
const PAGE_BYTES_MAX: usize = 48 << 20;
/// Most levels of a tree. A branch has at least two children.
const DEPTH_MAX: usize = 32;
/// Most pages that are read in one call.
const RUN_MAX: usize = 64;

/// Bucket and key of the version that a cluster's members have agreed on.
const CLUSTER_VERSION: (&[u8], &[u8]) = (b"cluster", b"clusterVersion");
/// Bucket and key of the version of the database's layout.
const STORAGE_VERSION: (&[u8], &[u8]) = (b"meta", b"storageVersion");
/// Bucket and key of the downgrade that an operator has enabled, as JSON.
const DOWNGRADE: (&[u8], &[u8]) = (b"cluster", b"downgrade");
/// What `etcdctl downgrade cancel` writes there ([SRC] version/downgrade.go).
const NO_DOWNGRADE: &str = r#"{"target-version":"","enabled":false}"#;
/// What etcd decides for a cluster while it does not know the versions of all members ([SRC] version/monitor.go).
const UNDECIDED_CLUSTER: &str = "3.0.0";
/// What a database without a storage version counts as ([SRC] storage/schema/schema.go).
const UNNAMED_STORAGE: &str = "3.5.0";

/// The versions that a database names, such as `3.6.0`. An older etcd refuses to start with either.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Versions {
    /// `None`: the members have not agreed on one yet.
    cluster: Option<String>,
    /// `None`: etcd 3.5 wrote it.
    storage: Option<String>,
}

impl Versions {
    /// The oldest etcd that starts with the database.
    pub(crate) fn min_etcd(&self) -> Option<EtcdVersion> {
        let [cluster, storage] =
            [&self.cluster, &self.storage].map(|text| EtcdVersion::parse(text.as_ref()?));
        // etcd 3.5 neither reads nor lowers a storage version that came with a snapshot
        if cluster < Some(EtcdVersion(3, 6, 0)) { cluster } else { cluster.max(storage) }
    }
}

/// A page with its overflow pages.
struct Page {
    /// Where it begins in the file.
    at: u64,
    bytes: Vec<u8>,
}

/// Pages that were read in one call, because they follow each other in the tree and in the file.
#[derive(Default)]
struct PageRun {
    ids: Range<u64>,
    bytes: Vec<u8>,
}

/// An element of a leaf page, without its key.
struct Element {
    value: Vec<u8>,
    /// Where the value begins in the file.
    value_at: u64,
    /// Where the value's length is in the file.
    length_at: u64,
}

/// A database file.
pub(crate) struct Database {
    path: PathBuf,
    file: File,
    meta: Meta,
}

/// A meta page. There are two, and the newer one is valid.
#[derive(Clone, Copy)]
struct Meta {
    /// Size of a page in bytes.
    page: usize,
    /// The root page of the tree of buckets.
    root: u64,
    /// The page that lists the free pages.
    freelist: u64,
    /// Number of pages in use, counted from the first one.
    pages: u64,
    transaction: u64,
}

impl Meta {
    /// `None`: it is not a meta page, or it was not written completely.
    fn parse(bytes: &[u8; META]) -> Option<Self> {
        let (_, meta) = bytes.split_at(HEADER);
        let is_checksum_right = fnv1a(&meta[..56]) == long(meta, 56);
        let page = number(meta, 8) as usize;
        let is_size_valid = PAGE_SIZES.contains(&page) && page.is_power_of_two();
        (number(meta, 0) == MAGIC && is_checksum_right && is_size_valid).then(|| Self {
            page,
            root: long(meta, 16),
            freelist: long(meta, 32),
            pages: long(meta, 40),
            transaction: long(meta, 48),
        })
    }
}

impl Database {
    /// # Errors
    /// It can't be read; kind `InvalidData`: it is not a database, or it is damaged.
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        let file = File::open(path)?;
        let meta_at = |at: usize| {
            let mut bytes = [0; META];
            file.read_exact_at(&mut bytes, at as u64).ok()?;
            Meta::parse(&bytes).filter(|meta| at == 0 || at == meta.page)
        };
        // Only a meta page shows the page size, where the second one is, and the first one may be damaged.
        let sizes = (0..8).map(|power| PAGE_SIZES.start() << power);
        let found = std::iter::once(0).chain(sizes).filter_map(meta_at);
        match found.max_by_key(|meta| meta.transaction) {
            Some(meta) => Ok(Self { path: path.to_owned(), file, meta }),
            None => Err(damaged(path, "it is not a bbolt database")),
        }
    }

    /// Bytes of the file that belong to the database: bbolt makes the file longer than it needs.
    pub(crate) const fn used(&self) -> u64 {
        self.meta.pages.saturating_mul(self.meta.page as u64)
    }

    /// The last raft log entry that the database contains; `None`: etcd 3.4 and older do not store its term.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub(crate) fn last_entry(&self) -> io::Result<Option<EntryId>> {
        let bucket = self.bucket(b"meta")?;
        Ok(last_entry(|key| bucket.get(key).map(|found| found.value.as_slice())))
    }

    /// The ids of etcd's members, including learners.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub(crate) fn members(&self) -> io::Result<Vec<MemberId>> {
        self.ids(b"members")
    }

    /// The ids of the members that were removed.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub(crate) fn removed_members(&self) -> io::Result<Vec<MemberId>> {
        self.ids(b"members_removed")
    }

    /// The revision of the last entry in the key space, or 1. Reads only the pages on the way to that entry.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub(crate) fn revision(&self) -> io::Result<u64> {
        let Some(mut page) = self.root_of(b"key")? else { return Ok(1) };
        for _ in 0..DEPTH_MAX {
            if page.bytes.get(..HEADER).is_none_or(|header| short(header, 8) != BRANCH) {
                let mut revision = None;
                self.walk(page, b"", usize::MAX, |page, _, key, _| {
                    revision = page.bytes[key].first_chunk().copied().map(i64::from_be_bytes);
                    Ok(())
                })?;
                return Ok(revision.map_or(1, |revision| revision.max(1).unsigned_abs()));
            }
            let Some(Some((_, child))) = children(&page.bytes).last() else { break };
            page = self.page(child)?;
        }
        Err(self.damaged("a page is damaged"))
    }

    fn ids(&self, bucket: &[u8]) -> io::Result<Vec<MemberId>> {
        let id = |key: &Vec<u8>| u64::from_str_radix(str::from_utf8(key).ok()?, 16).ok();
        let ids = self.bucket(bucket)?;
        let ids = ids.keys().map(|key| id(key).map(MemberId));
        ids.collect::<Option<_>>().ok_or_else(|| self.damaged("a member's id is not a number"))
    }

    /// The version of the cluster, such as `3.5.0`; `None`: the database does not name one, as before the first
    /// start of a restored member.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub(crate) fn cluster_version(&self) -> io::Result<Option<String>> {
        Ok(self.text(CLUSTER_VERSION)?.map(|(version, _)| version))
    }

    /// The versions that the database names.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub(crate) fn versions(&self) -> io::Result<Versions> {
        let version = |place| Ok::<_, io::Error>(self.text(place)?.map(|(version, _)| version));
        Ok(Versions { cluster: version(CLUSTER_VERSION)?, storage: version(STORAGE_VERSION)? })
    }

    /// Puts back each version that is higher now than it was `before`. No etcd may have the file open.
    ///
    /// # Errors
    /// As [`Self::open`], or it can't be written.
    pub(crate) fn lower_versions(&self, before: &Versions) -> io::Result<()> {
        for (place, before, unset) in [
            (CLUSTER_VERSION, &before.cluster, UNDECIDED_CLUSTER),
            (STORAGE_VERSION, &before.storage, UNNAMED_STORAGE),
        ] {
            let before = before.as_deref().unwrap_or(unset);
            if let Some((now, element)) = self.text(place)?
                && minor_version(&now) > minor_version(before)
            {
                self.overwrite(&element, before.as_bytes())?;
            }
        }
        Ok(())
    }

    /// Makes the members of a restored cluster decide again on a version below 3.6. etcd 3.5 does not read the
    /// version from the database, and a leader that does announces only changes, so members with etcd 3.5 would never
    /// learn of it.
    ///
    /// A downgrade to that version is cancelled, because a leader with etcd 3.6 decides on none while one is enabled
    /// ([SRC] version/monitor.go decideClusterVersion). One member with etcd 3.5 keeps the version low without it.
    ///
    /// # Errors
    /// As [`Self::lower_versions`].
    pub(crate) fn reset_early_cluster_version(&self) -> io::Result<()> {
        match self.text(CLUSTER_VERSION)? {
            Some((version, element)) if minor_version(&version) < Some((3, 6)) => {
                if let Some((_, downgrade)) = self.text(DOWNGRADE)? {
                    self.overwrite(&downgrade, NO_DOWNGRADE.as_bytes())?;
                }
                self.overwrite(&element, UNDECIDED_CLUSTER.as_bytes())
            }
            Some(_) | None => Ok(()),
        }
    }

    /// The text with this key in a small bucket.
    fn text(&self, (bucket, key): (&[u8], &[u8])) -> io::Result<Option<(String, Element)>> {
        let found = self.bucket(bucket)?.remove(key);
        Ok(found.and_then(|found| Some((String::from_utf8(found.value.clone()).ok()?, found))))
    }

    /// Writes a value over one that is at least as long. Only meta pages have a checksum, so nothing else changes.
    fn overwrite(&self, element: &Element, value: &[u8]) -> io::Result<()> {
        let length = u32::try_from(value.len()).ok().filter(|_| value.len() <= element.value.len());
        let length = length
            .ok_or_else(|| io::Error::other("the new value is longer than the one it replaces"))?;
        let file = File::options().write(true).open(&self.path)?;
        file.write_all_at(value, element.value_at)?;
        file.write_all_at(&length.to_le_bytes(), element.length_at)
    }

    /// The elements of a small top-level bucket; none if there is no such bucket.
    fn bucket(&self, name: &[u8]) -> io::Result<BTreeMap<Vec<u8>, Element>> {
        self.root_of(name)?.map_or_else(|| Ok(BTreeMap::new()), |root| self.elements(root))
    }

    /// Passes each key and value of a top-level bucket of any size to `take`, in the order of the keys, and where the
    /// value begins in the file.
    ///
    /// # Errors
    /// As [`Self::open`], or the first error of `take`.
    pub(crate) fn for_each_in(
        &self,
        name: &[u8],
        take: impl FnMut(&[u8], &[u8], u64) -> io::Result<()>,
    ) -> io::Result<()> {
        self.for_each_from(name, b"", take)
    }

    /// The same, but skips most of the pages whose keys are all below `from`.
    pub(crate) fn for_each_from(
        &self,
        name: &[u8],
        from: &[u8],
        mut take: impl FnMut(&[u8], &[u8], u64) -> io::Result<()>,
    ) -> io::Result<()> {
        self.walk_bucket(name, from, |page, _, key, value| {
            take(&page.bytes[key], &page.bytes[value.clone()], page.at + value.start as u64)
        })
    }

    /// Removes the elements of a top-level bucket that `keep` refuses. It may leave empty leaves, which bbolt can read but
    /// never writes, so the file must be defragmented afterwards.
    ///
    /// # Errors
    /// As [`Self::lower_versions`].
    pub(crate) fn retain_in(
        &self,
        name: &[u8],
        mut keep: impl FnMut(&[u8], &[u8]) -> io::Result<bool>,
    ) -> io::Result<()> {
        let (file, mut kept) = (File::options().write(true).open(&self.path)?, Vec::new());
        self.walk_bucket(name, b"", |page, index, key, value| {
            if keep(&page.bytes[key.clone()], &page.bytes[value])? {
                let mut element = page.bytes[HEADER + ELEMENT * index..][..ELEMENT].to_vec();
                // the position of its key counts from the element
                let position = key.start - HEADER - kept.len();
                element[4..8].copy_from_slice(&(position as u32).to_le_bytes());
                kept.extend(element);
            }
            let count = usize::from(short(&page.bytes, 10));
            if index + 1 == count {
                if kept.len() < count * ELEMENT {
                    file.write_all_at(&kept, page.at + HEADER as u64)?;
                    file.write_all_at(
                        &((kept.len() / ELEMENT) as u16).to_le_bytes(),
                        page.at + 10,
                    )?;
                }
                kept.clear();
            }
            Ok(())
        })
    }

    /// The bytes at a place that [`Self::for_each_in`] has named.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub(crate) fn bytes(&self, place: Range<u64>) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; (place.end - place.start) as usize];
        self.read(&mut bytes, place.start).map(|()| bytes)
    }

    fn walk_bucket(
        &self,
        name: &[u8],
        from: &[u8],
        take: impl FnMut(&Page, usize, Range<usize>, Range<usize>) -> io::Result<()>,
    ) -> io::Result<()> {
        let Some(root) = self.root_of(name)? else { return Ok(()) };
        let pages = self.file.metadata()?.len() / self.meta.page as u64;
        self.walk(root, from, pages as usize, take)
    }

    fn root_of(&self, name: &[u8]) -> io::Result<Option<Page>> {
        let Some(bucket) = self.elements(self.page(self.meta.root)?)?.remove(name) else {
            return Ok(None);
        };
        match bucket.value.get(..BUCKET).map(|bucket| long(bucket, 0)) {
            None => Err(self.damaged("a bucket has no root")),
            // a small bucket is stored inline
            Some(0) => Ok(Some(Page {
                at: bucket.value_at + BUCKET as u64,
                bytes: bucket.value[BUCKET..].to_vec(),
            })),
            Some(root) => self.page(root).map(Some),
        }
    }

    /// All elements of the small tree below `root`.
    fn elements(&self, root: Page) -> io::Result<BTreeMap<Vec<u8>, Element>> {
        let mut found = BTreeMap::new();
        self.walk(root, b"", PAGES_MAX, |page, index, key, value| {
            let element = Element {
                value_at: page.at + value.start as u64,
                value: page.bytes[value].to_vec(),
                length_at: page.at + (HEADER + ELEMENT * index + 12) as u64,
            };
            found.insert(page.bytes[key].to_vec(), element);
            Ok(())
        })?;
        Ok(found)
    }

    /// Passes each element of the tree below `root` to `take`, in order: its page, its index there, and the places of
    /// its key and value. It begins with the leaf that would have `from`. A tree of more than `most` pages is damaged.
    fn walk(
        &self,
        root: Page,
        from: &[u8],
        most: usize,
        mut take: impl FnMut(&Page, usize, Range<usize>, Range<usize>) -> io::Result<()>,
    ) -> io::Result<()> {
        let (mut open, mut read, mut next) = (Vec::new(), 0, Some(root));
        let mut run = PageRun::default();
        let damaged = || self.damaged("a page is damaged");
        while let Some(page) = next {
            read += page.bytes.len().div_ceil(self.meta.page);
            if read + open.len() > most {
                return Err(self.damaged("a bucket has too many pages"));
            }
            match page.bytes.get(..HEADER).map(|header| short(header, 8)) {
                Some(BRANCH) => {
                    let children: Option<Vec<_>> = children(&page.bytes).collect();
                    let children = children.ok_or_else(damaged)?;
                    let skipped =
                        children.iter().skip(1).take_while(|(first, _)| *first < from).count();
                    open.extend(children[skipped..].iter().rev().map(|(_, child)| *child));
                }
                Some(LEAF) => {
                    for (index, element) in places(&page.bytes).enumerate() {
                        let (_, key, value) = element.ok_or_else(damaged)?;
                        take(&page, index, key, value)?;
                    }
                }
                Some(_) | None => return Err(self.damaged("a page has the wrong type")),
            }
            next = self.next_page(&mut open, &mut run)?;
        }
        Ok(())
    }

    /// Takes the last page of `open`. Pages that follow it in the file too are read with it, which saves calls.
    fn next_page(&self, open: &mut Vec<u64>, run: &mut PageRun) -> io::Result<Option<Page>> {
        let Some(id) = open.pop() else { return Ok(None) };
        let size = self.meta.page;
        if !run.ids.contains(&id) {
            let later = open.iter().rev().zip(1..RUN_MAX as u64);
            let count =
                1 + later.take_while(|(next, step)| id.checked_add(*step) == Some(**next)).count();
            run.bytes.resize(count * size, 0);
            self.read(&mut run.bytes, id.saturating_mul(size as u64))?;
            run.ids = id..id.saturating_add(count as u64);
        }
        let from = (id - run.ids.start) as usize * size;
        self.with_overflow(id, run.bytes[from..from + size].to_vec()).map(Some)
    }

    /// A page with its overflow pages.
    fn page(&self, id: u64) -> io::Result<Page> {
        let mut bytes = vec![0; self.meta.page];
        self.read(&mut bytes, id.saturating_mul(self.meta.page as u64))?;
        self.with_overflow(id, bytes)
    }

    /// Checks the page `id`, which was read as `bytes`, and adds its overflow pages.
    fn with_overflow(&self, id: u64, mut bytes: Vec<u8>) -> io::Result<Page> {
        let size = self.meta.page;
        let at = id.saturating_mul(size as u64);
        let length = (number(&bytes, 12) as usize).saturating_add(1).saturating_mul(size);
        if long(&bytes, 0) != id || id < 2 || length > PAGE_BYTES_MAX {
            return Err(self.damaged("a page has the wrong id"));
        }
        bytes.resize(length, 0);
        self.read(&mut bytes[size..], at + size as u64)?;
        Ok(Page { at, bytes })
    }

    fn read(&self, into: &mut [u8], at: u64) -> io::Result<()> {
        self.file.read_exact_at(into, at).map_err(|why| {
            if why.kind() == io::ErrorKind::UnexpectedEof {
                return self.damaged("it is truncated");
            }
            io::Error::new(why.kind(), format!("{}: {why}", self.path.display()))
        })
    }

    fn damaged(&self, why: &str) -> io::Error {
        damaged(&self.path, why)
    }
}

/// Whether etcd has only created this database: it has no entry, no member and no key.
pub(crate) fn is_unused(path: &Path) -> io::Result<bool> {
    let database = Database::open(path)?;
    Ok(database.last_entry()?.is_none_or(|last| last.index == 0)
        && database.members()?.is_empty()
        && database.revision()? == 1)
}

/// The members in a database, and the last log entry that it contains.
pub(crate) fn read_member(path: &Path) -> io::Result<MemberDatabase> {
    let database = Database::open(path)?;
    let last = database
        .last_entry()?
        .ok_or_else(|| damaged(path, "it does not record its last log entry"))?;
    Ok(MemberDatabase { members: database.members()?, last })
}

/// The major and the minor version of `3.5.30`.
pub(crate) fn minor_version(version: &str) -> Option<(u64, u64)> {
    let mut parts = version.split('.').map(|part| part.parse().ok());
    Some((parts.next()??, parts.next()??))
}

fn damaged(path: &Path, why: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("{}: {why}", path.display()))
}

/// The last applied entry, from bucket `meta` ([SRC] etcd server/etcdserver/cindex).
pub(crate) fn last_entry<'a>(get: impl Fn(&[u8]) -> Option<&'a [u8]>) -> Option<EntryId> {
    let number = |key| Some(u64::from_be_bytes(get(key)?.try_into().ok()?));
    Some(EntryId { term: number(b"term")?, index: number(b"consistent_index")? })
}

/// The elements of a leaf page: flags, key, value. `None`: the element reaches beyond the page.
pub(crate) fn elements(page: &[u8]) -> impl Iterator<Item = Option<(u32, &[u8], &[u8])>> {
    places(page).map(|element| element.map(|(flags, key, value)| (flags, &page[key], &page[value])))
}

/// As [`elements`], with the places of key and value in the page.
fn places(page: &[u8]) -> impl Iterator<Item = Option<(u32, Range<usize>, Range<usize>)>> {
    let count = page.get(..HEADER).map_or(0, |header| usize::from(short(header, 10)));
    (0..count).map(move |index| {
        let at = HEADER + ELEMENT * index;
        let element = page.get(at..at + ELEMENT)?;
        let key = at + number(element, 4) as usize;
        let value = key + number(element, 8) as usize;
        let ends = value + number(element, 12) as usize;
        (ends <= page.len()).then_some((number(element, 0), key..value, value..ends))
    })
}

/// The children of a branch page: the first key of each, and its page. `None`: the element reaches beyond the
/// page.
pub(crate) fn children(page: &[u8]) -> impl Iterator<Item = Option<(&[u8], u64)>> {
    let count = page.get(..HEADER).map_or(0, |header| usize::from(short(header, 10)));
    (0..count).map(move |index| {
        let at = HEADER + ELEMENT * index;
        let element = page.get(at..at + ELEMENT)?;
        let key = at + number(element, 0) as usize;
        Some((page.get(key..key + number(element, 4) as usize)?, long(element, 8)))
    })
}

/// The checksum of a meta page: 64 bits of FNV-1a.
pub(super) fn fnv1a(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xCBF2_9CE4_8422_2325, |sum, byte| {
        (sum ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01B3)
    })
}

/// Little-endian numbers, which bbolt writes on all machines that etcd supports.
fn little(bytes: &[u8], at: usize, width: usize) -> u64 {
    bytes[at..at + width].iter().rev().fold(0, |sum, byte| sum << 8 | u64::from(*byte))
}

pub(crate) fn short(bytes: &[u8], at: usize) -> u16 {
    little(bytes, at, 2) as u16
}

pub(crate) fn number(bytes: &[u8], at: usize) -> u32 {
    little(bytes, at, 4) as u32
}

pub(crate) fn long(bytes: &[u8], at: usize) -> u64 {
    little(bytes, at, 8)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) const PAGE: usize = 512;

    /// A leaf page with these elements: flags, key, value.
    fn leaf(id: u64, elements: &[(u32, &[u8], &[u8])]) -> Vec<u8> {
        let mut page = id.to_le_bytes().to_vec();
        page.extend(LEAF.to_le_bytes());
        page.extend((elements.len() as u16).to_le_bytes());
        page.extend(0_u32.to_le_bytes());
        let mut content = Vec::new();
        for (index, (flags, key, value)) in elements.iter().enumerate() {
            let position = ELEMENT * (elements.len() - index) + content.len();
            for number in [*flags, position as u32, key.len() as u32, value.len() as u32] {
                page.extend(number.to_le_bytes());
            }
            content.extend([*key, *value].concat());
        }
        [page, content].concat()
    }

    /// A database with revision 1 and these versions: an inline bucket, and one with a page of its own.
    pub(crate) fn database(dir: &Path, cluster: &[u8], storage: &[u8]) -> Database {
        let inline = [vec![0; BUCKET], leaf(0, &[(0, b"clusterVersion", cluster)])].concat();
        let own_page = [3_u64.to_le_bytes(), [0; 8]].concat();
        let keys = [vec![0; BUCKET], leaf(0, &[(0, &1_u64.to_be_bytes(), b"value")])].concat();
        let buckets: [(u32, &[u8], &[u8]); 3] = [
            (IS_BUCKET, b"cluster", &inline),
            (IS_BUCKET, b"key", &keys),
            (IS_BUCKET, b"meta", &own_page),
        ];
        let mut meta = vec![0; HEADER];
        for number in [MAGIC, 2, PAGE as u32, 0] {
            meta.extend(number.to_le_bytes());
        }
        for number in [2, 0, u64::MAX, 4, 1] {
            meta.extend(number.to_le_bytes());
        }
        meta.extend(fnv1a(&meta[HEADER..]).to_le_bytes());
        let pages =
            [meta, Vec::new(), leaf(2, &buckets), leaf(3, &[(0, b"storageVersion", storage)])];
        let padded = pages.into_iter().map(|mut page| {
            page.resize(PAGE, 0);
            page
        });
        let path = dir.join("db");
        std::fs::write(&path, padded.collect::<Vec<_>>().concat()).expect("a file");
        Database::open(&path).expect("a database")
    }

    #[test]
    fn versions_are_lowered_and_never_raised() {
        let dir = tempfile::tempdir().expect("a directory");
        let versions = |cluster: Option<&str>, storage: Option<&str>| Versions {
            cluster: cluster.map(str::to_owned),
            storage: storage.map(str::to_owned),
        };
        for (before, [cluster, storage]) in [
            (versions(Some("3.9.0"), Some("3.9.0")), ["3.9.0", "3.9.0"]),
            (versions(Some("3.11.0"), Some("3.11.0")), ["3.10.0", "3.10.0"]),
            (versions(None, None), ["3.0.0", "3.5.0"]),
        ] {
            let database = database(dir.path(), b"3.10.0", b"3.10.0");
            database.lower_versions(&before).expect("written");
            assert_eq!(database.versions().expect("read"), versions(Some(cluster), Some(storage)));
        }
    }
}
