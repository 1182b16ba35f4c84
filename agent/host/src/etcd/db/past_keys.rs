//! Reads past states from a snapshot file, and rewinds a copy to one. No etcd is started.
//!
//! Bucket `key` has one entry for each change since the last compaction, and the last older one of each key. An entry's
//! name is its revision, followed by `t` for a deletion ([SRC] mvcc/revision.go, api/mvccpb/kv.proto).

use super::bolt::Database;
use crate::{
    etcd::tools::failures::blocking,
    wal::protobuf::{Fields, Value},
};
use agent_ports::keys::{KeyChange, KeyHistory, KeySelection, KeysError, StoredKey};
use async_trait::async_trait;
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    ops::{Range, RangeInclusive},
    path::Path,
    sync::Arc,
};

/// The beginning of the name of a directory in which a snapshot is rewound.
pub(crate) const PREFIX: &str = "rewind-";
/// Length of an entry's name without the mark of a deletion.
const NAME: usize = 17;

/// One change of one key.
#[derive(Default)]
struct Entry<'a> {
    revision: u64,
    is_deletion: bool,
    /// Empty in the entry with which a restore raises the revision.
    key: &'a [u8],
    created: u64,
    lease: u64,
    /// Where the key's value is in the entry.
    value: Range<u64>,
}

impl<'a> Entry<'a> {
    fn parse(name: &[u8], bytes: &'a [u8]) -> io::Result<Self> {
        let damaged = || io::Error::new(io::ErrorKind::InvalidData, "a key's entry is damaged");
        let revision = number(name).ok_or_else(damaged)?;
        let mut entry = Self { revision, is_deletion: name.len() > NAME, ..Self::default() };
        let mut fields = Fields::of(bytes);
        while let Some(field) = fields.next() {
            match field.map_err(|_| damaged())? {
                (1, Value::Bytes(key)) => entry.key = key,
                (2, Value::Number(created)) => entry.created = created,
                (5, Value::Bytes(value)) => {
                    let end = (bytes.len() - fields.left()) as u64;
                    entry.value = end - value.len() as u64..end;
                }
                (6, Value::Number(lease)) => entry.lease = lease,
                (_, Value::Bytes(_) | Value::Number(_)) => {}
            }
        }
        Ok(entry)
    }
}

/// The number at the beginning of a revision or of a lease's name.
fn number(bytes: &[u8]) -> Option<u64> {
    bytes.first_chunk().map(|first| u64::from_be_bytes(*first))
}

/// Passes the selected entries of these revisions to `take`, with their places in the file.
fn for_each(
    database: &Database,
    (keys, revisions): (&KeySelection, RangeInclusive<u64>),
    mut take: impl FnMut(Entry<'_>, u64),
) -> io::Result<()> {
    database.for_each_from(b"key", &revisions.start().to_be_bytes(), |name, bytes, at| {
        let entry = Entry::parse(name, bytes)?;
        if revisions.contains(&entry.revision) && !entry.key.is_empty() && keys.has(entry.key) {
            take(entry, at);
        }
        Ok(())
    })
}

/// Removes all changes after `revision`, and the keys whose lease is gone. Returns the number of those keys.
pub(crate) fn rewind(file: &Path, revision: u64) -> io::Result<u64> {
    let database = Database::open(file)?;
    let (mut leases, mut orphans) = (BTreeSet::from([0]), BTreeSet::new());
    database.for_each_in(b"lease", |name, _, _| {
        leases.extend(number(name));
        Ok(())
    })?;
    for_each(&database, (&KeySelection::below(b""), 0..=revision), |entry, _| {
        match leases.contains(&entry.lease) {
            true => orphans.remove(entry.key),
            false => orphans.insert(entry.key.to_vec()),
        };
    })?;
    database.retain_in(b"key", |name, bytes| {
        let entry = Entry::parse(name, bytes)?;
        Ok(entry.revision <= revision && !orphans.contains(entry.key))
    })?;
    Ok(orphans.len() as u64)
}

/// The keys in a snapshot file.
pub(crate) struct FileKeys(pub(crate) Arc<Database>);

impl FileKeys {
    async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Database) -> io::Result<T> + Send + 'static,
    ) -> Result<T, KeysError> {
        let database = Arc::clone(&self.0);
        blocking(move || read(&database)).await.map_err(|why| KeysError::Failed(why.to_string()))
    }
}

#[async_trait]
impl KeyHistory for FileKeys {
    async fn revisions(&self, _: &KeySelection) -> Result<RangeInclusive<u64>, KeysError> {
        self.read(|database| {
            let mut compacted = 1;
            // a compaction that has only begun has deleted entries too
            database.for_each_in(b"meta", |name, value, _| {
                if matches!(name, b"scheduledCompactRev" | b"finishedCompactRev") {
                    compacted = number(value).unwrap_or(0).max(compacted);
                }
                Ok(())
            })?;
            Ok(compacted..=database.revision()?.max(compacted))
        })
        .await
    }

    async fn list(&self, keys: &KeySelection, revision: u64) -> Result<Vec<StoredKey>, KeysError> {
        let keys = keys.clone();
        self.read(move |database| {
            let mut found = BTreeMap::new();
            for_each(database, (&keys, 0..=revision), |entry, at| {
                let Entry { revision, is_deletion, key, created, lease, value } = entry;
                let place = at + value.start..at + value.end;
                match is_deletion {
                    true => found.remove(key),
                    false => found.insert(key.to_vec(), (created, revision, lease != 0, place)),
                };
            })?;
            let stored = |(key, (created, modified, is_leased, place))| StoredKey {
                key,
                created,
                modified,
                is_leased,
                place,
            };
            Ok(found.into_iter().map(stored).collect())
        })
        .await
    }

    async fn value(&self, key: &StoredKey, _: u64) -> Result<Vec<u8>, KeysError> {
        // The file was just written, so a change of threads would take longer than the read.
        self.0.bytes(key.place.clone()).map_err(|why| KeysError::Failed(why.to_string()))
    }

    async fn changes(
        &self,
        keys: &KeySelection,
        revisions: RangeInclusive<u64>,
    ) -> Result<Vec<KeyChange>, KeysError> {
        Ok(self.versions(keys, revisions).await?.into_iter().map(|(change, _)| change).collect())
    }

    async fn versions(
        &self,
        keys: &KeySelection,
        revisions: RangeInclusive<u64>,
    ) -> Result<Vec<(KeyChange, StoredKey)>, KeysError> {
        let keys = keys.clone();
        self.read(move |database| {
            let mut changes = Vec::new();
            for_each(
                database,
                (&keys, revisions),
                |Entry { revision, is_deletion, key, value, .. }, at| {
                    let change = KeyChange { revision, key: key.into(), is_deletion };
                    changes.push(change.with_place(at + value.start..at + value.end));
                },
            )?;
            Ok(changes)
        })
        .await
    }
}
