//! Names etcd's unit and the files that the agent gives it.

use std::path::PathBuf;

/// etcd's unit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EtcdUnit {
    /// `ETCDADM_MEMBER_SYSTEMD_UNIT_NAME`, or `ETCDADM_MEMBER_SYSTEMD_SERVICE_NAME` and `.service`.
    pub name: String,
    /// `ETCDADM_MEMBER_ENV_FILE`: the file that the unit reads after all other variables.
    pub member_file: PathBuf,
    /// `REQUORUM_RUNTIME_DIR`, default `/run/requorum`: for files that must be gone after a reboot.
    pub runtime_dir: PathBuf,
}
