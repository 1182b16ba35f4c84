//! Uploads objects above 8 MiB in parts. [`unfinished`](super::unfinished) begins and ends these uploads,
//! [`copies`](super::copies) has the server copy the parts.
//!
//! The SDK sends the CRC32 of each part (Object Lock requires one), unless `AWS_REQUEST_CHECKSUM_CALCULATION`
//! is `when_required`, as some stores need it. An upload must name that algorithm when it begins: S3 refuses
//! a part with another checksum or without one, and a part with a checksum if none was named.

use crate::{
    aws::errors::meaning,
    s3::{
        buffers::PartBuffers,
        part_reuse::PartReuse,
        target::{
            IN_FLIGHT, PART, TargetObject, UploadOutcome, WriteCondition, bulk, part_number,
            part_result,
        },
    },
};
use agent_ports::{chunk_source::ChunkSource, object_store::StoreError};
use aws_sdk_s3::{primitives::ByteStream, types::CompletedPart};
use bytes::Bytes;
use std::{future::Future, sync::Arc};
use tokio::task::JoinSet;

impl TargetObject<'_> {
    /// Uploads `head` and all chunks in parts. The object is created only if the source ended without an
    /// error.
    pub(crate) async fn upload(
        &self,
        head: Vec<u8>,
        chunks: &mut dyn ChunkSource,
        reuse: Option<&Arc<PartReuse>>,
        condition: WriteCondition<'_>,
    ) -> Result<UploadOutcome, StoreError> {
        let upload_in_progress = self.begin(self.checksum()).await?;
        let parts = self.send_parts(upload_in_progress.id(), head, chunks, reuse).await;
        upload_in_progress.end(self, parts, condition).await
    }

    async fn send_parts(
        &self,
        id: &str,
        head: Vec<u8>,
        chunks: &mut dyn ChunkSource,
        reuse: Option<&Arc<PartReuse>>,
    ) -> Result<Vec<CompletedPart>, StoreError> {
        let mut sending = JoinSet::new(); // an error drops it, which aborts its tasks
        let (mut parts, mut buffer, mut more) = (Vec::new(), head, true);
        let buffers = PartBuffers::default();
        while more || !buffer.is_empty() {
            let mut rest = buffers.take();
            rest.extend(buffer.drain(buffer.len().min(PART)..));
            let part = buffers.lend(buffer);
            let number = part_number(parts.len() + sending.len());
            match reuse {
                None => sending.spawn(self.send_part(id, number, part)),
                Some(reuse) => {
                    let reuse = Arc::clone(reuse);
                    sending.spawn(self.copy_or_send_part(id, number, part, reuse))
                }
            };
            buffer = rest;
            if sending.len() == IN_FLIGHT {
                parts.extend(part_result(sending.join_next().await).transpose()?);
            }
            more = more && fill(&mut buffer, PART, chunks).await?;
        }
        while let Some(part) = part_result(sending.join_next().await) {
            parts.push(part?);
        }
        parts.sort_unstable_by_key(CompletedPart::part_number);
        Ok(parts)
    }

    pub(crate) fn send_part(
        &self,
        id: &str,
        number: i32,
        bytes: Bytes,
    ) -> impl Future<Output = Result<CompletedPart, StoreError>> + Send + use<> {
        let call = self
            .client
            .upload_part()
            .bucket(self.bucket)
            .key(self.key)
            .upload_id(id)
            .part_number(number)
            .body(ByteStream::from(bytes));
        let doing = self.doing(&format!("uploading part {number} of"));
        let is_checked = self.checksum().is_some();
        async move {
            // The CRC32 is a header, and so it is signed. A signature over the bytes would hash them once
            // more; over TLS the SDK omits it anyway. Without TLS, bytes that were forged on the way do not
            // match the manifest's digest.
            let call = call.customize().config_override(bulk());
            let call = if is_checked { call.disable_payload_signing() } else { call };
            let answer = call.send().await.map_err(|error| meaning(&error, &doing))?;
            Ok(CompletedPart::builder()
                .part_number(number)
                .set_e_tag(answer.e_tag)
                .set_checksum_crc32(answer.checksum_crc32.filter(|_| is_checked))
                .build())
        }
    }
}

/// Reads chunks until there are `size` bytes. `false`: the source has ended without an error.
pub(crate) async fn fill(
    part: &mut Vec<u8>,
    size: usize,
    chunks: &mut dyn ChunkSource,
) -> Result<bool, StoreError> {
    while part.len() < size {
        if !chunks.next(part).await.map_err(StoreError::Source)? {
            return Ok(false);
        }
    }
    Ok(true)
}
