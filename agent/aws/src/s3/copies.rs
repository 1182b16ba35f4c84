//! Copies objects inside the bucket on the server, under a condition on the target.
//!
//! Every copy, of any size, is a multipart upload whose parts the server copies. S3 and most stores like it
//! check `If-Match` and `If-None-Match` when an upload is completed, while CopyObject does so only at S3,
//! since 2025. All parts are of one version of the source, or the copy fails.

use crate::{
    aws::errors::{meaning, status_and_code},
    s3::{
        etags::is_same_etag,
        target::{
            IN_FLIGHT, PART, TargetObject, UploadOutcome, WriteCondition, bulk_with_late_body,
            part_number, part_result,
        },
    },
};
use agent_ports::object_store::{ObjectVersion, PutOutcome, StoreError};
use aws_sdk_s3::types::CompletedPart;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use std::{future::Future, ops::Range};
use tokio::task::JoinSet;

/// Most parts of an upload (S3 limit).
const PARTS_MAX: u64 = 10_000;
/// Size of a part that the server copies (S3: at most 5 GiB): few calls, and none takes long.
const COPIED_PART: u64 = 256 << 20;

/// Bytes of a stored object that the server is to copy.
#[derive(Clone, Debug)]
pub(crate) struct CopySource {
    /// Bucket and key, as the header `x-amz-copy-source` takes them.
    pub(crate) object: String,
    /// The object's version.
    pub(crate) etag: String,
    /// Which of its bytes.
    pub(crate) range: Range<u64>,
    /// These are all of its bytes. Then no range is sent: S3 documents ranges only for objects above 5 MB.
    is_whole: bool,
}

impl CopySource {
    pub(crate) fn new(bucket: &str, key: &str, etag: &str, range: Range<u64>) -> Self {
        let object = format!("{bucket}/{}", percent_encoded(key));
        Self { object, etag: etag.to_owned(), range, is_whole: false }
    }
}

impl TargetObject<'_> {
    /// Copies all `size` bytes of `from` to the target, if the target meets the condition.
    pub(crate) async fn copy(
        &self,
        from: &ObjectVersion,
        size: u64,
        condition: WriteCondition<'_>,
    ) -> Result<PutOutcome, StoreError> {
        let upload = self.begin(None).await?;
        let source = CopySource::new(self.bucket, &from.key, &from.etag, 0..size);
        let parts = match self.copy_parts(upload.id(), &source).await {
            Ok(parts) => self.check_unchanged(from).await.map(|()| parts),
            Err(error) => Err(error),
        };
        match upload.end(self, parts, condition).await? {
            UploadOutcome::Done { etag } => Ok(PutOutcome::Done { etag }),
            UploadOutcome::Conflict => Ok(PutOutcome::Conflict),
        }
    }

    /// Ceph and moto ignore the condition on the source, so its version is read again before the copy is
    /// completed.
    async fn check_unchanged(&self, from: &ObjectVersion) -> Result<(), StoreError> {
        let (_, etag) = TargetObject { key: &from.key, ..*self }.head().await?;
        if is_same_etag(&etag, &from.etag) {
            return Ok(());
        }
        Err(StoreError::Unavailable(format!(
            "{}: {} was replaced during the copy; copy again",
            self.doing("copying to"),
            from.key
        )))
    }

    async fn copy_parts(
        &self,
        id: &str,
        of: &CopySource,
    ) -> Result<Vec<CompletedPart>, StoreError> {
        let mut copying = JoinSet::new(); // an error drops it, which aborts its tasks
        let mut parts = Vec::new();
        for range in ranges(of.range.end) {
            let number = part_number(parts.len() + copying.len());
            let part = CopySource { is_whole: range == of.range, range, ..of.clone() };
            copying.spawn(self.copy_part(id, number, &part));
            if copying.len() == IN_FLIGHT {
                parts.extend(part_result(copying.join_next().await).transpose()?);
            }
        }
        while let Some(part) = part_result(copying.join_next().await) {
            parts.push(part?);
        }
        parts.sort_unstable_by_key(CompletedPart::part_number);
        let without_checksum = |part: CompletedPart| {
            let (number, etag) = (part.part_number, part.e_tag);
            CompletedPart::builder().set_part_number(number).set_e_tag(etag).build()
        };
        Ok(parts.into_iter().map(without_checksum).collect()) // the upload was begun without checksums
    }

    /// Has the server copy bytes that it holds into a part.
    pub(crate) fn copy_part(
        &self,
        id: &str,
        number: i32,
        of: &CopySource,
    ) -> impl Future<Output = Result<CompletedPart, StoreError>> + Send + use<> {
        let call = self
            .client
            .upload_part_copy()
            .bucket(self.bucket)
            .key(self.key)
            .upload_id(id)
            .part_number(number)
            .copy_source(&of.object)
            .copy_source_if_match(&of.etag)
            .set_copy_source_range(
                (!of.is_whole).then(|| format!("bytes={}-{}", of.range.start, of.range.end - 1)),
            );
        let doing = self.doing(&format!("copying part {number} of"));
        let (from, large) = (of.object.clone(), of.range.end - of.range.start > PART as u64);
        async move {
            // Ceph answers 411 to a PUT without a length, and the SDK sends none if there is no body.
            let call = call.customize().mutate_request(|request| {
                request.headers_mut().insert("content-length", "0");
            });
            // A small part has the timeouts of a small call: if the copy is slow, it can still be sent.
            let call = if large { call.config_override(bulk_with_late_body()) } else { call };
            let answer = call.send().await;
            let answer = answer.map_err(|error| match status_and_code(&error) {
                (404, "NoSuchBucket" | "NoSuchUpload") => meaning(&error, &doing),
                (404 | 412, _) => StoreError::Unavailable(format!(
                    "{doing}: {from} was replaced or deleted during the copy; copy again"
                )),
                _ => meaning(&error, &doing),
            })?;
            let copied = answer.copy_part_result;
            let copied = copied.ok_or_else(|| StoreError::Bad(format!("{doing}: no result")))?;
            Ok(CompletedPart::builder()
                .part_number(number)
                .set_e_tag(copied.e_tag)
                .set_checksum_crc32(copied.checksum_crc32)
                .build())
        }
    }
}

/// Splits `size` bytes into parts.
fn ranges(size: u64) -> impl Iterator<Item = Range<u64>> {
    let per_part = COPIED_PART.max(size.div_ceil(PARTS_MAX));
    let starts = std::iter::successors(Some(0), move |start| Some(start + per_part));
    starts
        .take_while(move |start| *start < size)
        .map(move |start| start..size.min(start + per_part))
}

/// Encodes a key for `x-amz-copy-source`: everything except slashes and RFC 3986's unreserved characters.
fn percent_encoded(key: &str) -> String {
    const ESCAPED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b'/');
    utf8_percent_encode(key, ESCAPED).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_encoded_for_the_copy_header() {
        assert_eq!(percent_encoded("a/b c+ü~1"), "a/b%20c%2B%C3%BC~1");
    }

    #[test]
    fn parts_cover_the_object_once() {
        for size in [0, 1, COPIED_PART, COPIED_PART + 1, 5 * COPIED_PART] {
            let mut at = 0;
            for part in ranges(size) {
                assert_eq!(part.start, at);
                assert!(part.end > part.start && part.end - part.start <= COPIED_PART);
                at = part.end;
            }
            assert_eq!(at, size);
        }
    }
}
