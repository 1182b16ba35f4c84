//! Counts the leased keys of a snapshot while its pages are received. Asking etcd would make it read every value
//! again, and its lease API knows no revisions and needs a leader.
//!
//! A key is leased if its last revision is. Pages arrive in the order of the file, free ones included, so 8 bytes are
//! kept of each revision, and the tree is walked at the end.

use crate::{
    etcd::bolt::{
        BRANCH, BUCKET, HEADER, IS_BUCKET, LEAF, children, elements, long, number, short,
    },
    wal::protobuf::{Fields, Value},
};
use std::{
    collections::BTreeSet,
    hash::{DefaultHasher, Hasher as _},
    mem,
    ops::Range,
};

/// Most revisions and child pages that are kept: 64 MiB. A larger database is not counted.
const ITEMS_MAX: usize = 8 << 20;
/// Most leased keys that are counted: about 30 MiB.
const LEASED_MAX: usize = 2 << 20;
/// The longest page with its overflow pages that is put together.
const NODE_BYTES_MAX: usize = 16 << 20;
/// Fields of a revision ([SRC] api/mvccpb/kv.proto). A tombstone has only the key.
const FIELD_KEY: u64 = 1;
const FIELD_LEASE: u64 = 6;

/// A page with its overflow pages.
#[derive(Debug)]
struct Node {
    id: u32,
    is_leaf: bool,
    /// Its part of [`LeasedKeys::items`].
    items: Range<u32>,
}

/// What is kept of the pages that were received.
#[derive(Debug, Default)]
pub(super) struct LeasedKeys {
    /// Sorted by id.
    nodes: Vec<Node>,
    /// Of a branch its children. Of a leaf its revisions: a hash of the key, and in the lowest bit whether it is leased.
    items: Vec<u64>,
    /// A node whose overflow pages are still missing.
    partial: Vec<u8>,
}

impl LeasedKeys {
    /// Takes the next page of the file.
    pub(super) fn take(&mut self, id: u64, page: &[u8]) {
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
            (Ok(id), Some(is_leaf)) => {
                self.nodes.push(Node { id, is_leaf, items: start as u32..self.items.len() as u32 })
            }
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
        elements(node).try_for_each(|element| self.push(summary(element?.2)?)).map(|()| true)
    }

    fn push(&mut self, item: u64) -> Option<()> {
        (self.items.len() < ITEMS_MAX).then(|| self.items.push(item))
    }

    /// The number of leased keys below the page `root`; `None` if a page was not kept, or the tree is damaged.
    pub(super) fn count(&self, root: u64) -> Option<u64> {
        let (mut open, mut leased) = (vec![root], BTreeSet::new());
        let mut items_left = self.items.len(); // ends a cycle
        while let Some(id) = open.pop() {
            let node =
                &self.nodes[self.nodes.binary_search_by_key(&id, |node| node.id.into()).ok()?];
            let items = &self.items[node.items.start as usize..node.items.end as usize];
            items_left =
                items_left.checked_sub(items.len()).filter(|_| leased.len() <= LEASED_MAX)?;
            if !node.is_leaf {
                open.extend(items.iter().rev());
                continue;
            }
            for item in items {
                if item & 1 == 1 {
                    leased.insert(item >> 1);
                } else {
                    leased.remove(&(item >> 1));
                }
            }
        }
        Some(leased.len() as u64)
    }
}

/// The item for a revision; `None` if it is not a protobuf message.
fn summary(revision: &[u8]) -> Option<u64> {
    let (mut hasher, mut is_leased) = (DefaultHasher::new(), false);
    for field in Fields::of(revision) {
        match field.ok()? {
            (FIELD_KEY, Value::Bytes(key)) => hasher.write(key),
            (FIELD_LEASE, Value::Number(lease)) => is_leased = lease != 0,
            _ => {}
        }
    }
    Some(hasher.finish() << 1 | u64::from(is_leased))
}
