//! Entry points for fuzzers and tests into all parsers of data that others wrote.
//!
//! Each function returns whether the input was accepted, and asserts what must hold then. `simulations/fuzz` has
//! a target for each, and `readers/tests.rs` calls them with slightly damaged inputs. Only tests and the
//! feature `fuzz` build this module.

use crate::config::cluster_yaml;
use agent_aws::aws::ec2_answers;
use agent_host::{
    env_file,
    etcd::db::{pages::Pages, trailer::TrailerCheck},
    wal::log,
};
use protocol::{
    cluster::Instance,
    registry::{Evidence, Fence, SeatRecord},
    wire,
};
use std::{fs, io, path::Path};

/// Parses a `cluster.yaml`.
pub fn cluster_yaml(data: &[u8]) -> bool {
    let Ok(text) = std::str::from_utf8(data) else { return false };
    cluster_yaml::settings(Path::new("cluster.yaml"), text).is_ok_and(|said| !said.is_empty())
}

/// Parses an environment file. Its settings, written again in quotes, must be parsed to the same settings.
pub fn env_file(data: &[u8]) -> bool {
    let Ok(said) = std::str::from_utf8(data).map(env_file::parse) else { return false };
    let Ok(said) = said else { return false };
    let quoted = |value: &str| format!("'{}'", value.replace('\'', "'\"'\"'"));
    let again: String =
        said.iter().map(|(name, value)| format!("{name}={}\n", quoted(value))).collect();
    assert_eq!(env_file::parse(&again).as_ref(), Ok(&said), "{again}");
    !said.is_empty()
}

/// Parses an answer of EC2.
pub fn ec2_answer(data: &[u8]) -> bool {
    let Ok(text) = std::str::from_utf8(data) else { return false };
    let _ = ec2_answers::ids_in(&ec2_answers::refusal(text).message);
    let asked = ["i-0123456789abcdef0", "i-1234567a"].map(str::to_owned).into();
    let Ok(states) = ec2_answers::states(text, &asked) else { return false };
    assert!(states.keys().all(|id| asked.contains(id)));
    true
}

/// Reads a snapshot stream. Its revision and digest must not depend on the size of the chunks.
pub fn snapshot(data: &[u8]) -> bool {
    let read = |cut: usize| {
        let (mut pages, mut trailed) = (Pages::default(), TrailerCheck::default());
        data.chunks(cut.max(1)).for_each(|piece| {
            pages.take(piece);
            trailed.take(piece);
        });
        (pages.revision(), pages.key_counts(), trailed.moved(), trailed.finish())
    };
    let whole = read(data.len());
    for cut in [31, 512, 700, 4096] {
        assert_eq!(read(cut), whole, "pieces of {cut}");
    }
    whole.0.is_ok()
}

/// Writes a log to the member directory `member` and reads it. `data` describes the log's records, because no
/// fuzzer would find valid checksums. A record is one byte for the type, as in [`wal`](agent_host::wal),
/// plus 64 for a wrong checksum or 128 for a new file; two bytes for the length; and the content.
///
/// # Errors
/// The directory can't be written to.
pub fn log(member: &Path, data: &[u8]) -> io::Result<bool> {
    let (mut files, mut crc, mut rest) = (vec![Vec::new()], 0, data);
    while let [tag, low, high, more @ ..] = rest {
        let length = usize::from(u16::from_le_bytes([*low, *high])).min(more.len());
        let (body, after) = more.split_at(length);
        rest = after;
        if tag & 128 != 0 && files.len() < 4 {
            files.push(record(4, crc, &[]));
        }
        crc = crc32c::crc32c_append(crc, body);
        let told = crc ^ u32::from(tag & 64);
        files.last_mut().into_iter().for_each(|file| file.extend(record(tag & 7, told, body)));
    }
    let dir = member.join("wal");
    if dir.exists() {
        fs::remove_dir_all(&dir)?;
    }
    fs::create_dir_all(&dir)?;
    for (at, file) in files.iter().enumerate() {
        fs::write(dir.join(format!("{at:016x}-{:016x}.wal", 0)), file)?;
    }
    Ok(is_read(member))
}

/// Whether the log of `member` is accepted. If so, its summary must fit into a fence record and be read from
/// there unchanged.
pub fn is_read(member: &Path) -> bool {
    let Ok(log) = log::summary(member) else { return false };
    assert!(log::head(member).is_ok());
    assert!(log.commit <= log.last_index);
    assert_eq!(log.config_indexes.len(), log.configs.len());
    let (kind, instance) = (Evidence::Consent, Instance("i".into()));
    let fence = Some(Fence {
        inc: 1,
        attempt: 1,
        kind,
        instance,
        log: Some(log),
        earlier_log: None,
        database: None,
    });
    let record = SeatRecord { fence, ..SeatRecord::default() };
    assert_eq!(
        wire::parse_slot(&wire::encode_slot(&record)),
        Ok(record),
        "the record can't be read"
    );
    true
}

/// A log frame that contains one `walpb.Record`.
fn record(number: u8, crc: u32, data: &[u8]) -> Vec<u8> {
    let mut body = vec![0x08, number, 0x10];
    body.extend(varint(u64::from(crc)));
    if !data.is_empty() {
        body.push(0x1a);
        body.extend(varint(data.len() as u64));
        body.extend_from_slice(data);
    }
    let padding = (8 - body.len() % 8) % 8;
    let marks = if padding > 0 { 0x80 | padding as u64 } else { 0 };
    let mut frame = (body.len() as u64 | marks << 56).to_le_bytes().to_vec();
    frame.extend(body);
    frame.resize(frame.len() + padding, 0);
    frame
}

fn varint(mut number: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    while number >= 128 {
        bytes.push(number as u8 | 128);
        number >>= 7;
    }
    bytes.push(number as u8);
    bytes
}

#[cfg(test)]
mod tests;
