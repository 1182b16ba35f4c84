//! Tests of the ports on this machine, with real etcd, disks and processes.

mod common;
mod data_directories;
mod etcd;
mod log_dir;
mod machine;
mod service;
mod snapshots;
mod tls;
mod users;
mod wal;
mod wal_inputs;
