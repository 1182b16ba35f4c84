//! Reads a file in chunks, or writes one, and hashes the bytes meanwhile. Empties a large one.

use crate::{
    chunk_source::{ChunkSource, SizeAndDigest},
    object_store::StoreError,
    sha256::Sha256,
};
use async_trait::async_trait;
use bytes::Bytes;
use rustix::{fs::FallocateFlags, io::Errno};
use std::{
    fs::File,
    io::{self, Write as _},
    path::{Path, PathBuf},
    sync::mpsc::sync_channel,
    thread,
};
use tokio::{
    io::AsyncReadExt as _,
    sync::mpsc,
    task::{JoinError, JoinHandle},
};

/// Bytes read at once.
const CHUNK_SIZE: usize = 1 << 20;

/// A file that is read from its beginning. It must not change meanwhile.
#[derive(Debug)]
pub struct LocalFile {
    file: tokio::fs::File,
    path: PathBuf,
    buffer: Vec<u8>,
    running_hash: RunningHash,
}

impl LocalFile {
    /// Opens a file.
    pub async fn open(path: &Path) -> Result<Self, String> {
        let file = tokio::fs::File::open(path).await;
        let file = file.map_err(|error| unreadable(path, &error))?;
        let (buffer, running_hash) = (vec![0; CHUNK_SIZE], RunningHash::default());
        Ok(Self { file, path: path.to_owned(), buffer, running_hash })
    }
}

/// The part of the names of scratch files by which those of a killed process are found. It has the form of the first
/// group of a UUID, because an agent that starts removes only files that are named by one.
pub fn owner_tag(pid: u32) -> String {
    format!("{pid:08x}-")
}

/// Empties a file that is about to be removed, piece by piece. Freeing a GB at once holds up other syncs on the disk for
/// a tenth of a second.
pub async fn empty_gradually(path: &Path) {
    const PIECE: u64 = 4 << 20;
    let emptied = async {
        let file = tokio::fs::File::options().write(true).open(path).await?;
        for pieces in (0..file.metadata().await?.len() / PIECE).rev() {
            file.set_len(pieces * PIECE).await?;
            file.sync_data().await?;
        }
        io::Result::Ok(())
    };
    drop(emptied.await); // its removal frees the rest
}

fn unreadable(path: &Path, error: &io::Error) -> String {
    format!("reading {}: {error}", path.display())
}

#[async_trait]
impl ChunkSource for LocalFile {
    async fn next(&mut self, into: &mut Vec<u8>) -> Result<bool, String> {
        let read = self.file.read(&mut self.buffer).await;
        let read = read.map_err(|error| unreadable(&self.path, &error))?;
        let chunk = &self.buffer[..read];
        self.running_hash.take(chunk);
        into.extend_from_slice(chunk);
        Ok(read > 0)
    }

    fn size_and_digest(&self) -> SizeAndDigest {
        self.running_hash.moved()
    }
}

/// Hash and size of the bytes so far.
#[derive(Debug, Default)]
struct RunningHash {
    sha256: Sha256,
    size: u64,
}

impl RunningHash {
    fn take(&mut self, bytes: &[u8]) {
        self.sha256.update(bytes);
        self.size += bytes.len() as u64;
    }

    fn moved(&self) -> SizeAndDigest {
        SizeAndDigest { size: self.size, sha256: self.sha256.digest() }
    }
}

/// Hashes bytes, and optionally writes them to a new file. Hashing and writing run in threads of their own, while the
/// next chunks are received.
#[derive(Debug)]
pub struct FileWriter {
    to: mpsc::Sender<Bytes>,
    written_file: JoinHandle<Result<SizeAndDigest, StoreError>>,
    file: Option<PathBuf>,
}

impl FileWriter {
    /// Hashes the bytes, and does not store them.
    pub fn hash_only() -> Self {
        Self::begin(None)
    }

    /// A file of `size` bytes that must not exist yet. Its space is reserved first: a full disk is noticed at
    /// once, and the file is contiguous on the disk.
    pub async fn at(path: &Path, size: Option<u64>) -> Result<Self, StoreError> {
        // Create the file here: the blocking thread could do so after a cancelled download has cleaned up.
        let file = File::options().write(true).create_new(true).open(path);
        let (file, place) = (file.map_err(|error| unwritable(path, &error))?, path.to_owned());
        let made = tokio::task::spawn_blocking(move || {
            match size.map_or(Ok(()), |size| preallocate(&file, size)) {
                Ok(()) => Ok((file, place)),
                Err(error) => {
                    drop(std::fs::remove_file(&place)); // it is empty; the error says more
                    Err(unwritable(&place, &error))
                }
            }
        });
        Ok(Self::begin(Some(made.await.map_err(|error| ended(&error))??)))
    }

    fn begin(file: Option<(File, PathBuf)>) -> Self {
        let path = file.as_ref().map(|(_, path)| path.clone());
        let (to, from) = mpsc::channel(1);
        let written_file = tokio::task::spawn_blocking(move || write_chunks(from, file));
        Self { to, written_file, file: path }
    }

    /// Takes the next chunk. If the file can't be written, [`Self::finish`] returns the reason.
    pub async fn take(&mut self, chunk: Bytes) -> Result<(), StoreError> {
        let stopped = || StoreError::Local("the file is no longer being written".to_owned());
        self.to.send(chunk).await.map_err(|_| stopped())
    }

    /// Size and digest of all bytes. If `read` is an error, the data is incomplete, and the file is removed.
    pub async fn finish(self, read: Result<(), StoreError>) -> Result<SizeAndDigest, StoreError> {
        drop(self.to);
        let written_file = self.written_file.await.unwrap_or_else(|error| Err(ended(&error)));
        // a disk error takes precedence, because it also makes `take` fail
        let written_file = written_file.and_then(|moved| read.map(|()| moved));
        if let (Err(_), Some(path)) = (&written_file, &self.file) {
            // Half a file is useless. If it can't be removed, that is no worse than the error itself.
            let _ = tokio::fs::remove_file(path).await;
        }
        written_file
    }
}

/// Hashes the chunks in one thread and writes them in another, so a restore waits for the slower of the two, not for
/// the sum. A preallocated file is truncated to its real size.
fn write_chunks(
    mut from: mpsc::Receiver<Bytes>,
    file: Option<(File, PathBuf)>,
) -> Result<SizeAndDigest, StoreError> {
    let (to, chunks) = sync_channel::<Bytes>(1);
    let moved = thread::scope(|scope| {
        let hashing = scope.spawn(move || {
            let mut running_hash = RunningHash::default();
            chunks.iter().for_each(|chunk| running_hash.take(&chunk));
            running_hash.moved()
        });
        let written = (|| {
            while let Some(chunk) = from.blocking_recv() {
                // the hashing thread receives until the channel is closed
                let _ = to.send(chunk.clone());
                if let Some((mut file, path)) = file.as_ref().map(|(file, path)| (file, path)) {
                    file.write_all(&chunk).map_err(|error| unwritable(path, &error))?;
                }
            }
            Ok(())
        })();
        drop(to);
        let running_hash = hashing.join();
        written.and_then(|()| {
            running_hash.map_err(|_| StoreError::Local("the hashing thread exited".into()))
        })
    })?;
    if let Some((file, path)) = &file {
        file.set_len(moved.size).map_err(|error| unwritable(path, &error))?;
    }
    Ok(moved)
}

/// Reserves space on the disk, if its file system can.
fn preallocate(file: &File, size: u64) -> io::Result<()> {
    // `KEEP_SIZE`, so that the file's length shows the download's progress
    match rustix::fs::fallocate(file, FallocateFlags::KEEP_SIZE, 0, size) {
        Err(Errno::OPNOTSUPP | Errno::NOSYS | Errno::INVAL) => Ok(()),
        taken => Ok(taken?),
    }
}

fn ended(error: &JoinError) -> StoreError {
    StoreError::Local(format!("the writer thread exited: {error}"))
}

/// Converts a local write error to a `StoreError`.
fn unwritable(path: &Path, error: &io::Error) -> StoreError {
    let sentence = format!("writing {}: {error}", path.display());
    if matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) {
        StoreError::NoSpace(sentence)
    } else {
        StoreError::Local(sentence)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_is_told_apart() {
        let full = io::Error::from(io::ErrorKind::StorageFull);
        assert!(matches!(unwritable(Path::new("x"), &full), StoreError::NoSpace(_)));
    }
}
