//! Builds etcd logs from single records for tests.
//!
//! The files are as etcd writes them, with valid checksums. [`records`] does the reverse with a real log.

use std::{
    fs,
    path::{Path, PathBuf},
};

/// One record: its type and its data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record(pub u8, pub Vec<u8>);

/// The types of records.
pub const METADATA: u8 = 1;
pub const ENTRY: u8 = 2;
pub const STATE: u8 = 3;
pub const LINK: u8 = 4;
pub const SNAPSHOT: u8 = 5;

/// A protobuf message of number fields, each given as field number and value.
fn message(fields: &[(u64, u64)]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for (field, number) in fields {
        varint(&mut bytes, field << 3);
        varint(&mut bytes, *number);
    }
    bytes
}

fn varint(into: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        into.push((number & 0x7f) as u8 | 0x80);
        number >>= 7;
    }
    into.push(number as u8);
}

/// Appends a field that contains bytes.
fn bytes(into: &mut Vec<u8>, field: u64, data: &[u8]) {
    varint(into, field << 3 | 2);
    varint(into, data.len() as u64);
    into.extend(data);
}

/// The first records of a log: the ids of member and cluster, and an empty snapshot.
pub fn beginning(member: u64) -> Vec<Record> {
    vec![Record(METADATA, message(&[(1, member), (2, 6)])), snapshot(0, 0, &[])]
}

/// A snapshot record. Without voters it is as etcd 3.4 writes it.
pub fn snapshot(term: u64, index: u64, voters: &[u64]) -> Record {
    let mut data = message(&[(1, index), (2, term)]);
    if !voters.is_empty() {
        bytes(&mut data, 3, &conf_state(voters));
    }
    Record(SNAPSHOT, data)
}

fn conf_state(voters: &[u64]) -> Vec<u8> {
    message(&voters.iter().map(|id| (1, *id)).collect::<Vec<_>>())
}

/// A record with the commit index.
pub fn state(term: u64, commit: u64) -> Record {
    Record(STATE, message(&[(1, term), (2, 0), (3, commit)]))
}

/// An entry with a client's write.
pub fn write(term: u64, index: u64) -> Record {
    let mut data = message(&[(1, 0), (2, term), (3, index)]);
    bytes(&mut data, 4, b"x");
    Record(ENTRY, data)
}

/// An entry with a membership change. `kind` 0 adds a voter, 1 removes one.
pub fn change(term: u64, index: u64, kind: u64, member: u64) -> Record {
    let mut data = message(&[(1, 1), (2, term), (3, index)]);
    bytes(&mut data, 4, &message(&[(1, 0), (2, kind), (3, member)]));
    Record(ENTRY, data)
}

/// The log of a new cluster of the members 1 to `count`.
pub fn founded(count: u64) -> Vec<Record> {
    let mut records = beginning(1);
    records.extend((1..=count).map(|member| change(1, member, 0, member)));
    records
}

/// The first file of a log.
pub fn file(records: &[Record]) -> Vec<u8> {
    file_after(0, records)
}

/// A file that follows others with the checksum `crc`.
fn file_after(mut crc: u32, records: &[Record]) -> Vec<u8> {
    let mut file = Vec::new();
    for Record(kind, data) in [&Record(LINK, Vec::new())].into_iter().chain(records) {
        crc = crc32c::crc32c_append(crc, data);
        let mut body = message(&[(1, u64::from(*kind)), (2, u64::from(crc))]);
        if !data.is_empty() {
            bytes(&mut body, 3, data);
        }
        let padding = (8 - body.len() % 8) % 8;
        let marks = if padding == 0 { 0 } else { (0x80 | padding as u64) << 56 };
        file.extend((marks | body.len() as u64).to_le_bytes());
        file.extend(&body);
        file.extend(vec![0; padding]);
    }
    file
}

/// The records of a complete file, without the links between files.
pub fn records(file: &[u8]) -> Vec<Record> {
    let mut found = Vec::new();
    let mut rest = file;
    while let Some((field, after)) = rest.split_first_chunk::<8>() {
        let length = (u64::from_le_bytes(*field) & ((1 << 56) - 1)) as usize;
        if length == 0 {
            break;
        }
        let body = &after[..length];
        rest = &after[length.next_multiple_of(8)..];
        let data = body[3..].iter().position(|byte| byte & 0x80 == 0).expect("a checksum") + 4;
        if body[1] != LINK {
            found.push(Record(body[1], field_of(&body[data..], 3).unwrap_or_default().to_vec()));
        }
    }
    found
}

/// The last field with this number in a message, as bytes.
pub fn field_of(message: &[u8], field: u64) -> Option<&[u8]> {
    fields(message).filter(|(number, _, _)| *number == field).last().map(|(_, _, data)| data)
}

/// The last field with this number in a message, as a number.
pub fn number_of(message: &[u8], field: u64) -> Option<u64> {
    fields(message).filter(|(number, _, _)| *number == field).last().map(|(_, value, _)| value)
}

/// Number, value and bytes of each field of a message.
fn fields(mut message: &[u8]) -> impl Iterator<Item = (u64, u64, &[u8])> {
    std::iter::from_fn(move || {
        let tag = read(&mut message)?;
        let value = if [0, 2].contains(&(tag & 7)) { read(&mut message)? } else { 0 };
        let length = [0, 8, value as usize, 0, 0, 4, 0, 0][(tag & 7) as usize];
        let (data, rest) = message.split_at_checked(length)?;
        message = rest;
        Some((tag >> 3, value, data))
    })
}

fn read(message: &mut &[u8]) -> Option<u64> {
    let length = message.iter().position(|byte| byte & 0x80 == 0)? + 1;
    let (number, rest) = message.split_at(length);
    *message = rest;
    Some(number.iter().rev().fold(0, |sum, byte| sum << 7 | u64::from(byte & 0x7f)))
}

/// Appends a record to a log file.
pub fn append(path: &Path, record: Record) {
    let old = fs::read(path).expect("a log file");
    let mut all = records(&old);
    all.push(record);
    // the first record has the checksum of the files before
    let crc = read(&mut &old[11..]).expect("a checksum");
    fs::write(path, file_after(u32::try_from(crc).expect("32 bits"), &all)).expect("a log file");
}

/// Writes these records as the only file of the log in `member/wal`.
pub fn put(member: &Path, records: &[Record]) {
    let dir = member.join("wal");
    fs::create_dir_all(&dir).expect("a log directory");
    fs::write(dir.join(format!("{:016x}-{:016x}.wal", 0, 0)), file(records)).expect("a log");
}

/// Writes the `.snap` file of a snapshot.
pub fn put_snap(member: &Path, term: u64, index: u64, voters: &[u64]) {
    let (mut metadata, mut content) = (Vec::new(), Vec::new());
    bytes(&mut metadata, 1, &conf_state(voters));
    metadata.extend(message(&[(2, index), (3, term)]));
    bytes(&mut content, 2, &metadata);
    fs::create_dir_all(member.join("snap")).expect("a directory of snapshots");
    fs::write(member.join(format!("snap/{term:016x}-{index:016x}.snap")), snap_file(&content))
        .expect("a snapshot");
}

/// A `.snap` file: the content after its checksum.
pub fn snap_file(content: &[u8]) -> Vec<u8> {
    let mut file = message(&[(1, u64::from(crc32c::crc32c(content)))]);
    bytes(&mut file, 2, content);
    file
}

/// The files of the log in `member/wal`, in order.
pub fn wal_files(member: &Path) -> Vec<PathBuf> {
    with_extension(&member.join("wal"), "wal")
}

/// The files with this extension in a directory, in order.
pub fn with_extension(dir: &Path, extension: &str) -> Vec<PathBuf> {
    let mut found: Vec<PathBuf> = fs::read_dir(dir)
        .expect("a directory")
        .map(|entry| entry.expect("an entry").path())
        .filter(|path| path.extension().is_some_and(|found| found == extension))
        .collect();
    found.sort();
    found
}

/// The number of bytes before the zeros at the end of a log file.
pub fn used(wal: &[u8]) -> usize {
    wal.iter().rposition(|byte| *byte != 0).map_or(0, |at| at + 1)
}
