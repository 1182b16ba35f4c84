//! Reads etcd's database, as a file or while it is received. No etcd is started.

pub mod pages;
pub mod trailer;
pub(crate) mod key_counter;
pub(crate) mod bolt;
pub(crate) mod key_space;
pub(crate) mod past_keys;
#[cfg(any(test, feature = "fuzz"))]
pub mod exercise;
