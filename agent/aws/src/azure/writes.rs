//! Writes a blob under a condition, in one request or in blocks.
//!
//! Uncommitted blocks belong to the blob's name, not to an upload. So each has a random id, and no writer can commit
//! another's. They can't be deleted; Azure discards them at the next write to that name, or after a week.

use super::{
    container::{AzureStore, Request, blob},
    errors::Failure,
    reads::{IN_FLIGHT, Parts},
};
use crate::{
    aws::{ATTEMPT, BULK_ATTEMPT},
    s3::target::{PART, WriteCondition},
};
use agent_ports::{
    chunk_source::ChunkSource,
    object_store::{PutOutcome, StoreError},
};
use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http::{Method, header};
use object_store::{GetOptions, ObjectStore as _, PutMode, UpdateVersion};

/// Size in bytes up to which a write has the timeout of a small call.
const SMALL_MAX: usize = 1 << 20;
/// The most that a [`ChunkSource`] gives at once.
const CHUNK: usize = 1 << 20;

impl AzureStore {
    /// After a conflict the blob may be this call's own, from a try whose answer was lost. It is if the bytes are equal.
    pub(super) async fn put(
        &self,
        key: &str,
        bytes: Bytes,
        condition: WriteCondition<'_>,
    ) -> Result<PutOutcome, StoreError> {
        let mode = condition.matches().map_or(PutMode::Create, |etag| {
            PutMode::Update(UpdateVersion { e_tag: Some(etag.into()), version: None })
        });
        let put = || async {
            let put =
                self.client.put_opts(&blob(key)?, bytes.clone().into(), mode.clone().into()).await;
            put.map(|it| it.e_tag).map_err(Failure::of)
        };
        let limit = if bytes.len() > SMALL_MAX { BULK_ATTEMPT } else { ATTEMPT };
        if let done @ PutOutcome::Done { .. } = self.outcome(key, self.repeat(limit, put).await)? {
            return Ok(done);
        }
        match self.read(key, GetOptions::default(), bytes.len()).await {
            Ok(Some(there)) if there.bytes == bytes => Ok(PutOutcome::Done { etag: there.etag }),
            // `Bad`: it is larger, and was not read
            Ok(_) | Err(StoreError::Bad(_)) => Ok(PutOutcome::Conflict),
            Err(error) => Err(error),
        }
    }

    /// Nothing is stored unless `parts` ends without an error. A part that is shorter than [`PART`] must be the last.
    pub(super) async fn write(
        &self,
        key: &str,
        mut parts: Parts<'_>,
        condition: WriteCondition<'_>,
    ) -> Result<PutOutcome, StoreError> {
        let first = parts.try_next().await?.unwrap_or_default();
        if first.len() < PART {
            return self.put(key, first, condition).await;
        }
        self.write_blocks(key, stream::iter([Ok(first)]).chain(parts).boxed(), condition).await
    }

    /// The crate's own upload in blocks takes no condition.
    pub(super) async fn write_blocks(
        &self,
        key: &str,
        parts: Parts<'_>,
        condition: WriteCondition<'_>,
    ) -> Result<PutOutcome, StoreError> {
        let sent = parts.map_ok(|part| self.put_block(key, part)).try_buffered(IN_FLIGHT).boxed();
        let blocks: String = sent.try_collect().await?;
        let condition = match condition {
            WriteCondition::Absent => (header::IF_NONE_MATCH, "*".into()),
            WriteCondition::Match(etag) => (header::IF_MATCH, etag.into()),
        };
        let commit = Request {
            condition: Some(condition),
            body: format!(
                r#"<?xml version="1.0" encoding="utf-8"?><BlockList>{blocks}</BlockList>"#
            )
            .into(),
            ..Request::new(Method::PUT, "comp=blocklist")
        };
        let answer = self.send(BULK_ATTEMPT, key, &commit).await;
        self.outcome(
            key,
            answer.map(|it| Some(it.headers().get(header::ETAG)?.to_str().ok()?.into())),
        )
    }

    /// Returns the block's entry for the commit.
    async fn put_block(&self, key: &str, body: Bytes) -> Result<String, StoreError> {
        let id = uuid::Uuid::new_v4().simple(); // 32 hexadecimal digits are valid Base64
        let request =
            Request { body, ..Request::new(Method::PUT, format!("comp=block&blockid={id}")) };
        let sent = self.send(BULK_ATTEMPT, key, &request).await;
        sent.map_err(|it| it.meaning(&self.doing("uploading a block of", key)))?;
        Ok(format!("<Latest>{id}</Latest>"))
    }

    fn outcome(
        &self,
        key: &str,
        etag: Result<Option<String>, Failure>,
    ) -> Result<PutOutcome, StoreError> {
        match etag
            .and_then(|it| it.ok_or_else(|| Failure::Invalid("the response has no ETag".into())))
        {
            Ok(etag) => Ok(PutOutcome::Done { etag }),
            Err(failure) if failure.is_conflict() => Ok(PutOutcome::Conflict),
            Err(failure) => Err(failure.meaning(&self.doing("writing", key))),
        }
    }
}

/// Joins chunks into parts of at least [`PART`] bytes. A shorter one follows only once the source has ended well.
pub(super) fn parts_of(chunks: &mut dyn ChunkSource) -> Parts<'_> {
    stream::try_unfold(Some(chunks), next_part).boxed()
}

type Rest<'a> = Option<&'a mut dyn ChunkSource>;

async fn next_part(rest: Rest<'_>) -> Result<Option<(Bytes, Rest<'_>)>, StoreError> {
    let Some(chunks) = rest else { return Ok(None) };
    let (mut part, mut has_more) = (Vec::with_capacity(PART + CHUNK), true);
    while has_more && part.len() < PART {
        has_more = chunks.next(&mut part).await.map_err(StoreError::Source)?;
    }
    Ok((!part.is_empty()).then(|| (part.into(), has_more.then_some(chunks))))
}
