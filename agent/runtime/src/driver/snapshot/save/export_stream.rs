//! Renews `snapshot.db` from the stream that a save reads, if the save stores no plain file to copy.
//!
//! Whether a snapshot is doubtful is known only after its last byte. So the upload runs beside the save, and is
//! completed only once the save approves it. If the upload fails, the save continues.

use super::export::{DIGEST, ExportTarget, own_snapshot_line};
use agent_ports::{
    chunk_source::{ChunkSource, SizeAndDigest},
    etcd::{SnapshotStream, StreamFacts},
    object_store::{PutOutcome, StoreError},
};
use async_trait::async_trait;
use protocol::{cluster::Digest, wire::Keys};
use tokio::sync::mpsc;

/// How many chunks may wait for the upload.
const WAITING_MAX: usize = 8;

enum Piece {
    Chunk(Vec<u8>),
    /// All chunks were sent, and the snapshot may be exported.
    Approved(SizeAndDigest),
}

/// The save's side. If it is dropped without approval, the upload is aborted.
pub(crate) struct ExportCopy {
    to: mpsc::Sender<Piece>,
    /// Size and digest of the stream, once it has ended without an error.
    whole: Option<SizeAndDigest>,
}

impl ExportCopy {
    /// Lets the upload replace `snapshot.db`.
    pub(crate) async fn approve(self) {
        if let Some(whole) = self.whole {
            drop(self.to.send(Piece::Approved(whole)).await); // the upload reports its own failure
        }
    }
}

/// A snapshot whose chunks are also passed to an export.
pub(crate) struct CopiedStream<'a, S> {
    pub(crate) source: S,
    pub(crate) copy: Option<&'a mut ExportCopy>,
}

#[async_trait]
impl<S: ChunkSource> ChunkSource for CopiedStream<'_, S> {
    async fn next(&mut self, into: &mut Vec<u8>) -> Result<bool, String> {
        let from = into.len();
        let more = self.source.next(into).await?;
        if let Some(copy) = &mut self.copy {
            drop(copy.to.send(Piece::Chunk(into[from..].to_vec())).await); // the upload reports its own failure
            copy.whole = (!more).then(|| self.source.size_and_digest());
        }
        Ok(more)
    }

    fn size_and_digest(&self) -> SizeAndDigest {
        self.source.size_and_digest()
    }
}

impl<S: SnapshotStream> SnapshotStream for CopiedStream<'_, S> {
    fn stream_facts(&self) -> Option<StreamFacts> {
        self.source.stream_facts()
    }

    fn database_size(&self) -> u64 {
        self.source.database_size()
    }
}

/// The upload's side.
struct ReceivedChunks<'a> {
    from: mpsc::Receiver<Piece>,
    target: ExportTarget<'a>,
    /// The last bytes so far.
    end: Vec<u8>,
    whole: SizeAndDigest,
    spares_foreign: bool,
}

#[async_trait]
impl ChunkSource for ReceivedChunks<'_> {
    async fn next(&mut self, into: &mut Vec<u8>) -> Result<bool, String> {
        match self.from.recv().await.ok_or("the snapshot is incomplete or doubtful")? {
            Piece::Chunk(chunk) => {
                let last = |bytes: &[u8]| bytes.len().saturating_sub(DIGEST as usize);
                self.end.extend_from_slice(&chunk[last(&chunk)..]);
                self.end.drain(..last(&self.end));
                into.extend_from_slice(&chunk);
                Ok(true)
            }
            Piece::Approved(whole) => {
                self.whole = whole;
                if self.spares_foreign {
                    // before the upload is completed, because the answer to that may be lost
                    let recorded = self.target.record(&own_snapshot_line(&self.end)).await;
                    recorded.map_err(|error| error.to_string())?;
                }
                Ok(false)
            }
        }
    }

    fn size_and_digest(&self) -> SizeAndDigest {
        self.whole
    }
}

/// Prepares an export. The future uploads what the copy is given, and must run beside the save. A file of another
/// cluster is copied aside here, because etcd's stream should not wait for that.
pub(crate) async fn begin(
    target: ExportTarget<'_>,
    spares_foreign: bool,
) -> (ExportCopy, impl Future<Output = Result<(), StoreError>>) {
    let key = Keys::exported_snapshot(target.prefix);
    let over = target.keep_foreign_file(&key, u64::MAX, spares_foreign).await;
    let (to, from) = mpsc::channel(WAITING_MAX);
    let upload = async move {
        let whole = SizeAndDigest { size: 0, sha256: Digest::of(b"") };
        let mut chunks = ReceivedChunks { from, target, end: Vec::new(), whole, spares_foreign };
        match target.store.replace(&key, &mut chunks, over?.as_deref()).await? {
            PutOutcome::Done { etag } => target.record(&etag).await,
            PutOutcome::Conflict => Err(StoreError::Unavailable(format!(
                "another process replaced {key} during the export; its file stays until the next export"
            ))),
        }
    };
    (ExportCopy { to, whole: None }, upload)
}
