//! Stores the bytes of objects: small ones in memory, large ones in files.
//!
//! In: request bodies. Out: [`Piece`]s, which several objects can share and which can be read in ranges. A
//! file is removed when no object and no reader needs it any more. One thread writes or reads each file
//! from beginning to end, so that the server takes little time from the save that is measured beside it.

use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use s3s::crypto::{Checksum as _, Crc32};
use std::{
    fs::File,
    io::{self, Read as _, Seek as _, SeekFrom, Write as _},
    ops::Range,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};
use tokio::{
    sync::mpsc,
    task::{JoinHandle, spawn_blocking},
};

/// Bytes of the largest body that is kept in memory.
const MEMORY_MAX: usize = 256 << 10;
/// Bytes of a file that are returned at a time.
const CHUNK: u64 = 256 << 10;
/// Chunks in the queue between a thread and the request.
const AHEAD: usize = 4;

/// A directory for bodies. Another process can't use its files.
#[derive(Debug)]
pub struct Files {
    dir: PathBuf,
    next: AtomicU64,
    /// Bytes of the largest body that is kept in memory.
    memory_max: usize,
}

/// The bytes of one request body or part.
#[derive(Clone, Debug)]
pub struct Piece {
    /// Their number.
    pub size: u64,
    /// Their CRC32.
    pub crc32: [u8; 4],
    place: Place,
}

#[derive(Clone, Debug)]
enum Place {
    Memory(Vec<Bytes>),
    File(Arc<OwnFile>),
}

#[derive(Debug)]
struct OwnFile(PathBuf);

impl Drop for OwnFile {
    fn drop(&mut self) {
        // Nothing else is needed if this fails, because the whole directory is deleted later.
        let _ = std::fs::remove_file(&self.0);
    }
}

impl Files {
    /// Stores large bodies below `dir`, which must exist.
    pub const fn new(dir: PathBuf) -> Self {
        Self { dir, next: AtomicU64::new(0), memory_max: MEMORY_MAX }
    }

    /// Keeps bodies of any size in memory. So no thread is involved, and simulated runs are reproducible.
    pub const fn in_memory() -> Self {
        Self { dir: PathBuf::new(), next: AtomicU64::new(0), memory_max: usize::MAX }
    }

    /// Receives a body.
    pub async fn receive<E>(
        &self,
        mut body: impl Stream<Item = Result<Bytes, E>> + Unpin,
    ) -> io::Result<Piece>
    where
        E: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let mut crc32 = Crc32::new();
        let (mut small, mut held) = (Vec::new(), 0);
        let mut large: Option<Writing> = None;
        let mut size = 0;
        while let Some(chunk) = body.next().await {
            let chunk = chunk.map_err(io::Error::other)?;
            crc32.update(&chunk);
            size += chunk.len() as u64;
            if let Some(writing) = &large {
                writing.take(chunk).await;
                continue;
            }
            held += chunk.len();
            small.push(chunk);
            if held > self.memory_max {
                let writing = Writing::begin(self.new_path());
                for chunk in small.drain(..) {
                    writing.take(chunk).await;
                }
                large = Some(writing);
            }
        }
        let place = match large {
            None => Place::Memory(small),
            Some(writing) => Place::File(Arc::new(writing.end().await?)),
        };
        Ok(Piece { size, crc32: crc32.finalize(), place })
    }

    fn new_path(&self) -> PathBuf {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        self.dir.join(format!("body-{number}"))
    }
}

/// A body that is being written to a file. A thread writes what has arrived while more arrives. If the body
/// is not completed, the file is removed.
struct Writing {
    to: mpsc::Sender<Bytes>,
    written: JoinHandle<io::Result<OwnFile>>,
}

impl Writing {
    fn begin(path: PathBuf) -> Self {
        let (to, mut from) = mpsc::channel::<Bytes>(AHEAD);
        let written = spawn_blocking(move || {
            let mut file = File::create(&path)?;
            let own = OwnFile(path);
            while let Some(chunk) = from.blocking_recv() {
                file.write_all(&chunk)?;
            }
            Ok(own)
        });
        Self { to, written }
    }

    /// Queues a chunk. `end` reports if it could not be written.
    async fn take(&self, chunk: Bytes) {
        let _ = self.to.send(chunk).await;
    }

    async fn end(self) -> io::Result<OwnFile> {
        drop(self.to);
        self.written.await.map_err(io::Error::other)?
    }
}

/// Reads the bytes `range` of these pieces, which are joined in their order.
pub fn read(
    pieces: &[Piece],
    range: Range<u64>,
) -> impl Stream<Item = io::Result<Bytes>> + Send + Sync + 'static + use<> {
    let mut parts = Vec::new();
    let mut start = 0;
    for piece in pieces {
        let from = range.start.clamp(start, start + piece.size) - start;
        let to = range.end.clamp(start, start + piece.size) - start;
        if from < to {
            parts.push((piece.place.clone(), from..to));
        }
        start += piece.size;
    }
    stream::iter(parts).flat_map(|(place, range)| chunks(place, range))
}

/// Reads a range of one piece in chunks.
fn chunks(
    place: Place,
    range: Range<u64>,
) -> impl Stream<Item = io::Result<Bytes>> + Send + Sync + 'static {
    match place {
        Place::Memory(held) => stream::iter(cut(&held, &range).map(Ok)).left_stream(),
        Place::File(own) => {
            let (to, mut from) = mpsc::channel(AHEAD);
            spawn_blocking(move || {
                // if this can't be sent, nobody reads the object any more
                let _ = hand_out(&own, range, &to).map_err(|error| to.blocking_send(Err(error)));
            });
            stream::poll_fn(move |context| from.poll_recv(context)).right_stream()
        }
    }
}

/// The bytes `range` of chunks that are joined in their order.
fn cut(held: &[Bytes], range: &Range<u64>) -> impl Iterator<Item = Bytes> + use<> {
    let (mut found, mut start) = (Vec::new(), 0);
    for chunk in held {
        let end = start + chunk.len() as u64;
        let within = |at: u64| usize::try_from(at.clamp(start, end) - start).unwrap_or(chunk.len());
        let part = chunk.slice(within(range.start)..within(range.end));
        if !part.is_empty() {
            found.push(part);
        }
        start = end;
    }
    found.into_iter()
}

/// Sends the bytes `range` of a file in chunks, until nobody receives them any more.
fn hand_out(
    own: &OwnFile,
    range: Range<u64>,
    to: &mpsc::Sender<io::Result<Bytes>>,
) -> io::Result<()> {
    let mut file = File::open(&own.0)?;
    file.seek(SeekFrom::Start(range.start))?;
    let mut left = range.end - range.start;
    while left > 0 {
        let mut bytes = Vec::with_capacity(usize::try_from(CHUNK).map_err(io::Error::other)?);
        let read = (&mut file).take(left.min(CHUNK)).read_to_end(&mut bytes)? as u64;
        if read == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        left -= read;
        if to.blocking_send(Ok(bytes.into())).is_err() {
            return Ok(());
        }
    }
    Ok(())
}

/// A CRC32 in base64, as the protocol has it.
pub(super) fn checksum(piece: &Piece) -> String {
    const DIGITS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let bits = u64::from(u32::from_be_bytes(piece.crc32)) << 4; // 36 bits: six digits
    let digit = |at: u32| char::from(DIGITS[(bits >> (30 - 6 * at) & 63) as usize]);
    (0..6).map(digit).chain("==".chars()).collect()
}
