//! Takes snapshots of running and stopped members, uploads them, and lists them in the bucket.

pub mod export;
pub(crate) mod running;
pub(crate) mod salvage;
pub(crate) mod old_member;
pub(crate) mod upload;
pub(crate) mod content;
pub(crate) mod publish;
pub(crate) mod export_stream;
pub(crate) mod chain;
pub(crate) mod open_chain;
pub(crate) mod diff;
mod spool;
