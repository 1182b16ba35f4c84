//! Compresses the blocks of a pack into one stream, which may also be encrypted, and decodes them again.
//!
//! If decoding fails, the error tells apart damaged data, a missing key and a failing disk. A damaged or
//! malicious object can neither fill the disk nor the memory: no more bytes are decoded than the pack's index
//! lists, and no frame may use a window above [`WINDOW_LOG`].

use super::keys::{SnapshotDecryptError, SnapshotKeys};
use age::stream::{StreamReader, StreamWriter};
use agent_ports::sha256::Sha256;
use protocol::{cluster::Digest, pack::BlockEncoding};
use std::{
    cell::{Cell, RefCell},
    fs::File,
    io::{self, BufRead, BufReader, Read, Seek as _, Write},
    mem,
    rc::Rc,
    sync::{Arc, Mutex, PoisonError, Weak},
    time::Duration,
};
use zstd::stream::{read::Decoder, write::Encoder};

/// zstd's fastest regular level. It costs least for data that can't be compressed, which grows by 3 bytes in
/// 128 KiB.
const LEVEL: i32 = 1;
/// The largest window that a frame may use, as a power of two: 8 MiB. Frames of our level use less than 1
/// MiB.
const WINDOW_LOG: u32 = 23;

/// A buffer for encoded bytes, shared by the encoder that fills it and the upload that empties it.
#[derive(Clone, Debug, Default)]
struct SharedBuffer(Arc<Mutex<Vec<u8>>>);

impl Write for SharedBuffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Encodes the blocks of a pack.
pub(crate) struct BlockEncoder {
    stream: Stream,
    out: SharedBuffer,
}

enum Stream {
    Zstd(Encoder<'static, SharedBuffer>),
    Encrypted(Encoder<'static, StreamWriter<SharedBuffer>>),
    Ended(BlockEncoding),
}

impl BlockEncoder {
    /// An encoder that also encrypts if recipients are configured.
    pub(crate) fn new(keys: &SnapshotKeys) -> Result<Self, String> {
        let out = SharedBuffer::default();
        let stream = if keys.encrypts() {
            let writer = keys.encrypting_writer(out.clone())?;
            Stream::Encrypted(Encoder::new(writer, LEVEL).map_err(|error| failed(&error))?)
        } else {
            Stream::Zstd(Encoder::new(out.clone(), LEVEL).map_err(|error| failed(&error))?)
        };
        Ok(Self { stream, out })
    }

    /// How the blocks are stored.
    pub(crate) const fn stored(&self) -> BlockEncoding {
        match &self.stream {
            Stream::Zstd(_) => BlockEncoding::Zstd,
            Stream::Encrypted(_) => BlockEncoding::SealedZstd,
            Stream::Ended(stored) => *stored,
        }
    }

    /// Encodes more blocks.
    pub(crate) fn write(&mut self, bytes: &[u8]) -> Result<(), String> {
        let written = match &mut self.stream {
            Stream::Zstd(encoder) => encoder.write_all(bytes),
            Stream::Encrypted(encoder) => encoder.write_all(bytes),
            Stream::Ended(_) => Err(io::Error::other("the stream has ended")),
        };
        written.map_err(|error| failed(&error))
    }

    /// Finishes the stream after the last block.
    pub(crate) fn end(&mut self) -> Result<(), String> {
        let stored = self.stored();
        let ended = match mem::replace(&mut self.stream, Stream::Ended(stored)) {
            Stream::Zstd(encoder) => encoder.finish().map(drop),
            Stream::Encrypted(encoder) => encoder.finish().and_then(StreamWriter::finish).map(drop),
            Stream::Ended(_) => Ok(()),
        };
        ended.map_err(|error| failed(&error))
    }

    /// Moves the bytes that were encoded so far to the end of `into`.
    pub(crate) fn take(&self, into: &mut Vec<u8>) {
        into.append(&mut self.out.0.lock().unwrap_or_else(PoisonError::into_inner));
    }
}

fn failed(error: &io::Error) -> String {
    format!("encoding the blocks: {error}")
}

/// Why blocks could not be decoded.
#[derive(Debug)]
pub(crate) enum BlockError {
    /// They are not what the pack's index describes.
    Damaged(String),
    /// They are encrypted for a key that this machine lacks. They may be good.
    NoKey(&'static str),
    /// The local disk failed.
    Disk(io::Error),
}

/// What happened while stored bytes were read. The decoders do not pass it on.
#[derive(Default)]
struct ReadState {
    /// The disk failed.
    failed: Cell<bool>,
    sha256: RefCell<Sha256>,
}

/// How often a file that is being downloaded is checked for more bytes.
pub(crate) const GROWTH_POLL: Duration = Duration::from_millis(20);

/// Reads the stored bytes of the blocks.
struct Source {
    file: io::Take<File>,
    download: Weak<()>,
    read_state: Rc<ReadState>,
}

impl Read for Source {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let read = loop {
            let may_grow = self.download.strong_count() > 0 && self.file.limit() > 0;
            match self.file.read(into).inspect_err(|_| self.read_state.failed.set(true))? {
                0 if may_grow => std::thread::sleep(GROWTH_POLL),
                read => break read,
            }
        };
        self.read_state.sha256.borrow_mut().update(&into[..read]);
        Ok(read)
    }
}

type Raw = BufReader<Source>;

enum Decoding {
    Plain(Raw),
    Zstd(Decoder<'static, Raw>),
    Encrypted(Decoder<'static, BufReader<StreamReader<Raw>>>),
}

/// Decodes the blocks of a pack.
pub(crate) struct BlockDecoder {
    stream: Decoding,
    read_state: Rc<ReadState>,
    sha256: Digest,
}

impl BlockDecoder {
    /// Opens the blocks, which are the first `length` bytes of `file` and have the digest `sha256`. The file may
    /// grow as long as `download` is alive.
    pub(crate) fn open(
        stored: BlockEncoding,
        (mut file, download): (File, Weak<()>),
        (length, sha256): (u64, &Digest),
        keys: &SnapshotKeys,
    ) -> Result<Self, BlockError> {
        let read_state = Rc::<ReadState>::default();
        let second_handle = file.try_clone().map_err(BlockError::Disk)?;
        let source = Source {
            file: second_handle.take(length),
            download,
            read_state: Rc::clone(&read_state),
        };
        let raw = BufReader::with_capacity(SnapshotKeys::header_max(), source);
        let stream = match stored {
            BlockEncoding::Plain => Decoding::Plain(raw),
            BlockEncoding::Zstd => Decoding::Zstd(decoder(raw)?),
            BlockEncoding::SealedZstd => match keys.decrypting_reader(raw) {
                Ok(stream) => Decoding::Encrypted(decoder(BufReader::new(stream))?),
                Err(_) if read_state.failed.get() => {
                    return Err(BlockError::Disk(io::Error::other(
                        "the downloaded file could not be read",
                    )));
                }
                Err(SnapshotDecryptError::Damaged(why)) => return Err(BlockError::Damaged(why)),
                Err(SnapshotDecryptError::NoKey) => {
                    file.rewind().map_err(BlockError::Disk)?;
                    return Err(why_not_opened(file.take(length), sha256, keys));
                }
            },
        };
        Ok(Self { stream, read_state, sha256: *sha256 })
    }

    /// Fills the buffer with decoded blocks.
    pub(crate) fn fill(&mut self, buffer: &mut [u8]) -> Result<(), BlockError> {
        let read = match &mut self.stream {
            Decoding::Plain(raw) => raw.read_exact(buffer),
            Decoding::Zstd(decoder) => decoder.read_exact(buffer),
            Decoding::Encrypted(decoder) => decoder.read_exact(buffer),
        };
        read.map_err(|error| self.decoding_error(error))
    }

    /// Checks after the last block that nothing follows and that the stored bytes have the right digest.
    pub(crate) fn end(mut self) -> Result<(), BlockError> {
        let more = match &mut self.stream {
            Decoding::Plain(raw) => raw.read(&mut [0]),
            Decoding::Zstd(decoder) => decoder.read(&mut [0]),
            Decoding::Encrypted(decoder) => decoder.read(&mut [0]),
        };
        if more.map_err(|error| self.decoding_error(error))? > 0 {
            return Err(BlockError::Damaged("more blocks than the index lists".into()));
        }
        let rest = match &mut self.stream {
            Decoding::Plain(raw) => raw.fill_buf().map(<[u8]>::len),
            Decoding::Zstd(decoder) => decoder.get_mut().fill_buf().map(<[u8]>::len),
            Decoding::Encrypted(decoder) => decoder.get_mut().fill_buf().map(<[u8]>::len),
        };
        if rest.map_err(|error| self.decoding_error(error))? > 0 {
            return Err(BlockError::Damaged("unexpected data after the last block".into()));
        }
        // a flipped bit in a frame may leave the decoded bytes unchanged, so the stored bytes are checked too
        let found = self.read_state.sha256.take().digest();
        if found == self.sha256 { Ok(()) } else { Err(other_digest()) }
    }

    fn decoding_error(&self, error: io::Error) -> BlockError {
        if self.read_state.failed.get() {
            return BlockError::Disk(error);
        }
        if error.kind() == io::ErrorKind::UnexpectedEof {
            return BlockError::Damaged("fewer blocks than the index lists".into());
        }
        BlockError::Damaged(format!("decoding failed: {error}"))
    }
}

/// Why no key opens the blocks. A damaged header looks like one for another key, so the digest decides.
fn why_not_opened(stored: impl Read, sha256: &Digest, keys: &SnapshotKeys) -> BlockError {
    match digest_of(stored) {
        Err(error) => BlockError::Disk(error),
        Ok(found) if found != *sha256 => other_digest(),
        Ok(_) if keys.can_decrypt() => {
            BlockError::NoKey("encrypted for a key that is not in REQUORUM_SNAPSHOT_IDENTITY_FILE")
        }
        Ok(_) => BlockError::NoKey("encrypted, and REQUORUM_SNAPSHOT_IDENTITY_FILE is not set"),
    }
}

fn other_digest() -> BlockError {
    BlockError::Damaged("block checksum does not match the index".into())
}

fn decoder<R: BufRead>(raw: R) -> Result<Decoder<'static, R>, BlockError> {
    let made = Decoder::with_buffer(raw).map(Decoder::single_frame);
    let bounded = made.and_then(|mut made| made.window_log_max(WINDOW_LOG).map(|()| made));
    bounded.map_err(BlockError::Disk) // nothing was read yet, so the data is not at fault
}

fn digest_of(mut file: impl Read) -> io::Result<Digest> {
    let mut sha256 = Sha256::default();
    io::copy(&mut file, &mut sha256)?;
    Ok(sha256.digest())
}

#[cfg(test)]
mod tests;
