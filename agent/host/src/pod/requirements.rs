//! What the gate needs of the host and of etcd's image. No check writes anything.

use super::files::{GateFiles, PROGRAM};
use crate::{disk::volumes::nearest, process::process_table::EtcdProcess};
use agent_ports::snapshots::supports_quarantine;
use rustix::fs::{Access, StatVfsMountFlags, access, statvfs};
use std::{fs, path::Path, process::Command};

pub(super) fn version(version: &str) -> Result<(), String> {
    if supports_quarantine(version) {
        return Ok(());
    }
    Err(format!("etcd is {version}, and a restore needs 3.5.13 or newer: upgrade etcd first"))
}

/// The gate in `dir` is static, and its copy will be executable.
pub(super) fn gate(dir: &Path, files: &GateFiles) -> Result<(), String> {
    let program = dir.join(PROGRAM);
    let tried = Command::new(&program).arg("--check").output();
    let tried = tried.map_err(|why| format!("{}: {why}", program.display()))?;
    if !tried.status.success() {
        return Err(String::from_utf8_lossy(&tried.stderr).trim().to_owned());
    }
    let mount = nearest(&files.gate_dir()).and_then(|dir| statvfs(dir).ok());
    if mount.is_some_and(|mount| mount.f_flag.contains(StatVfsMountFlags::NOEXEC)) {
        let dir = files.state_dir.display();
        return Err(format!(
            "{dir} is mounted with noexec, so the gate can't run there: set another REQUORUM_STATE_DIR"
        ));
    }
    Ok(())
}

/// The kubelet starts no pod that mounts a missing file.
pub(super) fn machine_id() -> Result<(), String> {
    let found = Path::new("/etc/machine-id").is_file().then_some(());
    found.ok_or_else(|| "the gate needs /etc/machine-id: run `systemd-machine-id-setup`".into())
}

/// The file can be created or replaced.
pub(super) fn writable(file: &Path) -> Result<(), String> {
    let dir = nearest(file).unwrap_or(file);
    access(dir, Access::WRITE_OK)
        .map_err(|why| format!("{} can't be written: {why}", file.display()))
}

/// The image of this etcd has the tool that the gate copies for the agent.
pub(super) fn tools(etcd: &EtcdProcess) -> Result<(), String> {
    let pid = etcd.id.pid;
    let Ok(program) = fs::read_link(format!("/proc/{pid}/exe")) else { return Ok(()) };
    let tool = program.with_file_name("etcdctl");
    let exists =
        |file: &Path| fs::symlink_metadata(format!("/proc/{pid}/root{}", file.display())).is_ok();
    if !exists(&tool) && exists(&program) {
        let tool = tool.display();
        return Err(format!(
            "etcd's image has no {tool}: install etcd's programs on the host, and add --etcd-dir DIR"
        ));
    }
    Ok(())
}
