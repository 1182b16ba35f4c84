//! etcd's API, its database file, its certificates, its tools and its settings.

pub mod client;
pub(crate) mod db;
#[cfg(any(test, feature = "fuzz"))]
pub use db::exercise;
pub(crate) mod tls;
pub(crate) mod tools;
pub(crate) mod config;
pub(crate) mod last_error;

pub use config::{flags, flags_as_file};
pub use tls::{expiry, peer};
pub use tools::{etcdutl, old_members};
