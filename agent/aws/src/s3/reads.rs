//! Opens objects, and finds their size and version.
//!
//! For 15 minutes after versioning was switched on, S3 may answer NoSuchKey for new objects (S3 user guide,
//! "Enabling versioning on buckets"). An agent that believed it would restore an older snapshot. So an object
//! counts as absent only if a listing agrees.

use crate::{
    aws::{
        errors::{is_no_such_key, meaning, status_and_code},
        retry::{TryResult, received, retry_truncated},
    },
    s3::{S3Store, collect, etags::is_same_etag, stored, target::reading},
};
use agent_ports::object_store::{ObjectTail, StoreError};
use aws_sdk_s3::operation::get_object::GetObjectOutput;
use std::time::Duration;

/// Age in seconds up to which a listed object may get a wrong 404: twice what AWS names. An older entry is
/// left over in the store's index, and must not keep agents waiting for ever.
const NEW_FOR: u64 = 30 * 60;
/// Pauses in milliseconds before such an object is read again. Mostly it was created just after the read.
const PAUSES: [u64; 3] = [0, 100, 400];

impl S3Store {
    /// Opens an object for reading; `None`: it does not exist.
    pub(super) async fn open(&self, key: &str) -> Result<Option<GetObjectOutput>, StoreError> {
        self.confirming_absence(key, || self.try_to_open(key)).await
    }

    /// Repeats `read` while it finds no object although the store lists a new one.
    pub(super) async fn confirming_absence<T, F>(
        &self,
        key: &str,
        read: impl Fn() -> F,
    ) -> Result<Option<T>, StoreError>
    where
        F: Future<Output = Result<Option<T>, StoreError>>,
    {
        let mut pauses = PAUSES.into_iter();
        loop {
            let found = read().await?;
            if found.is_some() || !self.is_listed_as_new(key).await? {
                return Ok(found);
            }
            let Some(pause) = pauses.next() else {
                return Err(StoreError::Unavailable(format!(
                    "{}: the store lists it but returns 404, as S3 may for 15 minutes after versioning is enabled; \
                     try again later",
                    self.doing("reading", key)
                )));
            };
            tokio::time::sleep(Duration::from_millis(pause)).await;
        }
    }

    async fn is_listed_as_new(&self, key: &str) -> Result<bool, StoreError> {
        // of all keys with this beginning, the key itself is the first
        let call = self.client.list_objects_v2().bucket(&self.bucket).prefix(key).max_keys(1);
        let page =
            match call.send().await.map_err(|error| meaning(&error, &self.doing("listing", key))) {
                Ok(page) => page,
                Err(error @ StoreError::Unavailable(_)) => return Err(error),
                Err(_) => return Ok(false), // it will never list, so the 404 is all that can be known
            };
        let now = self.time.unix();
        let mut all = page.contents.into_iter().flatten().filter_map(|object| stored(object, now));
        Ok(all.any(|object| object.key == key && object.age.is_some_and(|age| age <= NEW_FOR)))
    }

    /// Opens an object; `None`: the store answers NoSuchKey.
    pub(super) async fn try_to_open(
        &self,
        key: &str,
    ) -> Result<Option<GetObjectOutput>, StoreError> {
        let call = self.client.get_object().bucket(&self.bucket).key(key);
        let mut answer = match call.customize().config_override(reading()).send().await {
            Ok(answer) => answer,
            Err(error) if is_no_such_key(&error) => return Ok(None),
            Err(error) => return Err(meaning(&error, &self.doing("reading", key))),
        };
        // Without a length, an answer that breaks off would look like a damaged object.
        if answer.content_length.is_none()
            && let Some(tail) = self.try_to_read_tail(key, 1).await?
            && answer.e_tag().is_some_and(|etag| is_same_etag(etag, &tail.etag))
        {
            answer.content_length = i64::try_from(tail.size).ok();
        }
        Ok(Some(answer))
    }

    /// Size and ETag of an object; `None`: it does not exist.
    pub(super) async fn version(&self, key: &str) -> Result<Option<(u64, String)>, StoreError> {
        if let Ok((Some(size), etag)) = self.target(key).head().await {
            return Ok(Some((size, etag)));
        }
        // The answer to HEAD has no body that would name the error, and a proxy may drop its length.
        let tail = self.confirming_absence(key, || self.try_to_read_tail(key, 1)).await?;
        Ok(tail.map(|tail| (tail.size, tail.etag)))
    }

    /// Reads the beginning of an object; `None`: the store answers NoSuchKey.
    pub(super) async fn try_to_read_head(
        &self,
        key: &str,
        most: usize,
    ) -> Result<Option<Vec<u8>>, StoreError> {
        let (doing, range) = (self.doing("reading", key), format!("bytes=0-{}", most.max(1) - 1));
        let call = self.client.get_object().bucket(&self.bucket).key(key).range(range);
        match call.customize().config_override(reading()).send().await {
            Ok(mut answer) => {
                let mut bytes = Vec::new();
                // A store that ignores the range sends the whole object.
                while bytes.len() < most
                    && let Some(chunk) = answer.body.next().await
                {
                    let broken = |why| {
                        StoreError::Unavailable(format!(
                            "{doing}: the response was interrupted ({why})"
                        ))
                    };
                    bytes.extend_from_slice(&chunk.map_err(broken)?);
                }
                bytes.truncate(most);
                Ok(Some(bytes))
            }
            Err(error) if is_no_such_key(&error) => Ok(None),
            Err(error) if status_and_code(&error).0 == 416 => Ok(Some(Vec::new())), // an empty object has no range
            Err(error) => Err(meaning(&error, &doing)),
        }
    }

    /// Reads the end of an object; `None`: the store answers NoSuchKey.
    pub(super) async fn try_to_read_tail(
        &self,
        key: &str,
        most: u64,
    ) -> Result<Option<ObjectTail>, StoreError> {
        retry_truncated(|| self.read_tail_once(key, most)).await
    }

    async fn read_tail_once(
        &self,
        key: &str,
        most: u64,
    ) -> Result<TryResult<Option<ObjectTail>>, StoreError> {
        let (doing, most) = (self.doing("reading the end of", key), most.max(1));
        let call =
            self.client.get_object().bucket(&self.bucket).key(key).range(format!("bytes=-{most}"));
        let answer = match call.customize().config_override(reading()).send().await {
            Ok(answer) => answer,
            Err(error) if is_no_such_key(&error) => return Ok(TryResult::Done(None)),
            // an empty object has no range
            Err(error) if status_and_code(&error).0 == 416 => {
                let (None | Some(0), etag) = self.target(key).head().await? else {
                    let text = format!("{doing}: it was empty a moment ago; read it again");
                    return Err(StoreError::Unavailable(text));
                };
                return Ok(TryResult::Done(Some(ObjectTail { size: 0, etag, bytes: Vec::new() })));
            }
            Err(error) => return Err(meaning(&error, &doing)),
        };
        let no_size = |_| StoreError::Bad(format!("{doing}: the response has no size"));
        let size = match answer.content_range().and_then(|range| range.rsplit_once('/')) {
            Some((_, size)) => Some(size.parse::<u64>().map_err(no_size)?),
            // the answer is the whole object
            None => answer.content_length().and_then(|size| u64::try_from(size).ok()),
        };
        let etag = answer.e_tag.ok_or_else(|| StoreError::Bad(format!("{doing}: no ETag")))?;
        let bytes = collect(answer.body, usize::try_from(most).unwrap_or(usize::MAX), &doing).await;
        received(bytes.and_then(|bytes| {
            let size = size.unwrap_or(bytes.len() as u64);
            if bytes.len() as u64 != size.min(most) {
                return Err(StoreError::Unavailable(format!(
                    "{doing}: the response was interrupted"
                )));
            }
            Ok(Some(ObjectTail { size, etag, bytes }))
        }))
    }
}
