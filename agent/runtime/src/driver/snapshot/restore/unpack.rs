//! Copies the etcd database out of a file or a pipe, which may be compressed, an archive, or both.
//!
//! Formats are recognized by their content. Nothing is written until the header of a database has been read, and that
//! header limits how much is.

use crate::driver::failures::{bad, disk_failed};
use protocol::turn::{Failure, FailureKind};
use std::{
    fs::File,
    io::{self, IsTerminal as _, Read, Write as _},
    os::{fd::AsFd as _, unix::fs::FileExt as _},
    path::Path,
};

/// Compression and archive formats, each with the offset of its magic bytes. A database has zeros there.
const PACKERS: [(&str, usize, &[u8]); 8] = [
    ("tar", 257, b"ustar"),
    ("gzip", 0, b"\x1f\x8b"),
    ("zstd", 0, b"\x28\xb5\x2f\xfd"),
    ("zstd", 0, b"\x50\x2a\x4d\x18"), // pzstd begins with a skippable frame
    ("xz", 0, b"\xfd7zXZ"),
    ("bzip2", 0, b"BZh"),
    ("lz4", 0, b"\x04\x22\x4d\x18"),
    ("zip", 0, b"PK\x03\x04"),
];
/// The most formats around a database, such as tar and gzip.
const DEPTH_MAX: usize = 4;
/// The most memory for xz. Its highest preset needs 65 MiB.
const XZ_MEMORY_MAX: u64 = 128 << 20;
/// Bytes that are read at once. The first chunk includes both meta pages of a database.
const CHUNK: u64 = 128 << 10;
/// How much may follow a database or an archive. bbolt allocates up to 16 MiB ahead.
const PADDING_MAX: u64 = 64 << 20;
/// The most bytes in the entries of tar archives.
const ARCHIVE_MAX: u64 = 100 << 30;
/// The beginning of the keys of Kubernetes.
const KUBERNETES: &[u8] = b"/registry/";

/// The format of a file, if it is compressed or an archive. Fails for a pipe.
pub(crate) fn packer(file: &File) -> io::Result<Option<&'static str>> {
    let mut head = [0; 512];
    file.read_at(&mut head, 0).map(|length| packer_of(&head[..length]))
}

fn packer_of(head: &[u8]) -> Option<&'static str> {
    let has = |at: usize, magic| head.get(at..).is_some_and(|it| it.starts_with(magic));
    PACKERS.into_iter().find(|(_, at, magic)| has(*at, magic)).map(|(name, ..)| name)
}

/// The size that the meta pages of a bbolt database declare. The second one follows the first at a power of two.
fn declared_size(head: &[u8]) -> Option<u64> {
    let size = |at: usize| {
        let meta = head.get(at + 16..)?.strip_prefix(&0xED0C_DAED_u32.to_le_bytes())?;
        let page = u32::from_le_bytes(*meta.get(4..)?.first_chunk()?);
        let pages = u64::from_le_bytes(*meta.get(36..)?.first_chunk()?);
        (at == 0 || at == page as usize).then(|| pages.saturating_mul(page.into()))
    };
    (9..=16).map(|power| 1 << power).chain([0]).filter_map(size).max()
}

/// What was noticed while a database was copied.
#[derive(Debug, Default)]
pub(crate) struct Unpacked {
    /// It has [`KUBERNETES`] in it.
    pub(crate) is_kubernetes: bool,
    /// Why a smaller entry of a zip file may have newer data.
    pub(crate) warning: Option<String>,
}

/// Writes the one database in `from` to `to`, at most `room` bytes; of a zip file, the largest. `-` is standard input.
pub(crate) fn unpack(from: &Path, to: &Path, room: u64) -> Result<Unpacked, Failure> {
    let mut file = open(from).map_err(unreadable)?;
    let mut search = Search { to, room, archived: 0, found: None, noticed: Unpacked::default() };
    match packer(&file) {
        Ok(Some("zip")) => search.in_zip(file)?,
        _ => search.in_stream(&mut file, None, 0)?,
    }
    search
        .found
        .ok_or_else(|| bad("the file contains no etcd database in a format that is supported"))?;
    Ok(search.noticed)
}

fn open(path: &Path) -> io::Result<File> {
    let file = if path == "-" || path == "/dev/stdin" {
        io::stdin().as_fd().try_clone_to_owned()?.into()
    } else if let (Ok(rest), Some(home)) = (path.strip_prefix("~"), std::env::home_dir()) {
        File::open(home.join(rest))? // shells do not expand `--from=~/FILE`
    } else {
        File::open(path)?
    };
    if file.is_terminal() { Err(io::Error::other("it is a terminal")) } else { Ok(file) }
}

fn unreadable(why: impl std::fmt::Display) -> Failure {
    bad(format!("the file can't be read: {why}"))
}

fn next_chunk(from: &mut dyn Read) -> Result<Vec<u8>, Failure> {
    let mut chunk = Vec::new();
    from.take(CHUNK)
        .read_to_end(&mut chunk)
        .map_err(|why| unreadable(format!("{why}; if it is compressed, try to unpack it first")))?;
    Ok(chunk)
}

/// Refuses an archived data directory, because acknowledged writes reach its database only after its log.
fn refuse_log(name: &str) -> Result<(), Failure> {
    let is_number = |text: &str| text.len() == 16 && u64::from_str_radix(text, 16).is_ok();
    let numbers = name.rsplit('/').next().and_then(|it| it.strip_suffix(".wal")?.split_once('-'));
    if !numbers.is_some_and(|(file, index)| is_number(file) && is_number(index)) {
        return Ok(());
    }
    Err(bad(format!(
        "the archive has etcd's log {name:?}, whose last writes may be missing from the database: unpack it, \
         and pass member/snap/db if those writes may be lost"
    )))
}

struct Search<'a> {
    to: &'a Path,
    room: u64,
    /// The size of all entries of tar archives so far.
    archived: u64,
    /// The name of the database that was written; empty outside an archive.
    found: Option<String>,
    noticed: Unpacked,
}

impl Search<'_> {
    /// `name`: of the archive's entry that is being read. Entries in other formats are skipped.
    fn in_stream(
        &mut self,
        from: &mut dyn Read,
        name: Option<&str>,
        depth: usize,
    ) -> Result<(), Failure> {
        if depth > DEPTH_MAX {
            return Err(bad(format!(
                "the file is packed more than {DEPTH_MAX} times: unpack it first"
            )));
        }
        let head = next_chunk(from)?;
        let mut whole = head.as_slice().chain(from);
        let mut inner: Box<dyn Read> = match (packer_of(&head), declared_size(&head)) {
            (Some("gzip"), _) => Box::new(flate2::read::MultiGzDecoder::new(whole)),
            (Some("zstd"), _) => Box::new(zstd::Decoder::new(whole).map_err(unreadable)?),
            (Some("bzip2"), _) => Box::new(bzip2::read::MultiBzDecoder::new(whole)),
            (Some("xz"), _) => {
                use liblzma::{
                    read::XzDecoder,
                    stream::{CONCATENATED, Stream},
                };
                let stream = Stream::new_stream_decoder(XZ_MEMORY_MAX, CONCATENATED);
                Box::new(XzDecoder::new_stream(whole, stream.map_err(unreadable)?))
            }
            (Some("tar"), _) => return self.in_tar(&mut whole, depth),
            (Some(other), _) if name.is_none() => {
                return Err(bad(format!("the data is packed with {other}: unpack it first")));
            }
            (None, Some(size)) => return self.copy(&mut whole, name.unwrap_or_default(), size),
            _ => return Ok(()),
        };
        self.in_stream(&mut inner, name, depth + 1)
    }

    fn in_tar(&mut self, from: &mut dyn Read, depth: usize) -> Result<(), Failure> {
        for entry in tar::Archive::new(&mut *from).entries().map_err(unreadable)? {
            let mut entry = entry.map_err(unreadable)?;
            let name = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
            self.check_entry(&name, entry.size())?;
            self.in_stream(&mut entry, Some(&name), depth + 1)?;
        }
        // A decoder compares its checksum only at the end.
        io::copy(&mut from.take(PADDING_MAX), &mut io::sink()).map(drop).map_err(unreadable)
    }

    /// Counts an entry of a tar archive. Even one that is skipped must be decompressed.
    fn check_entry(&mut self, name: &str, size: u64) -> Result<(), Failure> {
        refuse_log(name)?;
        self.archived = self.archived.saturating_add(size);
        if self.archived > ARCHIVE_MAX {
            let most = ARCHIVE_MAX >> 30;
            return Err(bad(format!(
                "the archive holds more than {most} GiB: unpack the database"
            )));
        }
        Ok(())
    }

    fn in_zip(&mut self, file: File) -> Result<(), Failure> {
        let invalid = |why| bad(format!("invalid zip file: {why}"));
        let mut archive = zip::ZipArchive::new(file).map_err(invalid)?;
        archive.file_names().try_for_each(refuse_log)?;
        let mut entries = Vec::from_iter(0..archive.len());
        entries.sort_by_cached_key(|at| archive.by_index_raw(*at).map_or(0, |entry| entry.size()));
        for at in entries.into_iter().rev() {
            let largest = self.found.clone();
            let name = archive.name_for_index(at).unwrap_or_default().to_owned();
            let read = archive
                .by_index(at)
                .map_err(invalid)
                .and_then(|mut entry| self.in_stream(&mut entry, Some(&name), 1));
            match (read, largest) {
                // Smaller entries are read only to warn of newer data.
                (Err(Failure { text, .. }), Some(largest)) => {
                    self.noticed.warning = Some(format!(
                        "the largest database is {largest:?}, but {name:?} may be newer: {text}"
                    ));
                }
                (read, _) => read?,
            }
        }
        Ok(())
    }

    fn copy(&mut self, from: &mut dyn Read, name: &str, declared: u64) -> Result<(), Failure> {
        if let Some(first) = &self.found {
            return Err(bad(format!(
                "the archive has several databases, such as {first:?} and {name:?}: unpack one"
            )));
        }
        self.found = Some(name.into());
        let unwritable = |why: io::Error| disk_failed(&why, "copying the file");
        let mut to = File::create_new(self.to).map_err(unwritable)?;
        let mut size = 0;
        loop {
            let chunk = next_chunk(from)?;
            size += chunk.len() as u64;
            if size.max(declared) > self.room {
                let text = format!(
                    "the snapshot is larger than the {} MB that may be used",
                    self.room / 1_000_000
                );
                return Err(Failure { kind: FailureKind::NoSpace, text });
            } else if size > declared + PADDING_MAX {
                return Err(bad(format!(
                    "the file is much longer than the {declared} bytes of its database"
                )));
            } else if chunk.is_empty() {
                return Ok(());
            }
            // chunks end at the borders of pages, where no key begins
            self.noticed.is_kubernetes = self.noticed.is_kubernetes
                || chunk.windows(KUBERNETES.len()).any(|it| it == KUBERNETES);
            to.write_all(&chunk).map_err(unwritable)?;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROOM: u64 = 1 << 30;

    /// A header that declares this many pages, a key, and 64 pages in all.
    fn database(pages: u64, key: &[u8]) -> Vec<u8> {
        let numbers = [0xED0C_DAED_u32, 2, 4096].map(u32::to_le_bytes).concat();
        let mut file = [&[0; 16][..], &numbers, &[0; 28], &pages.to_le_bytes(), key].concat();
        file.resize(64 * 4096, 0);
        file
    }

    fn all_of(mut encoder: impl Read) -> Vec<u8> {
        let mut packed = Vec::new();
        encoder.read_to_end(&mut packed).expect("written to memory");
        packed
    }

    fn gzip(bytes: &[u8]) -> Vec<u8> {
        all_of(flate2::read::GzEncoder::new(bytes, flate2::Compression::fast()))
    }

    fn tar(entries: &[&[u8]]) -> Vec<u8> {
        let mut archive = tar::Builder::new(Vec::new());
        for (at, bytes) in entries.iter().enumerate() {
            let mut header = tar::Header::new_gnu();
            header.set_size(bytes.len() as u64);
            archive.append_data(&mut header, format!("backup/{at}"), *bytes).expect("added");
        }
        archive.into_inner().expect("written to memory")
    }

    fn zip(entries: &[&[u8]]) -> Vec<u8> {
        let mut archive = zip::ZipWriter::new(io::Cursor::new(Vec::new()));
        for (at, bytes) in entries.iter().enumerate() {
            archive.start_file(at, zip::write::SimpleFileOptions::default()).expect("added");
            archive.write_all(bytes).expect("written to memory");
        }
        archive.finish().expect("written to memory").into_inner()
    }

    /// The result, and what was written.
    fn unpacked(file: &[u8]) -> (Result<Unpacked, Failure>, Vec<u8>) {
        let dir = tempfile::tempdir().expect("a scratch directory");
        let [from, to] = ["from", "to"].map(|name| dir.path().join(name));
        std::fs::write(&from, file).expect("written");
        (unpack(&from, &to, ROOM), std::fs::read(&to).unwrap_or_default())
    }

    #[test]
    fn all_formats_give_the_same_bytes() {
        let plain = &database(64, b"/registry/pods/a")[..];
        let larger = &vec![1; 1 << 20][..];
        let files = [
            plain.to_vec(),
            gzip(plain),
            gzip(&gzip(plain)),
            zstd::encode_all(plain, 1).expect("written to memory"),
            all_of(liblzma::read::XzEncoder::new(plain, 1)),
            all_of(bzip2::read::BzEncoder::new(plain, bzip2::Compression::fast())),
            zip(&[b"{}", plain, larger]),
            gzip(&tar(&[larger, plain, &gzip(&tar(&[b"ca.crt"])), &zip(&[b"{}"])])),
            tar(&[&gzip(plain)]),
        ];
        for (at, file) in files.iter().enumerate() {
            let (result, written) = unpacked(file);
            assert!(result.is_ok_and(|it| it.is_kubernetes && it.warning.is_none()), "{at}");
            assert!(written == plain, "{at}");
        }
        assert!(unpacked(&database(64, b"/app/")).0.is_ok_and(|it| !it.is_kubernetes));
    }

    #[test]
    fn the_largest_database_of_a_zip_file_is_used_with_a_warning_of_what_may_be_newer() {
        let [small, large] = [database(64, b"a"), [database(64, b"b"), vec![0; 32]].concat()];
        let mut log = tar::Builder::new(Vec::new());
        let (mut header, name) = (tar::Header::new_gnu(), "0000000000000001-00000000000000af.wal");
        header.set_size(0);
        log.append_data(&mut header, name, io::empty()).expect("added");
        for (other, cause) in [
            (&small[..], "several databases"),
            (&gzip(&small)[..30], "can't be read"),
            (&log.into_inner().expect("written to memory"), "etcd's log"),
        ] {
            let (result, written) = unpacked(&zip(&[other, &large]));
            let warning = result.expect(cause).warning.expect(cause);
            assert!(written == large && warning.contains(cause), "{warning}");
            assert!(warning.contains(r#"is "1", but "0""#), "{warning}");
        }
    }

    #[test]
    fn a_bad_file_is_refused_with_its_cause_before_much_is_written() {
        let plain = database(64, KUBERNETES);
        let packed = gzip(&tar(&[&plain]));
        let gigabyte_of_zeros = gzip(&vec![0; 1 << 20]).repeat(1024);
        let whole = plain.len();
        let beside = |name: &str, size: u64| {
            let mut header = tar::Header::new_gnu();
            header.set_path(name).expect("a short name");
            header.set_size(size);
            header.set_cksum();
            [header.as_bytes(), &tar(&[&plain])[..]].concat()
        };
        let cases: [(&[u8], &str, usize); 11] = [
            (&beside("member/wal/0000000000000001-00000000000000af.wal", 0), "etcd's log", 0),
            (&beside("images", ARCHIVE_MAX + 1), "more than 100 GiB", 0),
            (b"", "no etcd database", 0),
            (&gigabyte_of_zeros, "no etcd database", 0),
            (&database(ROOM, b""), "larger than", 0),
            (b"PK\x03\x04cut", "invalid zip", 0),
            (b"\x04\x22\x4d\x18", "packed with lz4", 0),
            (&gzip(&gzip(&gzip(&packed))), "more than 4 times", 0),
            (&packed[..packed.len() - 6], "can't be read", whole),
            (&tar(&[&plain, &plain]), r#""backup/0" and "backup/1""#, whole),
            (&[&gzip(&plain)[..], &gigabyte_of_zeros].concat(), "much longer", 65 << 20),
        ];
        for (file, cause, most) in cases {
            let (result, written) = unpacked(file);
            let failure = result.expect_err(cause);
            assert!(failure.text.contains(cause) && written.len() <= most, "{cause}: {failure:?}");
        }
    }
}
