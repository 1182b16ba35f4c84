//! Makes all entries of a log committed, so that etcd applies them. Used only on the log of a copy of a
//! stopped member.
//!
//! A member records that an entry is committed only together with the next entries. So its log ends with some
//! that were acknowledged to clients, and that `etcd --force-new-cluster` would drop. The rewritten log ends
//! with a HardState whose commit index is that of the last entry. A record that was being written when the
//! member died is cut off.
//!
//! One entry is emptied: the removal of the member itself, because etcd refuses to begin a new cluster on the
//! data of a removed member. Other membership changes stay. etcd may have made them in its database already,
//! and from 3.6 on it would then wait for a member whose removal is not in the log.

use super::protobuf::push_varint;
use crate::{
    disk::durable,
    wal::{
        self, Flow, WalError, WalRecordKind,
        log::{HardState, LogOwner, Position, ReadLog, WalEntry},
        members::MemberChange,
    },
};
use std::{
    borrow::Cow,
    fs::{self, File},
    io::{self, BufWriter, Write as _},
    os::unix::fs::{MetadataExt as _, lchown},
    path::Path,
    slice,
};

/// Makes all entries of the log in `wal_dir` committed. If this fails, the log may be partly rewritten: take
/// a new copy.
///
/// # Errors
/// The log is damaged, or can't be read or written.
pub fn commit_all(wal_dir: &Path) -> Result<(), WalError> {
    let log = ReadLog::read(wal_dir)?;
    let Some(last) = log.last.filter(|last| last.index > log.state.commit) else {
        return Ok(());
    };
    let me = log.head.map_or(0, |head| head.member_id.0);
    let files = wal::files(wal_dir)?;
    // A changed entry changes the checksums of all records after it. Without one, only the last file changes.
    let pending = log.changes.iter().filter(|change| change.index > log.state.commit);
    let has_own_removal =
        pending.into_iter().any(|change| change.member_changes.contains(&MemberChange::Leave(me)));
    let first = if has_own_removal { 0 } else { files.len() - 1 };
    let mut crc = match files[..first].last() {
        Some(before) => wal::read(slice::from_ref(before), |_, _| Ok(Flow::Continue))?,
        None => 0,
    };
    for (at, file) in files.iter().enumerate().skip(first) {
        let new = file.path.with_extension("tmp"); // etcd ignores files with this extension
        let failed = |why: io::Error| WalError::Unread(format!("{}: {why}", new.display()));
        let mut writer = Writer::create(&new, crc).map_err(failed)?;
        wal::read(slice::from_ref(file), |kind, data| {
            let data = if has_own_removal {
                without_own_removal(me, log.state.commit, kind, data)
            } else {
                data.into()
            };
            writer.record(kind.number(), &data).map_err(failed)?;
            Ok(Flow::Continue)
        })?;
        if at + 1 == files.len() {
            let state = committed(log.state, last);
            writer.record(WalRecordKind::State.number(), &state.encode()).map_err(failed)?;
        }
        crc = writer.finish().map_err(failed)?;
        fs::rename(&new, &file.path).map_err(failed)?;
    }
    Ok(())
}

/// Makes the first file of a log in `wal_dir`, as etcd does before a member has any entry ([SRC] wal.Create).
/// It gets the same owner as `like`.
pub(crate) fn begin(wal_dir: &Path, of: LogOwner, like: &Path) -> io::Result<()> {
    let new = wal_dir.join("first.tmp");
    let mut writer = Writer::create(&new, 0)?;
    writer.record(WalRecordKind::Metadata.number(), &of.encode())?;
    writer.record(WalRecordKind::Snapshot.number(), &[0x08, 0, 0x10, 0])?; // index 0 and term 0
    writer.finish()?;
    let owner = fs::metadata(like)?;
    lchown(&new, Some(owner.uid()), Some(owner.gid()))?;
    File::open(&new)?.sync_all()?;
    durable::rename(&new, &wal_dir.join(format!("{:016x}-{:016x}.wal", 0, 0)))
}

/// The state of a member for which all entries up to `last` are committed.
const fn committed(state: HardState, last: Position) -> HardState {
    if last.term > state.term {
        return HardState { term: last.term, vote: 0, commit: last.index };
    }
    HardState { commit: last.index, ..state }
}

/// The data of a record. An entry above `commit` that removes the member `me` is emptied.
fn without_own_removal(me: u64, commit: u64, kind: WalRecordKind, data: &[u8]) -> Cow<'_, [u8]> {
    let entry = if kind == WalRecordKind::Entry { WalEntry::parse(data).ok() } else { None };
    let removal = entry.filter(|entry| {
        let changes = entry.member_changes().ok().flatten();
        entry.at.index > commit
            && changes.is_some_and(|changes| changes.contains(&MemberChange::Leave(me)))
    });
    removal.map_or(Cow::Borrowed(data), |entry| Cow::Owned(entry.at.encode_empty()))
}

/// Writes one file of a log as etcd does ([SRC] encoder.go).
pub(super) struct Writer {
    out: BufWriter<File>,
    /// Checksum over the data of all records so far.
    crc: u32,
}

impl Writer {
    /// Begins a file that follows records with the checksum `crc`.
    pub(super) fn create(path: &Path, crc: u32) -> io::Result<Self> {
        let mut writer = Self { out: BufWriter::new(File::create(path)?), crc };
        writer.record(wal::CRC_RECORD, &[])?;
        Ok(writer)
    }

    pub(super) fn record(&mut self, number: u8, data: &[u8]) -> io::Result<()> {
        self.crc = crc32c::crc32c_append(self.crc, data);
        let mut head = vec![0x08, number, 0x10];
        push_varint(&mut head, u64::from(self.crc));
        if !data.is_empty() {
            head.push(0x1a);
            push_varint(&mut head, data.len() as u64);
        }
        let length = (head.len() + data.len()) as u64;
        let padding = (8 - length % 8) % 8;
        let marks = if padding == 0 { 0 } else { (0x80 | padding) << 56 };
        self.out.write_all(&(marks | length).to_le_bytes())?;
        self.out.write_all(&head)?;
        self.out.write_all(data)?;
        self.out.write_all(&[0; 8][..padding as usize])
    }

    /// Ends the file. Returns the checksum with which the next one begins.
    pub(super) fn finish(self) -> io::Result<u32> {
        self.out.into_inner()?;
        Ok(self.crc)
    }
}
