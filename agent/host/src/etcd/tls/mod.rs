//! Reads the certificate files of etcd and of its clients.

pub mod expiry;
pub mod peer;
pub(crate) mod certificates;
