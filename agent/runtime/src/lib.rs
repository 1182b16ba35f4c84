//! The running agent: its loop, the effects that it performs ([`driver`]), and what it tells operators
//! ([`report`]). It reaches etcd, disks and stores only through the traits of `agent-ports`.

pub mod report;
pub mod driver;
