//! Reads the files of etcd's write-ahead log, and never writes them. Returns each record's kind and bytes in
//! order, after checking the checksum; [`log`](self::log) interprets them. etcd has no tool that reads a log
//! without repairing it, and the log of a fenced member is evidence (docs/protocol/fences.md#evidence).
//!
//! The format is the same from 3.0 to 3.7 ([SRC] etcd server/storage/wal: encoder.go, decoder.go, wal.go).
//! Files are named `<seq:016x>-<index:016x>.wal`, with consecutive `seq`. They consist of frames: 8 bytes
//! little-endian (the length in the low 56 bits; if the top bit is set, bits 56-58 are the number of padding
//! bytes up to a multiple of 8), the record, the padding. A record is
//! `walpb.Record{type = 1, crc = 2, data = 3}`. `crc` is a crc32c over the data of all records so far; a
//! `crc` record carries it over to the next file. Files are preallocated: a length of zero ends a file.
//!
//! If a process is killed during a write, it leaves a torn last record. That is a normal end of the log. Any
//! other error is damage, and then nothing at all is concluded from the log.

pub mod rewrite;
pub mod thin_copy;
pub mod log;
pub(crate) mod protobuf;
pub(crate) mod members;
pub(crate) mod provenance;

use crate::wal::protobuf::{Fields, Value};
use std::{
    fs::File,
    io::{self, BufReader, Read},
    path::{Path, PathBuf},
};

/// Longest record that is held in memory. etcd's requests are at most 1.5 MiB by default, and about 10 MiB by
/// its own advice. A longer length is damage.
const RECORD_MAX: u64 = 64 << 20;
/// Disks write whole sectors, so a torn record lacks at least one.
const SECTOR: usize = 512;
/// The type of a record that contains the checksum so far. Each file begins with one.
pub(super) const CRC_RECORD: u8 = 4;
/// Bytes of a frame's length field.
const LENGTH_BYTES: u64 = 8;

/// Why nothing can be concluded from the log.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WalError {
    /// It is damaged or incomplete: reading it again does not help.
    #[error("{0}")]
    Damaged(String),
    /// It could not be read this time.
    #[error("{0}")]
    Unread(String),
}

impl From<WalError> for io::Error {
    fn from(error: WalError) -> Self {
        match error {
            WalError::Damaged(why) => Self::new(io::ErrorKind::InvalidData, why),
            WalError::Unread(why) => Self::other(why),
        }
    }
}

/// The type of a record's data ([SRC] wal.go: metadataType .. snapshotType).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WalRecordKind {
    /// `etcdserverpb.Metadata`.
    Metadata,
    /// `raftpb.Entry`.
    Entry,
    /// `raftpb.HardState`.
    State,
    /// `walpb.Snapshot`.
    Snapshot,
}

impl WalRecordKind {
    /// The number of this type in a record.
    pub(super) const fn number(self) -> u8 {
        match self {
            Self::Metadata => 1,
            Self::Entry => 2,
            Self::State => 3,
            Self::Snapshot => 5,
        }
    }
}

/// One file of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct WalFile {
    seq: u64,
    /// Index of the first entry that is in none of the files before; zero in the very first file.
    pub(super) index: u64,
    pub(super) path: PathBuf,
}

/// Whether the reader continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Flow {
    Continue,
    Stop,
}

/// The log's files, oldest first. At least one; none missing between the first and the last.
///
/// # Errors
/// The directory can't be listed, contains no log file, or lacks one of the sequence.
pub(super) fn files(dir: &Path) -> Result<Vec<WalFile>, WalError> {
    let damaged = |why: String| WalError::Damaged(format!("{}: {why}", dir.display()));
    let unread = |why: io::Error| WalError::Unread(format!("{}: {why}", dir.display()));
    let mut found = Vec::new();
    for entry in dir.read_dir().map_err(unread)? {
        let entry = entry.map_err(unread)?;
        if let Some((seq, index)) = entry.file_name().to_str().and_then(parse_name) {
            found.push(WalFile { seq, index, path: entry.path() });
        }
    }
    found.sort_unstable_by_key(|file| file.seq);
    if found.is_empty() {
        return Err(damaged("it contains no log file".to_owned()));
    }
    let gap = found.windows(2).find(|pair| pair[0].seq.checked_add(1) != Some(pair[1].seq));
    if let Some(pair) = gap {
        return Err(damaged(format!("a log file is missing after {:016x}", pair[0].seq)));
    }
    Ok(found)
}

/// Whether etcd would find a log in `dir`: any file with the extension `wal` ([SRC] wal.Exist).
///
/// # Errors
/// The directory can't be listed.
pub(super) fn has_files(dir: &Path) -> io::Result<bool> {
    for entry in dir.read_dir()? {
        if is_log(&entry?.path()) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether etcd takes a file for a part of a log.
pub(super) fn is_log(file: &Path) -> bool {
    file.extension().is_some_and(|ending| ending == "wal")
}

/// The log's files, with their sizes and times: if these are the same, the log of a stopped member has not
/// changed.
pub(super) type LogFiles = Vec<(PathBuf, u64, Option<std::time::SystemTime>)>;

/// Lists the log in `dir`.
///
/// # Errors
/// It can't be listed, or it is not a log.
pub(super) fn listing(dir: &Path) -> Result<LogFiles, WalError> {
    let listed = |file: WalFile| {
        let found = file.path.metadata();
        let found =
            found.map_err(|why| WalError::Unread(format!("{}: {why}", file.path.display())))?;
        Ok((file.path, found.len(), found.modified().ok()))
    };
    files(dir)?.into_iter().map(listed).collect()
}

/// `<seq:016x>-<index:016x>.wal`. Any other file (preallocated `0.tmp`, `.broken`) does not belong to the
/// log.
fn parse_name(name: &str) -> Option<(u64, u64)> {
    let (seq, index) = name.strip_suffix(".wal")?.split_once('-')?;
    if seq.len() != 16 || index.len() != 16 {
        return None;
    }
    Some((u64::from_str_radix(seq, 16).ok()?, u64::from_str_radix(index, 16).ok()?))
}

/// Passes each record of `files` to `visit`, in order, until `visit` stops or the log ends. Returns the
/// checksum there, with which a next file would begin.
///
/// # Errors
/// A file can't be read, the log is damaged before its end, or `visit` refuses.
pub(super) fn read(
    files: &[WalFile],
    mut visit: impl FnMut(WalRecordKind, &[u8]) -> Result<Flow, WalError>,
) -> Result<u32, WalError> {
    read_by_file(files, |_, kind, data| visit(kind, data))
}

/// As [`read`], and names the file of each record.
pub(super) fn read_by_file<'a>(
    files: &'a [WalFile],
    visit: impl FnMut(&'a WalFile, WalRecordKind, &[u8]) -> Result<Flow, WalError>,
) -> Result<u32, WalError> {
    read_until(files, End::Torn, visit)
}

/// Reads the last of `files` as far as etcd would keep it.
pub(super) fn read_last_file(
    files: &[WalFile],
    mut visit: impl FnMut(WalRecordKind, &[u8]) -> Result<Flow, WalError>,
) -> Result<u32, WalError> {
    let last = &files[files.len().saturating_sub(1)..];
    read_until(last, End::Gap, |_, kind, data| visit(kind, data))
}

/// Describes damage in the last file of the log in `dir` that no power cut can have caused. etcd takes much of it, such
/// as a wrong length, for a torn record: it cuts the log there, and starts.
pub(crate) fn damage(dir: &Path) -> Option<String> {
    match read_last_file(&files(dir).ok()?, |_, _| Ok(Flow::Continue)) {
        Err(WalError::Damaged(why)) => Some(why),
        Ok(_) | Err(WalError::Unread(_)) => None,
    }
}

/// What may end a log besides its last record.
#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    /// A torn record, after which nothing was written.
    Torn,
    /// Also one with data behind it. Either a power cut has left only the later sectors of a write, or a block is lost.
    Gap,
}

fn read_until<'a>(
    files: &'a [WalFile],
    end: End,
    mut visit: impl FnMut(&'a WalFile, WalRecordKind, &[u8]) -> Result<Flow, WalError>,
) -> Result<u32, WalError> {
    let mut crc = 0;
    let mut body = Vec::new();
    for (at, file) in files.iter().enumerate() {
        let mut frames = Frames::open(file, at + 1 == files.len())?;
        while frames.next(&mut body)? {
            let record = Record::parse(&body);
            if !frames.is_cut
                && let Some(record) = &record
                && record.follows(&mut crc)
            {
                if let Some(kind) = record.kind()
                    && visit(file, kind, record.data)? == Flow::Stop
                {
                    return Ok(crc);
                }
            } else if frames.is_torn(&body) && (end == End::Gap || frames.rest_is_zero()?) {
                break;
            } else {
                let why = if record.is_some() { "checksum mismatch" } else { "it can't be parsed" };
                return Err(frames.damage(why));
            }
        }
    }
    Ok(crc)
}

/// One `walpb.Record`.
struct Record<'a> {
    number: u64,
    crc: u32,
    data: &'a [u8],
}

impl<'a> Record<'a> {
    /// `None`: not a valid record. An unknown type is not valid either, because the checksum could not be
    /// continued.
    fn parse(body: &'a [u8]) -> Option<Self> {
        let mut record = Self { number: 0, crc: 0, data: &[] };
        for field in Fields::of(body) {
            match field.ok()? {
                (1, Value::Number(number)) => record.number = number,
                (2, Value::Number(crc)) => record.crc = u32::try_from(crc).ok()?,
                (3, Value::Bytes(data)) => record.data = data,
                (_, Value::Number(_) | Value::Bytes(_)) => return None,
            }
        }
        (1..=5).contains(&record.number).then_some(record)
    }

    /// Whether its checksum continues `crc`, which is then updated. A crc record (type 4) states the checksum
    /// so far instead, and begins it if older files were purged.
    fn follows(&self, crc: &mut u32) -> bool {
        if self.number == u64::from(CRC_RECORD) {
            let right = *crc == 0 || *crc == self.crc;
            *crc = self.crc;
            return right;
        }
        *crc = crc32c::crc32c_append(*crc, self.data);
        *crc == self.crc
    }

    const fn kind(&self) -> Option<WalRecordKind> {
        match self.number {
            1 => Some(WalRecordKind::Metadata),
            2 => Some(WalRecordKind::Entry),
            3 => Some(WalRecordKind::State),
            5 => Some(WalRecordKind::Snapshot),
            _ => None, // a crc record has no data
        }
    }
}

/// The frames of one file.
struct Frames<'a> {
    file: &'a WalFile,
    reader: BufReader<File>,
    size: u64,
    /// Bytes that were not read yet.
    left: u64,
    /// Offset of the body that was read last, and its length according to its frame.
    body_at: u64,
    stated_length: u64,
    /// The file ends inside that frame. etcd drops such a record even if only padding is missing.
    is_cut: bool,
    /// Only the log's last file may end in a torn record.
    is_last: bool,
}

impl<'a> Frames<'a> {
    fn open(file: &'a WalFile, is_last: bool) -> Result<Self, WalError> {
        let unread = |why: io::Error| WalError::Unread(format!("{}: {why}", file.path.display()));
        let opened = File::open(&file.path).map_err(unread)?;
        let size = opened.metadata().map_err(unread)?.len();
        let reader = BufReader::with_capacity(1 << 18, opened);
        Ok(Self {
            file,
            reader,
            size,
            left: size,
            body_at: 0,
            stated_length: 0,
            is_cut: false,
            is_last,
        })
    }

    /// Reads the record of the next frame, without its padding, into `body`. `false`: the file ends here. If
    /// the file ends inside the frame, `body` is the part that exists.
    fn next(&mut self, body: &mut Vec<u8>) -> Result<bool, WalError> {
        if self.left == 0 || (self.is_last && self.left < LENGTH_BYTES) {
            return Ok(false);
        }
        if self.left < LENGTH_BYTES {
            return Err(self.damage("it is truncated"));
        }
        let mut field = [0; 8];
        self.fill(&mut field)?;
        let field = u64::from_le_bytes(field);
        if field == 0 {
            return self.ends_here();
        }
        self.body_at = self.size - self.left;
        self.stated_length = field & ((1 << 56) - 1);
        let padding = padding(field)
            .filter(|_| self.stated_length <= RECORD_MAX)
            .ok_or_else(|| self.damage("invalid length"))?;
        self.is_cut = self.left < self.stated_length + padding;
        body.clear();
        body.resize(bounded(self.stated_length.min(self.left)), 0);
        self.fill(body)?;
        let scrap = &mut [0; 8][..bounded(padding.min(self.left))];
        self.fill(scrap)?;
        Ok(true)
    }

    /// A length of zero ends the file if the rest of its sector is zero too, because then the sector was
    /// never written. Otherwise the zero is a flipped bit. (After a power loss, later sectors may have been
    /// written.)
    fn ends_here(&mut self) -> Result<bool, WalError> {
        let at = self.size - self.left;
        let rest = (SECTOR as u64 - at % SECTOR as u64) % SECTOR as u64;
        let mut sector = [0; SECTOR];
        let sector = &mut sector[..bounded(rest.min(self.left))];
        self.fill(sector)?;
        if is_zero(sector) { Ok(false) } else { Err(self.damage("unexpected trailing data")) }
    }

    fn fill(&mut self, into: &mut [u8]) -> Result<(), WalError> {
        if let Err(why) = self.reader.read_exact(into) {
            let is_cut = why.kind() == io::ErrorKind::UnexpectedEof;
            let unread = || WalError::Unread(format!("{}: {why}", self.file.path.display()));
            return Err(if is_cut { self.damage(&why.to_string()) } else { unread() });
        }
        self.left -= into.len() as u64;
        Ok(())
    }

    /// Whether a bad record was left by a write that a kill or a power loss interrupted. Then it is in
    /// the log's last file, it is cut by the file's end or has a sector of zeros in it
    /// ([SRC] decoder.go isTornEntry), and its beginning is that of a record of exactly this length. Without
    /// the last condition, a flipped bit in a length would pass for the end of the log.
    fn is_torn(&self, body: &[u8]) -> bool {
        let misses = self.is_cut || self.sectors(body).any(is_zero);
        let written =
            self.sectors(body).take_while(|sector| !is_zero(sector)).map(<[u8]>::len).sum();
        let begins = can_begin_record(&body[..written], self.stated_length);
        self.is_last && misses && begins
    }

    /// The body, split where the disk's sectors end.
    fn sectors<'b>(&self, body: &'b [u8]) -> impl Iterator<Item = &'b [u8]> {
        let first = SECTOR - bounded(self.body_at % SECTOR as u64);
        let (head, tail) = body.split_at(first.min(body.len()));
        std::iter::once(head).chain(tail.chunks(SECTOR)).filter(|sector| !sector.is_empty())
    }

    fn rest_is_zero(&mut self) -> Result<bool, WalError> {
        let mut block = vec![0; 1 << 16];
        while self.left > 0 {
            let length = bounded(self.left.min(block.len() as u64));
            self.fill(&mut block[..length])?;
            if !is_zero(&block[..length]) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn damage(&self, why: &str) -> WalError {
        let at = self.size - self.left;
        WalError::Damaged(format!(
            "{} is damaged before byte {at}: {why}",
            self.file.path.display()
        ))
    }
}

/// The padding that a length field states; `None` if it does not fill up to 8 bytes.
const fn padding(field: u64) -> Option<u64> {
    let marks = field >> 56;
    let needed = (8 - (field & 7)) % 8;
    let stated = if marks == 0 { 0 } else { marks & 7 };
    let well_formed = marks == 0 || marks == 0x80 | stated;
    if well_formed && stated == needed { Some(needed) } else { None }
}

/// Whether `head`, the part of a record before its first missing sector, can begin a record of `length`
/// bytes: type, crc, and a data length that leaves no rest. If `head` ends before the data length, it can.
fn can_begin_record(head: &[u8], length: u64) -> bool {
    let mut fields = Fields::of(head);
    for tag in [0x08, 0x10, 0x1a] {
        match fields.varint() {
            Ok(found) if found == tag => {}
            Ok(_) => return false,
            Err(_) => return true,
        }
        let Ok(value) = fields.varint() else { return true };
        if tag == 0x1a {
            return value.checked_add((head.len() - fields.left()) as u64) == Some(length);
        }
    }
    false
}

fn is_zero(bytes: &[u8]) -> bool {
    bytes.iter().all(|byte| *byte == 0)
}

/// Converts a length that is at most [`RECORD_MAX`].
fn bounded(length: u64) -> usize {
    usize::try_from(length.min(RECORD_MAX)).expect("64 MiB fit in a usize")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_padding_up_to_8_bytes_is_valid() {
        assert_eq!(padding(16), Some(0));
        assert_eq!(padding(0x83 << 56 | 13), Some(3));
        assert_eq!(padding(13), None);
        assert_eq!(padding(0x03 << 56 | 13), None);
        assert_eq!(padding(0xc3 << 56 | 13), None);
    }

    #[test]
    fn only_log_files_belong_to_the_log() {
        assert_eq!(parse_name("000000000000000a-00000000000000ff.wal"), Some((10, 255)));
        for other in ["0.tmp", "000000000000000a-00000000000000ff.wal.broken", "a-ff.wal"] {
            assert_eq!(parse_name(other), None, "{other}");
        }
    }

    #[test]
    fn a_torn_record_is_distinguished_from_a_flipped_length() {
        let head = [0x08, 2, 0x10, 0x81, 0x01, 0x1a, 100, 9, 9];
        assert!(can_begin_record(&head, 107));
        assert!(!can_begin_record(&head, 107 + 64), "the length was flipped");
        assert!(can_begin_record(&head[..4], 107), "the rest of the head was not written");
        assert!(can_begin_record(&[], 107), "nothing of it was");
        assert!(!can_begin_record(&[7; 9], 107));
    }
}
