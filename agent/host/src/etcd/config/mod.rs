//! etcd's flags and its configuration file.

pub mod flags;
pub mod flags_as_file;
pub(crate) mod corruption_check;
