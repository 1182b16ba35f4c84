//! Measures how far this machine's clock differs from the stores', by the `Date` of each answer.
//!
//! S3 and DynamoDB refuse requests that are dated more than 15 minutes off. The SDK (aws-runtime from 1.10
//! on) then repeats the request with their date and uses that from then on, unless
//! `AWS_DISABLE_CLOCK_SKEW_CORRECTION` is set or answers have no `Date`. So most agents with a wrong clock
//! still reach their stores, and without this measurement the clock would go unnoticed until a certificate
//! seems expired.

use aws_smithy_runtime_api::{
    box_error::BoxError,
    client::{
        interceptors::{Intercept, context::BeforeDeserializationInterceptorContextRef},
        runtime_components::RuntimeComponents,
    },
    http::Headers,
};
use aws_smithy_types::{DateTime, config_bag::ConfigBag, date_time::Format};
use std::{
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::SystemTime,
};

/// Smaller changes are ignored, in seconds: answers take time, and their dates have whole seconds.
const JITTER: u64 = 30;

/// The difference that the last answer showed, shared by all clients.
#[derive(Clone, Debug, Default)]
pub struct StoreTime(Arc<AtomicI64>);

impl StoreTime {
    /// Seconds that this machine's clock is ahead of the stores'; negative: behind. 0 before the first
    /// answer.
    pub fn ahead(&self) -> i64 {
        self.0.load(Ordering::Relaxed)
    }

    /// Seconds since 1970 by the stores' clock.
    pub fn unix(&self) -> u64 {
        let here = DateTime::from(SystemTime::now()).secs();
        u64::try_from(here.saturating_sub(self.ahead())).unwrap_or(0)
    }

    /// Takes note of an answer that arrived at `now`.
    pub(crate) fn compare(&self, headers: &Headers, now: SystemTime) {
        // an answer from a cache has the date at which it was stored there
        let date = headers.get("date").filter(|_| headers.get("age").is_none());
        if let Some(there) = date.and_then(|date| DateTime::from_str(date, Format::HttpDate).ok()) {
            let ahead = DateTime::from(now).secs().saturating_sub(there.secs());
            if ahead.abs_diff(self.ahead()) > JITTER {
                self.0.store(ahead, Ordering::Relaxed);
            }
        }
    }
}

impl Intercept for StoreTime {
    fn name(&self) -> &'static str {
        "StoreTime"
    }

    fn read_after_transmit(
        &self,
        context: &BeforeDeserializationInterceptorContextRef<'_>,
        components: &RuntimeComponents,
        _: &mut ConfigBag,
    ) -> Result<(), BoxError> {
        if let Some(clock) = components.time_source() {
            self.compare(context.response().headers(), clock.now());
        }
        Ok(())
    }
}
