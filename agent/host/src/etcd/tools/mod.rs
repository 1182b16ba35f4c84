//! Runs etcd's tools, and members that are started on copies of data.

pub mod etcdutl;
pub mod old_members;
pub(crate) mod child;
pub(crate) mod failures;
mod fresh_digest;
pub(crate) mod installed;
pub(crate) mod scratch_member;
pub(crate) mod opening;
pub(crate) mod salvage;
pub(crate) mod rehearsal;
