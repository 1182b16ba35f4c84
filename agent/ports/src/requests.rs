//! Counts the requests to the stores by their price class.

#[cfg(feature = "aws")]
mod interceptor;

use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};

/// Requests that have the same price.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RequestKind {
    /// GET and HEAD.
    S3Reads,
    /// PUT, COPY and POST.
    S3Writes,
    /// LIST.
    S3Listings,
    /// Consistent reads.
    DynamodbReads,
    /// Writes.
    DynamodbWrites,
}

/// A number for each kind of request; a missing kind is 0.
pub type Requests = BTreeMap<RequestKind, u64>;

/// All requests of this process so far. Clones share the counts.
#[derive(Clone, Debug, Default)]
pub struct RequestCounter(Arc<Mutex<Requests>>);

impl RequestCounter {
    /// Counts one request.
    pub fn add(&self, kind: RequestKind) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner).entry(kind).or_default() += 1;
    }

    /// The requests so far.
    pub fn totals(&self) -> Requests {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}
