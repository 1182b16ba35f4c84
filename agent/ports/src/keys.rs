//! The keys of etcd at past revisions, from a running member or from a snapshot file.
//!
//! Both sources hold every revision since the last compaction, and return the same results for the same revision. Keys
//! and values are bytes.

use async_trait::async_trait;
use protocol::cluster::ClusterId;
use std::ops::{Range, RangeInclusive};

/// The most writes in one transaction that etcd accepts by default (`--max-txn-ops`).
pub const WRITES_MAX: usize = 128;

/// A filter on keys: a prefix and a predicate.
#[derive(Clone, Debug)]
pub struct KeySelection {
    /// The prefix of all selected keys.
    pub prefix: Vec<u8>,
    /// The predicate, called with the key and [`Self::argument`].
    pub test: fn(&[u8], &[u8]) -> bool,
    /// What [`Self::test`] compares with.
    pub argument: Vec<u8>,
}

impl KeySelection {
    /// All keys that begin with `prefix`.
    pub fn below(prefix: &[u8]) -> Self {
        Self { prefix: prefix.into(), test: |_, _| true, argument: Vec::new() }
    }

    /// One key.
    pub fn only(key: &[u8]) -> Self {
        Self { prefix: key.into(), test: |key, wanted| key == wanted, argument: key.into() }
    }

    /// Whether `key` is selected.
    pub fn has(&self, key: &[u8]) -> bool {
        key.starts_with(&self.prefix) && (self.test)(key, &self.argument)
    }
}

/// A key as it was at some revision, without its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredKey {
    /// The key.
    pub key: Vec<u8>,
    /// The revision that created it.
    pub created: u64,
    /// The revision that wrote its value.
    pub modified: u64,
    /// Whether it has a lease.
    pub is_leased: bool,
    /// The byte range of the value, if the key was read from a snapshot file.
    pub place: Range<u64>,
}

/// One write or deletion.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyChange {
    /// Its revision. All changes of a transaction have the same.
    pub revision: u64,
    /// The key.
    pub key: Vec<u8>,
    /// Whether the key was deleted.
    pub is_deletion: bool,
}

impl KeyChange {
    /// An item of [`KeyHistory::versions`].
    pub fn with_place(self, place: Range<u64>) -> (Self, StoredKey) {
        let (key, modified) = (self.key.clone(), self.revision);
        (self, StoredKey { key, created: 0, modified, is_leased: false, place })
    }
}

/// A compare-and-swap write of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyWrite {
    /// The key.
    pub key: Vec<u8>,
    /// Its new value.
    pub value: Vec<u8>,
    /// The key's expected modification revision; 0 if the key must not exist.
    pub over: u64,
}

/// Why keys could not be read or written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeysError {
    /// etcd has compacted the revision meanwhile.
    #[error("etcd has compacted that revision meanwhile")]
    Compacted,
    /// The request is larger than etcd allows.
    #[error("{0}")]
    TooLarge(String),
    /// Any other error. A write may still have been applied.
    #[error("{0}")]
    Failed(String),
}

/// The revision history of a key space.
#[async_trait]
pub trait KeyHistory: Send + Sync {
    /// The revisions whose state can be read. The changes of the first one are incomplete.
    async fn revisions(&self, keys: &KeySelection) -> Result<RangeInclusive<u64>, KeysError>;
    /// The keys that existed at a revision, in order.
    async fn list(&self, keys: &KeySelection, revision: u64) -> Result<Vec<StoredKey>, KeysError>;
    /// The value of a key that [`Self::list`] returned for this revision.
    async fn value(&self, key: &StoredKey, revision: u64) -> Result<Vec<u8>, KeysError>;
    /// The changes in these revisions, in order.
    async fn changes(
        &self,
        keys: &KeySelection,
        revisions: RangeInclusive<u64>,
    ) -> Result<Vec<KeyChange>, KeysError>;
    /// The same, each with a key that is good only for [`Self::value`] at the revision of the change.
    async fn versions(
        &self,
        keys: &KeySelection,
        revisions: RangeInclusive<u64>,
    ) -> Result<Vec<(KeyChange, StoredKey)>, KeysError> {
        Ok(self.changes(keys, revisions).await?.into_iter().map(|it| it.with_place(0..0)).collect())
    }
}

/// The key space of a running etcd.
#[async_trait]
pub trait LiveKeys: KeyHistory {
    /// Applies all writes in one transaction, or none. Returns whether they were applied.
    async fn write(&self, writes: &[KeyWrite]) -> Result<bool, KeysError>;
    /// Why etcd does not permit this user to write these keys, at most [`WRITES_MAX`]; `None` if it does.
    /// No key is changed.
    async fn write_refusal(&self, keys: &[&[u8]]) -> Result<Option<String>, KeysError>;
    /// The id of the cluster, from a linearizable read of these keys. It needs no other permission.
    async fn cluster_id(&self, keys: &KeySelection) -> Result<ClusterId, KeysError>;
}
