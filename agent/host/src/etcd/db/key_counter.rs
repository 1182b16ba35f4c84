//! Counts the keys of a snapshot while its pages are received. If etcd counted them, writes would wait for its index
//! meanwhile. Its lease API knows no revisions and needs a leader.
//!
//! A key's last revision tells whether it exists and has a lease. Pages arrive in the order of the file, free ones
//! included, so 8 bytes are kept of each revision, and the tree is walked at the end.

use super::bolt::{
    BRANCH, BUCKET, HEADER, IS_BUCKET, LEAF, children, elements, long, number, short,
};
use crate::wal::protobuf::{Fields, Value};
use agent_ports::etcd::KeyCounts;
use protocol::large_list;
use std::{
    hash::{BuildHasher as _, RandomState},
    mem,
    ops::Range,
};

/// Most revisions and child pages that are kept: 64 MiB. A larger database is not counted.
const ITEMS_MAX: usize = 8 << 20;
/// About so many revisions are sorted at a time: 4 MiB.
const SORTED_AT_ONCE: usize = 1 << 18;
/// The longest page with its overflow pages that is put together.
const NODE_BYTES_MAX: usize = 16 << 20;
/// Fields of a revision ([SRC] api/mvccpb/kv.proto). A tombstone has only the key.
const FIELD_KEY: u64 = 1;
const FIELD_LEASE: u64 = 6;
/// Length of a tombstone's name in the bucket: a revision and a mark ([SRC] mvcc/revision.go).
const TOMBSTONE_BYTES: usize = 18;
/// The lowest bits of an item for a revision. The other 62 are a hash of its key.
const IS_LIVE: u64 = 1;
const IS_LEASED: u64 = 2;
const FLAG_BITS: u32 = 2;

/// A page with its overflow pages.
#[derive(Debug)]
struct Node {
    id: u32,
    is_leaf: bool,
    /// Its part of [`KeyCounter::items`].
    items: Range<u32>,
}

/// What is kept of the pages that were received.
#[derive(Debug, Default)]
pub(crate) struct KeyCounter {
    /// Sorted by id.
    nodes: Vec<Node>,
    /// Of a branch its children, of a leaf its revisions.
    items: Vec<u64>,
    /// Differs for each snapshot, so that no client can choose two keys that count as one. By chance that happens to
    /// one in ten million snapshots of a million keys.
    hasher: RandomState,
    /// A node whose overflow pages are still missing.
    partial: Vec<u8>,
}

impl KeyCounter {
    /// Takes the next page of the file.
    pub(crate) fn take(&mut self, id: u64, page: &[u8]) {
        let length =
            |node: &[u8]| (number(node, 12) as usize).saturating_add(1).saturating_mul(page.len());
        if long(page, 0) == id && matches!(short(page, 8), BRANCH | LEAF) {
            self.partial.clear(); // it was free, and its overflow pages have been reused
            if length(page) == page.len() {
                self.add(page);
            } else if length(page) <= NODE_BYTES_MAX {
                self.partial.extend_from_slice(page);
            }
        } else if !self.partial.is_empty() {
            self.partial.extend_from_slice(page);
            if self.partial.len() == length(&self.partial) {
                let mut node = mem::take(&mut self.partial);
                self.add(&node);
                node.clear();
                self.partial = node;
            }
        }
    }

    /// Keeps a node, unless it can't be a part of bucket `key`.
    fn add(&mut self, node: &[u8]) {
        let start = self.items.len();
        match (u32::try_from(long(node, 0)), self.add_items(node)) {
            (Ok(id), Some(is_leaf)) => large_list::push(
                &mut self.nodes,
                Node { id, is_leaf, items: start as u32..self.items.len() as u32 },
            ),
            _ => self.items.truncate(start),
        }
    }

    /// Returns whether the items are revisions. A page of buckets stands for the root of bucket `key`.
    fn add_items(&mut self, mut node: &[u8]) -> Option<bool> {
        if short(node, 8) == BRANCH {
            return children(node).try_for_each(|child| self.push(child?.1)).map(|()| false);
        }
        if number(node, HEADER) & IS_BUCKET != 0 {
            let (_, _, bucket) = elements(node).flatten().find(|(_, name, _)| *name == b"key")?;
            match long(bucket.get(..BUCKET)?, 0) {
                0 => node = &bucket[BUCKET..], // a small bucket is stored inline
                root => return self.push(root).map(|()| false),
            }
        }
        for element in elements(node) {
            let (_, name, revision) = element?;
            self.push(self.summary(name, revision)?)?;
        }
        Some(true)
    }

    fn push(&mut self, item: u64) -> Option<()> {
        (self.items.len() < ITEMS_MAX).then(|| large_list::push(&mut self.items, item))
    }

    /// The item for a revision; `None` if it is not a protobuf message.
    fn summary(&self, name: &[u8], revision: &[u8]) -> Option<u64> {
        let live = if name.len() == TOMBSTONE_BYTES { 0 } else { IS_LIVE };
        let mut item = 0; // the revision that a restore adds has no key
        for field in Fields::of(revision) {
            match field.ok()? {
                (FIELD_KEY, Value::Bytes(key @ [_, ..])) => {
                    item |= self.hasher.hash_one(key) << FLAG_BITS | live
                }
                (FIELD_LEASE, Value::Number(1..)) => item |= IS_LEASED,
                _ => {}
            }
        }
        Some(item)
    }

    /// The keys below the page `root`; `None` if a page was not kept, or the tree is damaged.
    pub(crate) fn count(&self, root: u64) -> Option<KeyCounts> {
        let (leaves, mut counts) = (self.leaves(root)?, KeyCounts::default());
        let shares = self.items.len().div_ceil(SORTED_AT_ONCE).next_power_of_two() as u64;
        for share in 0..shares {
            let revisions = leaves.iter().copied().flatten().copied();
            let mut revisions: Vec<u64> =
                revisions.filter(|item| (item >> FLAG_BITS) & (shares - 1) == share).collect();
            revisions.sort_by_key(|item| item >> FLAG_BITS); // stable, so each key's last revision stays last
            let keys = revisions.chunk_by(|one, other| one >> FLAG_BITS == other >> FLAG_BITS);
            for last in keys.filter_map(<[u64]>::last) {
                counts.live += u64::from(last & IS_LIVE != 0);
                counts.leased += u64::from(last & IS_LEASED != 0);
            }
        }
        Some(counts)
    }

    /// The revisions of each leaf below the page `root`, the oldest first.
    fn leaves(&self, root: u64) -> Option<Vec<&[u64]>> {
        let (mut open, mut leaves) = (vec![root], Vec::new());
        let mut items_left = self.items.len(); // ends a cycle
        while let Some(id) = open.pop() {
            let node =
                &self.nodes[self.nodes.binary_search_by_key(&id, |node| node.id.into()).ok()?];
            let items = &self.items[node.items.start as usize..node.items.end as usize];
            items_left = items_left.checked_sub(items.len())?;
            if node.is_leaf {
                large_list::push(&mut leaves, items);
            } else {
                open.extend(items.iter().rev());
            }
        }
        Some(leaves)
    }
}
