//! Makes a checked copy of the snapshot file with which a new cluster begins. The file may be packed with gzip or zip.

use super::{
    SnapshotStore,
    foreign_file::{NO_REVISION, append, packer},
    temporary_file::TemporaryFile,
};
use crate::driver::failures::{bad, disk_failed, unavailable};
use protocol::{
    cluster::Digest,
    event::{Failure, FailureKind},
    version::EtcdVersion,
};
use std::{
    fs::File,
    io::{self, Read, Write as _},
    path::Path,
};

/// The largest file that is unpacked, ten times the largest database that etcd recommends.
const BYTES_MAX: u64 = 80 << 30;
/// The beginning of the keys of Kubernetes.
const KUBERNETES: &[u8] = b"/registry/";
/// A database is a multiple of this size. The rest of a snapshot file is its digest.
const SECTOR: u64 = 512;

/// A plain snapshot file that ends with its own digest.
pub struct ImportedFile {
    /// The copy.
    pub file: TemporaryFile,
    /// Its digest.
    pub sha256: Digest,
    /// Its revision.
    pub revision: u64,
    /// The oldest etcd that can open it, if the database says so.
    pub min_etcd: Option<EtcdVersion>,
    /// It seems to hold the objects of Kubernetes.
    pub is_kubernetes: bool,
}

impl SnapshotStore {
    /// Copies or unpacks a file into the scratch directory, and checks it with etcd's tools.
    pub async fn import(&self, from: &Path) -> Result<ImportedFile, Failure> {
        let (file, _work) = (self.scratch(), self.begin_work("copies and checks the file", 0));
        // etcd may run on the same disk
        let room = self.ports.snapshots.free_space().map_or(BYTES_MAX, |free| free / 2);
        let (source, target) = (from.to_owned(), file.0.clone());
        let copy =
            tokio::task::spawn_blocking(move || unpack(&source, &target, room.min(BYTES_MAX)));
        let is_kubernetes = copy.await.map_err(unavailable)??;
        let inspected = self.ports.snapshots.inspect(&file.0).await?;
        if inspected.revision == 0 {
            return Err(bad(NO_REVISION));
        }
        let mut whole = self.hash_file(&file.0).await?;
        if !inspected.trailer_matches {
            if !whole.size.is_multiple_of(SECTOR) {
                return Err(bad("the file does not match its own sha256, so it is damaged"));
            }
            append(&file.0, &whole.sha256).map_err(|why| disk_failed(&why, "adding a digest"))?;
            whole = self.hash_file(&file.0).await?;
        }
        let (revision, min_etcd) = (inspected.revision, inspected.min_etcd);
        Ok(ImportedFile { file, sha256: whole.sha256, revision, min_etcd, is_kubernetes })
    }
}

/// Writes the plain content of `from`, at most `room` bytes. Returns whether it has [`KUBERNETES`] in it.
fn unpack(from: &Path, to: &Path, room: u64) -> Result<bool, Failure> {
    let unreadable = |why: io::Error| bad(format!("the file can't be read: {why}"));
    let file = File::open(from).map_err(unreadable)?;
    match packer(from).map_err(unreadable)? {
        None => copy(file, to, room),
        Some("gzip") => copy(flate2::read::MultiGzDecoder::new(file), to, room),
        Some("zip") => {
            let invalid = |why| bad(format!("invalid zip file: {why}"));
            let mut archive = zip::ZipArchive::new(file).map_err(invalid)?;
            // RKE stores its cluster state beside the snapshot
            let entries = 0..archive.len();
            let size = |at: &usize| archive.by_index_raw(*at).map_or(0, |entry| entry.size());
            let largest = entries.max_by_key(size).unwrap_or(0);
            copy(archive.by_index(largest).map_err(invalid)?, to, room)
        }
        Some(other) => Err(bad(format!("the file is packed with {other}: unpack it first"))),
    }
    .and_then(|found| match packer(to).map_err(unreadable)? {
        Some(inner) => Err(bad(format!("the file is also packed with {inner}: unpack it first"))),
        None => Ok(found),
    })
}

fn copy(mut from: impl Read, to: &Path, room: u64) -> Result<bool, Failure> {
    let unwritable = |why: io::Error| disk_failed(&why, "copying the file");
    let mut to = File::create_new(to).map_err(unwritable)?;
    let (mut chunk, mut size, mut found) = (Vec::new(), 0, false);
    loop {
        chunk.clear();
        let read = from.by_ref().take(1 << 20).read_to_end(&mut chunk);
        size +=
            read.map_err(|why| bad(format!("the file can't be read to its end: {why}")))? as u64;
        if chunk.is_empty() {
            return Ok(found);
        }
        if size > room {
            let text =
                format!("the snapshot is larger than the {} MB that may be used", room / 1_000_000);
            return Err(Failure { kind: FailureKind::NoSpace, text });
        }
        // chunks end at the borders of pages, where no key begins
        found = found || chunk.windows(KUBERNETES.len()).any(|bytes| bytes == KUBERNETES);
        to.write_all(&chunk).map_err(unwritable)?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zip::write::SimpleFileOptions;

    fn gzip(bytes: &[u8]) -> Vec<u8> {
        let mut packed = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        packed.write_all(bytes).expect("written to memory");
        packed.finish().expect("written to memory")
    }

    fn unpacked(file: &[u8], room: u64) -> Result<(Vec<u8>, bool), Failure> {
        let dir = tempfile::tempdir().expect("a scratch directory");
        let (from, to) = (dir.path().join("from"), dir.path().join("to"));
        std::fs::write(&from, file).expect("written");
        unpack(&from, &to, room).map(|found| (std::fs::read(&to).expect("read"), found))
    }

    #[test]
    fn plain_gzip_and_zip_files_give_the_same_bytes() {
        let plain = [&[0; 3 << 20][..], b"/registry/pods/a"].concat();
        let mut archive = zip::ZipWriter::new(io::Cursor::new(Vec::new()));
        for (name, bytes) in [("state.json", &b"{}"[..]), ("backup/snapshot", &plain)] {
            archive.start_file(name, SimpleFileOptions::default()).expect("written to memory");
            archive.write_all(bytes).expect("written to memory");
        }
        let archive = archive.finish().expect("written to memory").into_inner();
        for file in [plain.clone(), gzip(&plain), archive] {
            assert!(unpacked(&file, BYTES_MAX) == Ok((plain.clone(), true)));
        }
        assert_eq!(unpacked(b"\0\0/app/", BYTES_MAX).map(|(_, found)| found), Ok(false));
    }

    #[test]
    fn a_file_that_cannot_be_unpacked_is_refused_with_the_cause() {
        let packed = gzip(&[7; 5000]);
        let cases: [(&[u8], u64, &str); 5] = [
            (&packed[..packed.len() - 6], BYTES_MAX, "to its end"),
            (&packed, 4000, "larger than"),
            (&gzip(&packed), BYTES_MAX, "also packed with gzip"),
            (b"PK\x03\x04cut", BYTES_MAX, "invalid zip"),
            (b"BZh9", BYTES_MAX, "packed with bzip2"),
        ];
        for (file, room, cause) in cases {
            let failure = unpacked(file, room).expect_err(cause);
            assert!(failure.text.contains(cause), "{failure:?}");
        }
    }
}
