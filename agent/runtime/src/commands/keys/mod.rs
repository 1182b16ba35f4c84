//! Reads the keys of past revisions, and writes them back into the running cluster.

pub mod past;
mod compare;
mod show;
mod log;
pub mod kubernetes;
mod replay;
mod volumes;
mod writer;
pub mod restore;
pub mod kube;
