//! The ports on this machine: etcd with its log and tools, the disks, processes, systemd and the kubelet. It also reads the
//! files that configure etcd.

pub mod env_file;
pub mod yaml_size;
pub mod etcd_file;
pub mod wal;
pub mod disk;
pub mod service_kind;
pub mod systemd;
pub mod etcd;
pub mod process;
pub mod pod;
