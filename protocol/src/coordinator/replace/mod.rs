//! Replaces and removes single members while the others have a quorum.

pub(crate) mod replacing;
pub(crate) mod compare_members;
pub(crate) mod blocked;
pub(crate) mod cancel;
pub(crate) mod candidates;
pub(crate) mod removing;
pub(crate) mod early;
pub(crate) mod failing_disk;
mod hurrying;
