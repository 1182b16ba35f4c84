//! Writes an object in one request, under a condition that the store checks.
//!
//! If the store refuses a write because another one is in progress (409), the write is repeated. If the
//! condition did not hold, the object there may be this call's own, stored by a try whose answer was lost: the
//! write succeeded if the bytes are equal.

use crate::{
    aws::{
        errors::{is_no_such_key, meaning, status_and_code},
        retry::{TryResult, received, retry_concurrent, retry_truncated},
    },
    s3::{
        S3Store, read_small,
        target::{WriteCondition, bulk},
    },
};
use agent_ports::object_store::{PutOutcome, StoreError};
use aws_sdk_s3::primitives::ByteStream;

/// Size in bytes up to which a write has the timeouts of a small call.
const SMALL_MAX: usize = 1 << 20;

/// The result of one request.
enum Attempt {
    Decided(PutOutcome),
    /// Another write was in progress, or the refusal is out of date.
    Concurrent,
    /// 412, although the object has the version that the condition names.
    WronglyRefused,
}

impl S3Store {
    /// Writes an object under a condition, and repeats that while other writes are in progress.
    pub(super) async fn put(
        &self,
        key: &str,
        bytes: Vec<u8>,
        condition: WriteCondition<'_>,
    ) -> Result<PutOutcome, StoreError> {
        retry_concurrent(|| self.try_to_put(key, &bytes, condition)).await
    }

    async fn try_to_put(
        &self,
        key: &str,
        bytes: &[u8],
        condition: WriteCondition<'_>,
    ) -> Result<TryResult<PutOutcome>, StoreError> {
        let condition = condition.for_store(&self.quotes);
        let mut attempt = self.send_put(key, bytes, condition).await?;
        if let (Attempt::WronglyRefused, Some(unquoted)) = (&attempt, condition.without_quotes()) {
            attempt = self.send_put(key, bytes, unquoted).await?;
            if matches!(attempt, Attempt::Decided(PutOutcome::Done { .. })) {
                self.quotes.set_refused();
            }
        }
        Ok(match attempt {
            Attempt::Decided(outcome) => TryResult::Done(outcome),
            // the test at an agent's start reports such a store
            Attempt::WronglyRefused => TryResult::Done(PutOutcome::Conflict),
            Attempt::Concurrent => TryResult::Again(StoreError::Unavailable(format!(
                "{}: every attempt conflicted with another write to this key",
                self.doing("writing", key)
            ))),
        })
    }

    async fn send_put(
        &self,
        key: &str,
        bytes: &[u8],
        condition: WriteCondition<'_>,
    ) -> Result<Attempt, StoreError> {
        let doing = self.doing("writing", key);
        let body = ByteStream::from(bytes.to_vec());
        let call = self.client.put_object().bucket(&self.bucket).key(key).body(body);
        let call = call
            .set_if_none_match(condition.none_match())
            .set_if_match(condition.matches().map(ToOwned::to_owned))
            .set_server_side_encryption(self.encryption.algorithm())
            .set_ssekms_key_id(self.encryption.key());
        let large = bytes.len() > SMALL_MAX;
        let call = if large { call.customize().config_override(bulk()) } else { call.customize() };
        let error = match call.send().await {
            Ok(answer) => {
                let no_etag = || StoreError::Bad(format!("{doing}: the response has no ETag"));
                let etag = answer.e_tag.ok_or_else(no_etag)?;
                return Ok(Attempt::Decided(PutOutcome::Done { etag }));
            }
            Err(error) => error,
        };
        match status_and_code(&error).0 {
            412 => self.outcome_after_refusal(key, bytes, condition).await,
            404 if is_no_such_key(&error) && condition.matches().is_some() => {
                Ok(match self.outcome_after_refusal(key, bytes, condition).await? {
                    Attempt::Decided(outcome) => Attempt::Decided(outcome),
                    // the 404 was wrong, which says nothing about quotes
                    Attempt::Concurrent | Attempt::WronglyRefused => Attempt::Concurrent,
                })
            }
            409 => Ok(Attempt::Concurrent),
            _ => Err(meaning(&error, &doing)),
        }
    }

    /// Decides on a single version, because others may replace the object at any moment.
    async fn outcome_after_refusal(
        &self,
        key: &str,
        own_bytes: &[u8],
        condition: WriteCondition<'_>,
    ) -> Result<Attempt, StoreError> {
        retry_truncated(|| async {
            let Some(answer) = self.open(key).await? else {
                return Ok(TryResult::Done(match condition {
                    WriteCondition::Match(_) => Attempt::Decided(PutOutcome::Conflict),
                    WriteCondition::Absent => Attempt::Concurrent, // deleted since the refusal
                }));
            };
            if answer.e_tag().is_some_and(|etag| condition.names(etag)) {
                return Ok(TryResult::Done(Attempt::WronglyRefused));
            }
            let there = read_small(answer, own_bytes.len(), &self.doing("reading", key)).await;
            let outcome = match there {
                Ok(object) if object.bytes == own_bytes => {
                    Ok(PutOutcome::Done { etag: object.etag })
                }
                // `Bad`: it is larger, and was not read
                Ok(_) | Err(StoreError::Bad(_)) => Ok(PutOutcome::Conflict),
                Err(error) => Err(error),
            };
            received(outcome.map(Attempt::Decided))
        })
        .await
    }
}
