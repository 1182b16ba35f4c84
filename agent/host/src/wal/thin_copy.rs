//! Copies a member's log for a salvage, without the writes that its database holds already.
//!
//! etcd reads its whole log into memory when it starts, and then skips those writes ([SRC] server.go
//! applyEntryNormal). The log may be as large as the database. In the copy such an entry is empty, and keeps its
//! index and term. All other records are unchanged, and stay in their files.

use super::{
    Flow, WalError, WalFile, WalRecordKind,
    log::{LogOwner, WalEntry},
    protobuf::{Fields, Value},
    rewrite::Writer,
};
use crate::wal;
use std::{io, path::Path};

/// Copies the log in `from` into the empty directory `to`. `applied`: the last entry in the database that etcd will
/// open together with the copy.
///
/// # Errors
/// The log is damaged, can't be read, or was written to meanwhile; or the copy can't be written.
pub fn copy(from: &Path, to: &Path, applied: u64) -> io::Result<()> {
    copy_as(None, from, to, applied)
}

/// Like [`copy`], but the copy belongs to `owner` if that is given.
pub(crate) fn copy_as(
    owner: Option<LogOwner>,
    from: &Path,
    to: &Path,
    applied: u64,
) -> io::Result<()> {
    let before = wal::listing(from).map_err(io::Error::other)?;
    let files = wal::files(from)?;
    let mut copy = LogCopy { dir: to, open: None };
    let mut written = Ok(());
    let read = wal::read_by_file(&files, |file, kind, data| {
        let entry = (kind == WalRecordKind::Entry).then(|| WalEntry::parse(data).ok()).flatten();
        let skipped =
            entry.filter(|it| it.at.index <= applied && it.request().is_some_and(is_write));
        let emptied = skipped.map(|entry| entry.at.encode_empty());
        let renamed = owner.filter(|_| kind == WalRecordKind::Metadata).map(LogOwner::encode);
        written = copy.add(file, kind, emptied.or(renamed).as_deref().unwrap_or(data));
        Ok::<_, WalError>(if written.is_ok() { Flow::Continue } else { Flow::Stop })
    });
    written?;
    if wal::listing(from).map_err(io::Error::other)? != before {
        let why = format!("{} changed while it was being copied: is etcd running?", from.display());
        return Err(io::Error::other(why));
    }
    read?;
    copy.end_file().map(drop)
}

/// Whether a request is a put or a transaction, which change only the database. `etcdserverpb.InternalRaftRequest`:
/// put = 4, txn = 6, header = 100. A request of the v2 API has no header, and other fields with these numbers.
fn is_write(request: &[u8]) -> bool {
    let has = |numbers: &[u64]| {
        Fields::of(request).any(
            |field| matches!(field, Ok((number, Value::Bytes(_))) if numbers.contains(&number)),
        )
    };
    has(&[4, 6]) && has(&[100])
}

/// The files of the copy.
struct LogCopy<'a> {
    dir: &'a Path,
    /// The file that is being written, and the one that it is a copy of.
    open: Option<(Writer, &'a WalFile)>,
}

impl<'a> LogCopy<'a> {
    fn add(&mut self, file: &'a WalFile, kind: WalRecordKind, data: &[u8]) -> io::Result<()> {
        let writer = match &mut self.open {
            Some((writer, of)) if std::ptr::eq(*of, file) => writer,
            Some(_) | None => {
                let path = self.dir.join(file.path.file_name().unwrap_or_default());
                let writer = Writer::create(&path, self.end_file()?)?;
                &mut self.open.insert((writer, file)).0
            }
        };
        writer.record(kind.number(), data)
    }

    /// Returns the checksum with which the next file begins.
    fn end_file(&mut self) -> io::Result<u32> {
        self.open.take().map_or(Ok(0), |(writer, _)| writer.finish())
    }
}
