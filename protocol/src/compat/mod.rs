//! Released items that no longer fit, as conversions to and from those that the crate uses. They are exported at their
//! old paths, and documented by the items that they convert to.
//!
//! No other code of this repository uses them. Clippy enforces that, because it alone sees them as deprecated.

#![cfg_attr(clippy, deprecated = "only for programs that were written against a release")]
#![allow(deprecated)]
#![expect(missing_docs, reason = "see the items of the same names")]

pub mod added;
pub mod effect;
pub mod event;
pub mod extension;
pub(crate) mod coordinator;
pub(crate) mod member_data;
pub(crate) mod writes;
