//! The only modules that name AWS, etcd, systemd or a path. Each implements one of the
//! [`ports`](crate::ports).

pub mod clock;
pub mod aws;
pub mod dynamodb;
pub mod s3;
pub mod wal;
pub mod disk;
pub mod systemd;
pub mod etcd;
pub mod process;
pub mod webhook;
