//! How snapshots are stored: compression, encryption, and the packs of changed blocks.

pub mod keys;
pub(crate) mod codec;
pub(crate) mod pack;
