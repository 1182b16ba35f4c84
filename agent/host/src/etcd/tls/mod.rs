//! Reads and verifies certificates as etcd and etcdctl do.

pub mod expiry;
pub(crate) mod x509;
pub(crate) mod certificates;
pub(crate) mod verifier;
