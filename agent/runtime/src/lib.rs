//! The running agent: its loop, the effects that it performs ([`driver`]), and what it tells operators
//! ([`report`]). [`commands`] does the work of the command line. The crate reaches etcd, disks and stores only through the traits of `agent-ports`.

pub mod exit;
pub mod report;
pub mod driver;
pub mod commands;
