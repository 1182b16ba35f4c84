//! etcd's API, its tools, and members that are started on copies of data.

pub(crate) mod opening;
mod key_space;
mod past_keys;
pub(crate) mod child;
pub mod flags;
pub mod flags_as_file;
pub(crate) mod installed;
pub(crate) mod last_error;
pub(crate) mod rehearsal;
pub mod client;
pub mod etcdutl;
pub(crate) mod tools;
pub(crate) mod scratch_member;
pub(crate) mod salvage;
pub(crate) mod bolt;
mod x509;
pub mod expiry;
pub mod old_members;
pub(crate) mod corruption_check;
