//! Uploads an object of a known size in one request, because S3 charges for each part of an upload.
//!
//! The bytes are not kept, so the request can't be repeated, and their CRC32 follows them as a trailer. A store that
//! does not know trailers may store them as data. So the object counts only if the answer has the right CRC32.

use crate::{
    aws::{BULK_OPERATION, errors::meaning},
    s3::{
        part_reuse::PartReuse,
        target::{PART, TargetObject, WriteCondition, bulk},
    },
};
use agent_ports::{chunk_source::ChunkSource, object_store::StoreError};
use aws_sdk_s3::primitives::ByteStream;
use aws_smithy_types::base64;
use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};
use tokio::{sync::mpsc, time::timeout};

/// Bytes that are passed to the request at once, at least.
const PIECE: usize = 1 << 20;

/// How an object above the size of a part is sent.
#[derive(Clone, Copy)]
pub(crate) enum UploadWay<'a> {
    /// With or without copies of equal parts.
    InParts(Option<&'a Arc<PartReuse>>),
    /// In parts only if it is too large to be held, and its size is unknown or the SDK is set to send no checksums.
    OneRequest,
}

impl UploadWay<'_> {
    /// An object below this size is held in memory and sent as a small one. With its copy in the request, twice the size
    /// of a part takes no more than the parts in flight.
    pub(crate) const fn held_bytes(self) -> usize {
        match self {
            Self::InParts(_) => PART,
            Self::OneRequest => 2 * PART,
        }
    }
}

/// The body of the request. It fails if its sender ends early.
struct Pieces {
    from: mpsc::Receiver<Bytes>,
    left: u64,
}

impl Body for Pieces {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        if self.left == 0 {
            return Poll::Ready(None);
        }
        let piece = ready!(self.from.poll_recv(context)).ok_or(io::ErrorKind::UnexpectedEof)?;
        self.left = self.left.saturating_sub(piece.len() as u64);
        Poll::Ready(Some(Ok(Frame::data(piece))))
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.left)
    }
}

impl TargetObject<'_> {
    /// Uploads `head` and all chunks, which are `size` bytes. Returns the object's ETag.
    pub(crate) async fn put_streamed(
        &self,
        head: Vec<u8>,
        chunks: &mut dyn ChunkSource,
        size: u64,
        condition: WriteCondition<'_>,
    ) -> Result<String, StoreError> {
        let (to, from) = mpsc::channel(2);
        let call = self
            .client
            .put_object()
            .bucket(self.bucket)
            .key(self.key)
            .set_if_none_match(condition.none_match())
            .set_if_match(condition.matches().map(ToOwned::to_owned))
            .set_server_side_encryption(self.encryption.algorithm())
            .set_ssekms_key_id(self.encryption.key())
            .body(ByteStream::from_body_1_x(Pieces { from, left: size }));
        let doing = self.doing("uploading in one request to");
        let send = async {
            let answer = call.customize().config_override(bulk()).send().await;
            answer.map_err(|error| meaning(&error, &doing))
        };
        // The SDK's timeouts end with the answer, which may come before the store has read all.
        let both =
            timeout(BULK_OPERATION, async { tokio::try_join!(feed(head, chunks, size, to), send) })
                .await;
        let (sent, answer) =
            both.map_err(|_| StoreError::Unavailable(format!("{doing}: timed out")))??;
        let is_confirmed = sent.is_some() && answer.checksum_crc32 == sent;
        let unconfirmed =
            || StoreError::Bad(format!("{doing}: the store did not confirm the checksum"));
        answer.e_tag.filter(|_| is_confirmed).ok_or_else(unconfirmed)
    }
}

/// Passes all bytes on, and returns their CRC32 as S3 writes it; `None`: the request has ended before. The last piece
/// waits for the end of the source, so that no object appears if the source fails there.
async fn feed(
    mut piece: Vec<u8>,
    chunks: &mut dyn ChunkSource,
    size: u64,
    to: mpsc::Sender<Bytes>,
) -> Result<Option<String>, StoreError> {
    let (mut crc32, mut left) = (crc32fast::Hasher::new(), size);
    loop {
        let has_ended = !chunks.next(&mut piece).await.map_err(StoreError::Source)?;
        let held = piece.len() as u64;
        if held > left || (has_ended && held < left) {
            return Err(StoreError::Bad(format!("the data is not the declared {size} bytes long")));
        }
        if has_ended || (piece.len() >= PIECE && held < left) {
            crc32.update(&piece);
            left -= held;
            if to.send(std::mem::take(&mut piece).into()).await.is_err() {
                return Ok(None);
            }
        }
        if has_ended {
            return Ok(Some(base64::encode(crc32.finalize().to_be_bytes())));
        }
    }
}
