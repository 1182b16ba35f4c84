//! Compares ETags, and remembers whether the store wants them without quotes in the `If-Match` of a write.
//!
//! HTTP demands the quotes, but DigitalOcean and older Ceph answer 412 to them. If a write is refused although
//! the object has the named version, it is repeated without quotes. If that succeeds, they stay away.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

/// Whether a store has shown that it refuses quotes. Clones share what is known.
#[derive(Clone, Debug, Default)]
pub(crate) struct EtagQuotes(Arc<AtomicBool>);

impl EtagQuotes {
    pub(crate) fn are_refused(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    pub(crate) fn set_refused(&self) {
        if !self.0.swap(true, Ordering::Relaxed) {
            tracing::info!("the store refuses quotes in If-Match, so ETags are sent without them");
        }
    }
}

pub(crate) fn unquoted(etag: &str) -> &str {
    etag.trim_matches('"')
}

/// Some stores quote an ETag in headers and not in XML.
pub(crate) fn is_same_etag(one: &str, other: &str) -> bool {
    unquoted(one) == unquoted(other)
}
