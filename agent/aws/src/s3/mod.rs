//! The bucket, in S3 or a store with the same API.
//!
//! No setting names the kind of store: the same requests work with all of them, or the answers show what a
//! store needs (docs/reference/stores.md#differences-that-agents-handle).

pub(crate) mod etags;
pub(crate) mod reads;
pub(crate) mod writes;
pub(crate) mod part_reuse;
pub(crate) mod upload;
pub(crate) mod preflight;
mod buffers;
pub(crate) mod ranges;
pub(crate) mod unfinished;
pub(crate) mod multipart;
mod listing;
mod lifecycle;
pub mod target;
pub mod encryption;
pub(crate) mod copies;

use crate::{
    aws::{
        errors::{is_no_such_key, meaning},
        retry::{TryResult, received, retry_truncated},
        time::StoreTime,
    },
    s3::{
        encryption::Encryption,
        etags::{EtagQuotes, is_same_etag},
        part_reuse::{PartReuse, UploadWay},
        target::{OpenUploads, PART, TargetObject, UploadOutcome, WriteCondition},
    },
};
use agent_ports::{
    chunk_source::{ChunkSource, SizeAndDigest},
    local_file::FileWriter,
    object_store::{
        ListedObject, ListedPart, Object, ObjectStore, ObjectTail, ObjectVersion, PutOutcome,
        StoreError, UploadedParts, too_large,
    },
};
use async_trait::async_trait;
use aws_sdk_s3::{Client, operation::get_object::GetObjectOutput, primitives::ByteStream};
use std::path::Path;
use tokio::time::timeout;

/// One bucket.
#[derive(Clone, Debug)]
pub struct S3Store {
    client: Client,
    bucket: String,
    encryption: Encryption,
    unfinished: OpenUploads,
    time: StoreTime,
    quotes: EtagQuotes,
}

impl S3Store {
    /// Uses the bucket `bucket`, which must exist when the first call is made.
    pub fn new(client: Client, bucket: impl Into<String>) -> Self {
        let (encryption, unfinished) = (Encryption::OfBucket, OpenUploads::default());
        let (time, quotes) = (StoreTime::default(), EtagQuotes::default());
        Self { client, bucket: bucket.into(), encryption, unfinished, time, quotes }
    }

    /// The same bucket, with the clock that the ages of objects are computed by.
    #[must_use]
    pub fn with_clock(self, time: StoreTime) -> Self {
        Self { time, ..self }
    }

    /// The same bucket, with the encryption of all that is written.
    #[must_use]
    pub fn with_encryption(self, encryption: Encryption) -> Self {
        Self { encryption, ..self }
    }

    /// The same bucket, with the list in which its uploads are entered, so that the process can wait for
    /// them.
    #[must_use]
    pub fn with_open_uploads(self, unfinished: OpenUploads) -> Self {
        Self { unfinished, ..self }
    }

    pub(super) fn doing(&self, what: &str, key: &str) -> String {
        format!("{what} s3://{}/{key}", self.bucket)
    }

    pub(super) fn target<'a>(&'a self, key: &'a str) -> TargetObject<'a> {
        let (client, bucket) = (&self.client, &self.bucket);
        TargetObject {
            client,
            bucket,
            key,
            encryption: &self.encryption,
            unfinished: &self.unfinished,
            quotes: &self.quotes,
        }
    }
}

#[async_trait]
impl ObjectStore for S3Store {
    async fn get(&self, key: &str, most: usize) -> Result<Option<Object>, StoreError> {
        self.confirming_absence(key, || self.poll(key, most)).await
    }

    async fn poll(&self, key: &str, most: usize) -> Result<Option<Object>, StoreError> {
        retry_truncated(|| async {
            let Some(answer) = self.try_to_open(key).await? else {
                return Ok(TryResult::Done(None));
            };
            received(read_small(answer, most, &self.doing("reading", key)).await.map(Some))
        })
        .await
    }

    async fn put_if_absent(&self, key: &str, bytes: Vec<u8>) -> Result<PutOutcome, StoreError> {
        self.put(key, bytes, WriteCondition::Absent).await
    }

    async fn put_if_match(
        &self,
        key: &str,
        bytes: Vec<u8>,
        etag: &str,
    ) -> Result<PutOutcome, StoreError> {
        self.put(key, bytes, WriteCondition::Match(etag)).await
    }

    async fn upload(
        &self,
        key: &str,
        chunks: &mut dyn ChunkSource,
    ) -> Result<SizeAndDigest, StoreError> {
        self.store(key, chunks, UploadWay::InParts(None)).await.map(|(moved, _)| moved)
    }

    async fn upload_in_few_requests(
        &self,
        key: &str,
        chunks: &mut dyn ChunkSource,
    ) -> Result<SizeAndDigest, StoreError> {
        self.store(key, chunks, UploadWay::FewRequests).await.map(|(moved, _)| moved)
    }

    async fn upload_reusing_parts(
        &self,
        key: &str,
        chunks: &mut dyn ChunkSource,
        like: &mut Option<UploadedParts>,
    ) -> Result<SizeAndDigest, StoreError> {
        // Taken out: if a copy from it causes a failure, the next upload must not fail for the same reason.
        let reuse = PartReuse::of(like.take());
        let (moved, at) = self.store(key, chunks, UploadWay::InParts(Some(&reuse))).await?;
        *like = at.map(|at| reuse.uploaded_parts(at));
        Ok(moved)
    }

    async fn replace(
        &self,
        key: &str,
        chunks: &mut dyn ChunkSource,
        over: Option<&str>,
    ) -> Result<PutOutcome, StoreError> {
        let condition = over.map_or(WriteCondition::Absent, WriteCondition::Match);
        Ok(match self.send(key, chunks, UploadWay::InParts(None), condition).await?.0 {
            UploadOutcome::Done { etag } => PutOutcome::Done { etag },
            UploadOutcome::Conflict => PutOutcome::Conflict,
        })
    }

    async fn copy(
        &self,
        from: &ObjectVersion,
        to: &str,
        over: Option<&str>,
    ) -> Result<PutOutcome, StoreError> {
        let doing = format!("{} from {}", self.doing("copying to", to), from.key);
        let absent = || StoreError::Bad(format!("{doing}: there is no object at {}", from.key));
        let (size, etag) = self.version(&from.key).await?.ok_or_else(absent)?;
        if !is_same_etag(&etag, &from.etag) {
            let text = format!("{doing}: the object was replaced concurrently; copy again");
            return Err(StoreError::Unavailable(text));
        }
        let condition = over.map_or(WriteCondition::Absent, WriteCondition::Match);
        if size == 0 {
            return self.put(to, Vec::new(), condition).await; // an empty object has no range to copy
        }
        self.target(to).copy(from, size, condition).await
    }

    async fn download(&self, key: &str, file: &Path) -> Result<Option<SizeAndDigest>, StoreError> {
        let Some((size, etag)) = self.version(key).await? else { return Ok(None) };
        if size > PART as u64 {
            let mut writer = FileWriter::at(file, Some(size)).await?;
            let read = self.target(key).read(size, &etag, &mut writer).await;
            return writer.finish(read).await.map(Some);
        }
        retry_truncated(|| async {
            let Some(answer) = self.open(key).await? else { return Ok(TryResult::Done(None)) };
            let mut writer = FileWriter::at(file, None).await?;
            let read = read(answer, &self.doing("downloading", key), &mut writer).await;
            received(writer.finish(read).await.map(Some))
        })
        .await
    }

    async fn tail(&self, key: &str, most: u64) -> Result<Option<ObjectTail>, StoreError> {
        self.confirming_absence(key, || self.try_to_read_tail(key, most)).await
    }

    async fn head(&self, key: &str, most: usize) -> Result<Option<Vec<u8>>, StoreError> {
        self.confirming_absence(key, || self.try_to_read_head(key, most)).await
    }

    async fn delete(&self, key: &str) -> Result<(), StoreError> {
        match self.client.delete_object().bucket(&self.bucket).key(key).send().await {
            Ok(_) => Ok(()),
            Err(error) if is_no_such_key(&error) => Ok(()),
            Err(error) => Err(meaning(&error, &self.doing("deleting", key))),
        }
    }

    async fn list_stored(&self, prefix: &str) -> Result<Vec<ListedObject>, StoreError> {
        let call = self.client.list_objects_v2().bucket(&self.bucket).prefix(prefix);
        let mut pages = call.into_paginator().send();
        let mut found = Vec::new();
        while let Some(page) = pages.next().await {
            let page = page.map_err(|error| meaning(&error, &self.doing("listing", prefix)))?;
            let now = self.time.unix();
            let all = page.contents.into_iter().flatten();
            found.extend(all.filter_map(|object| stored(object, now)));
        }
        // S3 lists in order, but not every store with its API does
        found.sort_unstable_by(|one: &ListedObject, other| one.key.cmp(&other.key));
        Ok(found)
    }

    async fn list_after(
        &self,
        prefix: &str,
        after: &str,
        enough: usize,
    ) -> Result<ListedPart, StoreError> {
        let call = self.client.list_objects_v2().bucket(&self.bucket).prefix(prefix);
        let part = listing::part(call, after, enough, &self.doing("listing", prefix)).await?;
        let Some((objects, is_last)) = part else {
            return Ok(ListedPart::rest(self.list_stored(prefix).await?, after));
        };
        let now = self.time.unix();
        let objects = objects.into_iter().filter_map(|object| stored(object, now)).collect();
        Ok(ListedPart { objects, is_last })
    }

    async fn list(&self, prefix: &str) -> Result<Vec<String>, StoreError> {
        Ok(self.list_stored(prefix).await?.into_iter().map(|stored| stored.key).collect())
    }
}

/// Reads an object of at most `most` bytes into memory.
async fn read_small(
    answer: GetObjectOutput,
    most: usize,
    doing: &str,
) -> Result<Object, StoreError> {
    let size = answer.content_length().and_then(|size| usize::try_from(size).ok());
    if let Some(size) = size.filter(|size| *size > most) {
        return Err(too_large(doing, size, most));
    }
    let etag = answer.e_tag.ok_or_else(|| StoreError::Bad(format!("{doing}: no ETag")))?;
    let body = timeout(super::aws::BULK_ATTEMPT, collect(answer.body, most, doing)).await;
    let bytes = body.unwrap_or_else(|_| {
        Err(StoreError::Unavailable(format!("{doing}: timed out reading the response")))
    })?;
    if size.is_some_and(|size| size != bytes.len()) {
        return Err(StoreError::Unavailable(format!("{doing}: the response was interrupted")));
    }
    Ok(Object { bytes, etag })
}

/// Reads an answer to its end, chunk by chunk. If the body stalls, the SDK's stall protection ends it with an
/// error.
pub(super) async fn read(
    answer: GetObjectOutput,
    doing: &str,
    writer: &mut FileWriter,
) -> Result<(), StoreError> {
    let announced = answer.content_length().and_then(|size| u64::try_from(size).ok());
    let (mut body, mut size) = (answer.body, 0);
    let broke_off = |size, why: &dyn std::fmt::Display| {
        StoreError::Unavailable(format!(
            "{doing}: the response was interrupted after {size} bytes ({why})"
        ))
    };
    while let Some(chunk) = body.next().await {
        let chunk = chunk.map_err(|error| broke_off(size, &error))?;
        size += chunk.len() as u64;
        writer.take(chunk).await?;
    }
    match announced.filter(|announced| *announced != size) {
        Some(announced) => Err(broke_off(size, &format!("of {announced}"))),
        None => Ok(()),
    }
}

/// `now`: seconds since 1970 by the store's clock, as in `LastModified`.
fn stored(object: aws_sdk_s3::types::Object, now: u64) -> Option<ListedObject> {
    let written = object.last_modified.and_then(|at| u64::try_from(at.secs()).ok());
    let age = written.map(|at| now.saturating_sub(at));
    let size = object.size.and_then(|size| u64::try_from(size).ok()).unwrap_or(0);
    Some(ListedObject { key: object.key?, size, etag: object.e_tag, age })
}

/// Reads a whole body; fails as soon as it is longer than `most`.
async fn collect(mut body: ByteStream, most: usize, doing: &str) -> Result<Vec<u8>, StoreError> {
    let mut bytes = Vec::new();
    while let Some(chunk) = body.next().await {
        let chunk = chunk.map_err(|error| {
            StoreError::Unavailable(format!("{doing}: the response was interrupted ({error})"))
        })?;
        bytes.extend_from_slice(&chunk);
        if bytes.len() > most {
            return Err(too_large(doing, "more", most));
        }
    }
    Ok(bytes)
}
