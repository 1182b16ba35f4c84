//! New JSON fields for documents whose released types can't gain a field.

use serde::{Deserialize, Serialize};

/// One JSON object with the fields of both parts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Extended<D, A> {
    /// The document as it was released.
    #[serde(flatten)]
    pub released: D,
    /// The new fields. They need `#[serde(default)]`, because an older agent does not send them.
    #[serde(flatten)]
    pub added: A,
}

impl<D, A> Extended<D, A> {
    /// Joins the two parts.
    pub const fn new(released: D, added: A) -> Self {
        Self { released, added }
    }
}
