//! Downloads a large object over several connections at once, and passes its bytes on in order. All ranges
//! are of one version: if the object is replaced meanwhile, the download fails.

use crate::{
    aws::{
        errors::{meaning, status_and_code},
        retry::{received, retry_truncated},
    },
    s3::{
        buffers::PartBuffers,
        etags::is_same_etag,
        target::{IN_FLIGHT, PART, TargetObject, bulk},
    },
};
use agent_ports::{local_file::FileWriter, object_store::StoreError};
use aws_sdk_s3::primitives::ByteStream;
use bytes::Bytes;
use std::{collections::VecDeque, future::Future, ops::Range};
use tokio::task::JoinHandle;

/// Bytes that the writer gets at once. It holds a few such pieces, and each keeps its whole range in memory.
const PIECE: usize = 1 << 20;

/// A task that is aborted when nobody waits for it any more.
struct RangeTask(JoinHandle<Result<Bytes, StoreError>>);

impl Drop for RangeTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl TargetObject<'_> {
    /// Reads all of version `etag`, in ranges as long as parts are (AWS: best practices, byte-range fetches).
    pub(crate) async fn read(
        &self,
        size: u64,
        etag: &str,
        writer: &mut FileWriter,
    ) -> Result<(), StoreError> {
        let (mut open, buffers) = (VecDeque::new(), PartBuffers::default());
        let mut starts = (0..size).step_by(PART);
        loop {
            while open.len() < IN_FLIGHT
                && let Some(start) = starts.next()
            {
                let range = start..size.min(start + PART as u64);
                open.push_back(RangeTask(tokio::spawn(self.read_range(
                    range,
                    etag,
                    buffers.clone(),
                ))));
            }
            let Some(mut first) = open.pop_front() else { return Ok(()) };
            let mut read = (&mut first.0).await.map_err(|error| {
                StoreError::Unavailable(format!("{}: {error}", self.doing("reading")))
            })??;
            while !read.is_empty() {
                writer.take(read.split_to(read.len().min(PIECE))).await?;
            }
        }
    }

    pub(crate) fn read_range(
        &self,
        range: Range<u64>,
        etag: &str,
        buffers: PartBuffers,
    ) -> impl Future<Output = Result<Bytes, StoreError>> + Send + use<> {
        let Range { start, end } = range;
        let doing = self.doing(&format!("reading bytes {start} to {end} of"));
        let call = self
            .client
            .get_object()
            .bucket(self.bucket)
            .key(self.key)
            .range(format!("bytes={start}-{}", end - 1));
        let etag = etag.to_owned();
        async move {
            retry_truncated(|| async {
                let answer = call.clone().customize().config_override(bulk()).send().await;
                let replaced = || {
                    StoreError::Unavailable(format!(
                        "{doing}: the object was replaced during the read; read it again"
                    ))
                };
                let answer = answer.map_err(|error| match status_and_code(&error) {
                    (404 | 416, _) => replaced(),
                    _ => meaning(&error, &doing),
                })?;
                // not by If-Match: stores differ in the form that they accept, and some ignore it
                if !answer.e_tag().is_some_and(|read| is_same_etag(read, &etag)) {
                    return Err(replaced());
                }
                received(receive(answer.body, end - start, &buffers, &doing).await)
            })
            .await
        }
    }
}

/// Receives a body of exactly `size` bytes.
async fn receive(
    mut body: ByteStream,
    size: u64,
    buffers: &PartBuffers,
    doing: &str,
) -> Result<Bytes, StoreError> {
    let broke_off = |why: &str| StoreError::Unavailable(format!("{doing}: {why}"));
    let mut bytes = buffers.take();
    while let Some(chunk) = body.next().await {
        let chunk =
            chunk.map_err(|error| broke_off(&format!("the response was interrupted ({error})")))?;
        if (bytes.len() + chunk.len()) as u64 > size {
            return Err(broke_off("the response is longer than the requested range"));
        }
        bytes.extend_from_slice(&chunk);
    }
    if bytes.len() as u64 != size {
        return Err(broke_off(&format!("the response has {} bytes", bytes.len())));
    }
    Ok(buffers.lend(bytes))
}
