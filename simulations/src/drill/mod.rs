//! Drills: failures on real etcd and real agents, whose AWS calls go to stores in this process.
//!
//! The modules are in reading order: the stores, the machines, what is observed, what is checked, the
//! drills, and drills on hosts with a systemd of their own.

pub mod trouble;
pub mod policy;
pub mod relay;
pub mod object_files;
pub mod object_store;
mod object_access;
mod object_uploads;
pub mod object_server;
mod table_access;
pub mod table_server;
pub mod cloud_server;
pub mod process;
pub mod status;
pub mod outside;
pub mod stores;
pub mod client_url;
pub mod small_disk;
pub mod host;
pub mod writer;
pub mod timeline;
pub mod recording;
pub mod verdict;
pub mod cluster;
pub mod report;
pub mod picture;
pub mod html;
pub mod scenarios;
pub mod rig;
pub mod hosts;
