//! Reads blobs in ranges of one version.

use super::{
    container::{AzureStore, blob},
    errors::Failure,
};
use crate::{
    aws::{
        ATTEMPT,
        retry::{TryResult, received, retry_truncated},
    },
    s3::target::PART,
};
use agent_ports::object_store::{StoreError, too_large};
use bytes::{Bytes, BytesMut};
use futures_util::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use object_store::{GetOptions, GetRange, GetResult, ObjectStore as _};
use std::{ops::Range, time::Duration};
use tokio::time::timeout;

/// Parts that are transferred at the same time. A copy holds twice as many in memory.
pub(super) const IN_FLIGHT: usize = 3;
/// How long a response may stand still.
const STALL: Duration = Duration::from_secs(5);

/// A range of one version of a blob.
pub(super) struct Part {
    /// Of the whole blob.
    pub(super) size: u64,
    pub(super) etag: String,
    pub(super) bytes: Bytes,
}

pub(super) type Parts<'a> = BoxStream<'a, Result<Bytes, StoreError>>;

impl AzureStore {
    pub(super) async fn open(&self, key: &str, options: &GetOptions) -> Result<GetResult, Failure> {
        let path = blob(key)?;
        let get =
            || async { self.client.get_opts(&path, options.clone()).await.map_err(Failure::of) };
        self.repeat(ATTEMPT, get).await
    }

    /// Reads what `options` select, unless that is more than `most` bytes.
    pub(super) async fn read(
        &self,
        key: &str,
        options: GetOptions,
        most: usize,
    ) -> Result<Option<Part>, StoreError> {
        if key.is_empty() {
            return Ok(None); // Azure would take the URL for that of the container
        }
        let doing = self.doing("reading", key);
        retry_truncated(|| async {
            let opened = match self.open(key, &options).await {
                // An empty blob has no range. Azure says so, and Azurite may send an invalid one.
                Err(failure)
                    if failure.code() == "InvalidRange"
                        || matches!(failure, Failure::Invalid(_)) =>
                {
                    let head = self
                        .open(key, &GetOptions { range: None, head: true, ..options.clone() })
                        .await;
                    head.ok().filter(|it| it.meta.size == 0).ok_or(failure)
                }
                opened => opened,
            };
            match opened {
                Ok(answer) => received(collect(answer, most, &doing).await.map(Some)),
                Err(failure) if failure.is_absent() => Ok(TryResult::Done(None)),
                Err(failure) => Err(failure.meaning(&doing)),
            }
        })
        .await
    }

    /// The first `most` bytes, or all if the blob has fewer.
    pub(super) async fn first_part(
        &self,
        key: &str,
        most: u64,
    ) -> Result<Option<Part>, StoreError> {
        let options =
            GetOptions { range: Some(GetRange::Bounded(0..most.max(1))), ..GetOptions::default() };
        let mut part = self.read(key, options, usize::MAX).await?;
        part.iter_mut()
            .for_each(|it| it.bytes.truncate(usize::try_from(most).unwrap_or(usize::MAX)));
        Ok(part)
    }

    /// Fails if the blob no longer has this version.
    pub(super) async fn range(
        &self,
        key: &str,
        etag: String,
        range: Range<u64>,
    ) -> Result<Bytes, StoreError> {
        let options =
            GetOptions { range: Some(range.into()), if_match: Some(etag), ..GetOptions::default() };
        let deleted = || {
            StoreError::Unavailable(format!(
                "{}: it was deleted meanwhile",
                self.doing("reading", key)
            ))
        };
        Ok(self.read(key, options, usize::MAX).await?.ok_or_else(deleted)?.bytes)
    }

    /// All parts of the version that `first` begins, in order.
    pub(super) fn parts<'a>(&'a self, key: &'a str, first: Part) -> Parts<'a> {
        let Part { size, etag, bytes } = first;
        let starts = stream::iter((bytes.len() as u64..size).step_by(PART));
        let rest =
            starts.map(move |at| self.range(key, etag.clone(), at..size.min(at + PART as u64)));
        stream::iter([Ok(bytes)]).chain(rest.buffered(IN_FLIGHT)).boxed()
    }
}

async fn collect(answer: GetResult, most: usize, doing: &str) -> Result<Part, StoreError> {
    let length = usize::try_from(answer.range.end - answer.range.start).unwrap_or(usize::MAX);
    if length > most {
        return Err(too_large(doing, length, most));
    }
    let (size, etag) = (answer.meta.size, answer.meta.e_tag.clone().unwrap_or_default());
    let interrupted = || StoreError::Unavailable(format!("{doing}: the response was interrupted"));
    let (mut body, mut bytes) = (answer.into_stream(), BytesMut::with_capacity(length.min(PART)));
    while let Some(chunk) = timeout(STALL, body.next()).await.map_err(|_| interrupted())? {
        bytes.extend_from_slice(&chunk.map_err(|_| interrupted())?);
    }
    if bytes.len() == length {
        Ok(Part { size, etag, bytes: bytes.freeze() })
    } else {
        Err(interrupted())
    }
}
