//! Reads the key space of a snapshot without starting etcd, and compares that of a restored database with it.
//!
//! The key space is bucket `key`: one entry for each revision of a key, in the order of revisions. `etcdutl snapshot
//! restore --bump-revision` leaves it as it is, and adds one empty entry with the raised revision.

use super::bolt::Database;
use agent_ports::snapshots::{InspectedSnapshot, RestoredMember};
use protocol::{cluster::Digest, registry::RestoreSource};
use std::{io, path::Path, sync::Weak, thread};

/// A summary of the entries up to a revision.
#[derive(Debug, Default, PartialEq, Eq)]
struct Entries {
    count: u64,
    /// CRC-32C of keys and values, as etcd's own HashKV uses.
    sum: u32,
    /// The revision of the last one.
    revision: u64,
}

impl Entries {
    fn add(&mut self, revision: u64, key: &[u8], value: &[u8]) {
        self.sum = crc32c::crc32c_append(crc32c::crc32c_append(self.sum, key), value);
        (self.count, self.revision) = (self.count + 1, revision);
    }
}

/// The entries up to revision `last`, and those after it.
fn read(database: &Database, last: u64, caller: &Weak<()>) -> io::Result<[Entries; 2]> {
    let mut parts: [Entries; 2] = Default::default();
    database.for_each_in(b"key", |key, value, _| {
        let revision = key.first_chunk().map_or(0, |main| u64::from_be_bytes(*main));
        parts[usize::from(revision > last)].add(revision, key, value);
        if caller.strong_count() == 0 { Err(io::ErrorKind::Interrupted.into()) } else { Ok(()) }
    })?;
    Ok(parts)
}

/// Reads the key space of a snapshot whose digest is known to match. It ends early as [`compare`] does.
pub(crate) fn inspect(snapshot: &Path, caller: &Weak<()>) -> io::Result<InspectedSnapshot> {
    let snapshot = Database::open(snapshot)?;
    let [Entries { count, revision, .. }, _] = read(&snapshot, u64::MAX, caller)?;
    let min_etcd = snapshot.versions()?.min_etcd();
    Ok(InspectedSnapshot { revision, total_keys: count, trailer_matches: true, min_etcd })
}

/// Ends early once `caller` is gone, because reading gigabytes would slow down an etcd that serves clients again.
///
/// # Errors
/// Kind `InvalidData`: a file is damaged, the two differ, or a revision is not that of `source`.
pub(crate) fn compare(
    snapshot: &Path,
    restored: &Path,
    source: &RestoreSource,
    caller: &Weak<()>,
) -> io::Result<RestoredMember> {
    let snapshot = Database::open(snapshot)?;
    let (before, after) = thread::scope(|scope| {
        let before = scope.spawn(|| read(&snapshot, source.revision, caller));
        let after = Database::open(restored).and_then(|it| read(&it, source.revision, caller));
        (before.join().unwrap_or_else(|_| Err(io::Error::other("the disk thread exited"))), after)
    });
    let ([saved, later], [kept, added]) = (before?, after?);
    let raised = source.revision + source.bump;
    let why = if saved.revision != source.revision || later.count > 0 {
        format!(
            "the snapshot is at revision {}, but its manifest says {}",
            saved.revision.max(later.revision),
            source.revision
        )
    } else if kept != saved {
        format!("{} does not match the snapshot it was restored from", restored.display())
    } else if (added.count, added.revision) != (1, raised) {
        format!("{} does not end at revision {raised}", restored.display())
    } else {
        let content = Digest::of(format!("{} {} {raised}", kept.count, kept.sum).as_bytes());
        return Ok(RestoredMember { content, min_etcd: snapshot.versions()?.min_etcd() });
    };
    Err(io::Error::new(io::ErrorKind::InvalidData, why))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::etcd::db::bolt::tests::database;
    use std::sync::Arc;

    #[test]
    fn a_comparison_ends_when_its_caller_is_gone() {
        let dir = tempfile::tempdir().expect("a directory");
        let (database, waiting) = (database(dir.path(), b"3.5.0", b"3.5.0"), Arc::new(()));
        let caller = Arc::downgrade(&waiting);
        let count =
            || read(&database, 1, &caller).map(|[up_to, _]| up_to.count).map_err(|it| it.kind());
        assert_eq!(count(), Ok(1));
        drop(waiting);
        assert_eq!(count(), Err(io::ErrorKind::Interrupted));
    }
}
