//! Reads the certificate files of etcd and of its clients.

pub mod expiry;
pub(crate) mod certificates;
