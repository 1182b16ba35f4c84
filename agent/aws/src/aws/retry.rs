//! The two retries that the SDK does not make: of a write that met a concurrent write, and of a read whose response
//! body was truncated. Neither says anything about the store, so the coordinator need not decide on them. Every other
//! retry is the coordinator's decision.

use agent_ports::object_store::StoreError;
use backoff::{Error, ExponentialBackoff, ExponentialBackoffBuilder};
use std::{future::Future, time::Duration};
use tokio::time::{Instant, sleep};

/// Pause before the second try. Each further one doubles, give or take a half.
const FIRST_PAUSE: Duration = Duration::from_millis(25);
/// How long a write is repeated: much shorter than any caller waits.
const RETRY_TIME: Duration = Duration::from_millis(1500);

/// Tries of a read. If one body in three is truncated, 98 of 100 downloads of 1,000 ranges still succeed.
const READ_TRIES: u32 = 10;
/// The pause after a truncated body grows by this much with each try.
const READ_PAUSE: Duration = Duration::from_millis(10);
/// No further try of a read begins after this time.
const READ_TIME: Duration = Duration::from_secs(60);

/// The result of one try.
pub(crate) enum TryResult<T> {
    /// The store has decided.
    Done(T),
    /// Another write was in progress, or the response body was truncated.
    Again(StoreError),
}

/// Classifies the result of receiving a response body, for [`retry_truncated`].
pub(crate) fn received<T>(body: Result<T, StoreError>) -> Result<TryResult<T>, StoreError> {
    match body {
        Err(error @ StoreError::Unavailable(_)) => Ok(TryResult::Again(error)),
        body => body.map(TryResult::Done),
    }
}

/// Repeats a GetObject until its body is complete. The SDK's own retries end once it has the headers.
///
/// # Errors
/// Any other error at once; the last truncation when no tries are left.
pub(crate) async fn retry_truncated<T, F>(mut read: impl FnMut() -> F) -> Result<T, StoreError>
where
    F: Future<Output = Result<TryResult<T>, StoreError>>,
{
    let (began, mut tries) = (Instant::now(), 1);
    loop {
        match read().await? {
            TryResult::Done(body) => return Ok(body),
            TryResult::Again(error) if tries == READ_TRIES || began.elapsed() > READ_TIME => {
                return Err(error);
            }
            TryResult::Again(_) => sleep(READ_PAUSE * tries).await,
        }
        tries += 1;
    }
}

/// Repeats `attempt` until the store has decided, or the time is up.
///
/// # Errors
/// Any other error of the store at once; the last refusal of this kind when the time is up.
pub(crate) async fn retry_concurrent<T, F>(mut attempt: impl FnMut() -> F) -> Result<T, StoreError>
where
    F: Future<Output = Result<TryResult<T>, StoreError>>,
{
    let once = || {
        let attempt = attempt();
        async {
            match attempt.await {
                Ok(TryResult::Done(answer)) => Ok(answer),
                Ok(TryResult::Again(error)) => Err(Error::transient(error)),
                Err(error) => Err(Error::permanent(error)),
            }
        }
    };
    backoff::future::retry(policy(), once).await
}

fn policy() -> ExponentialBackoff {
    ExponentialBackoffBuilder::new()
        .with_initial_interval(FIRST_PAUSE)
        .with_multiplier(2.0)
        .with_max_elapsed_time(Some(RETRY_TIME))
        .build()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    fn concurrent() -> StoreError {
        StoreError::Unavailable("another write".into())
    }

    #[tokio::test]
    async fn only_concurrent_writes_are_tried_again() {
        let tries = Cell::new(0);
        let answer = retry_concurrent(|| async {
            tries.set(tries.get() + 1);
            Ok(if tries.get() < 3 { TryResult::Again(concurrent()) } else { TryResult::Done(7) })
        });
        assert_eq!(answer.await, Ok(7));
        assert_eq!(tries.get(), 3);
        let refused: Result<u8, _> = retry_concurrent(|| async {
            tries.set(tries.get() + 1);
            Err(StoreError::Forbidden("no".into()))
        })
        .await;
        assert_eq!((refused, tries.get()), (Err(StoreError::Forbidden("no".into())), 4));
    }
}
