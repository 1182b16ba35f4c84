//! Drills: failures on real etcd and real agents, whose AWS calls go to stores in this process.
//!
//! The modules are in reading order: the machines, what is observed, what is checked, the
//! drills, and drills on hosts with a systemd of their own.

pub mod process;
pub mod status;
pub mod client_url;
pub mod small_disk;
pub mod host;
pub mod writer;
mod registers;
pub mod timeline;
pub mod recording;
pub mod verdict;
pub mod cluster;
pub mod peer_link;
pub mod report;
pub mod picture;
pub mod html;
pub mod scenarios;
pub mod rig;
pub mod hosts;
