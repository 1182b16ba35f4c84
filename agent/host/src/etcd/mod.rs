//! etcd's API, its database file, its certificates, its tools and its settings.

pub mod client;
pub mod db;
pub mod tls;
pub mod tools;
pub mod config;
pub(crate) mod last_error;
