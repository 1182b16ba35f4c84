//! The files that the agent and the gate of a static pod share. The pod mounts both directories at the same paths.

use crate::{
    disk::durable,
    process::{exec_config::ExecConfig, member_process::is_locked, stored_start::StoredStart},
};
use protocol::turn::StartEtcd;
use serde::{Deserialize, Serialize};
use std::{
    fs::{self, File, Permissions},
    io::{self, Write as _},
    os::unix::fs::{MetadataExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
};

/// The name of the gate's program.
pub(super) const PROGRAM: &str = "requorum-gate";

/// Where the files are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GateFiles {
    /// The agent's state directory. The pod can only read it, except for the tools.
    pub state_dir: PathBuf,
    /// Emptied at boot.
    pub runtime_dir: PathBuf,
}

/// A start that the coordinator decided on.
#[derive(Serialize, Deserialize)]
pub(super) struct Permit {
    pub(super) start: StoredStart,
    pub(super) data_dir: DirId,
    /// They replace the flags of the manifest. An empty one removes its flag.
    pub(super) variables: Vec<(String, String)>,
    pub(super) skips_check: bool,
}

impl Permit {
    pub(super) fn new(config: &ExecConfig, start: &StartEtcd) -> Self {
        Self {
            start: StoredStart::new(start),
            data_dir: DirId::of(&config.data_dir),
            variables: config.variables(Some(start)),
            skips_check: config.is_in_restore(start),
        }
    }
}

/// Device and inode of a directory. A container keeps the directory that it mounted, even if the host has another
/// one at that path by now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct DirId(Option<(u64, u64)>);

impl DirId {
    pub(super) fn of(dir: &Path) -> Self {
        Self(fs::metadata(dir).ok().map(|found| (found.dev(), found.ino())))
    }
}

impl GateFiles {
    /// The directory into which the gate copies etcd's programs.
    pub fn tools_in(state_dir: &Path) -> PathBuf {
        state_dir.join("tools")
    }

    pub(super) fn tools(&self) -> PathBuf {
        Self::tools_in(&self.state_dir)
    }

    pub(super) fn gate_dir(&self) -> PathBuf {
        self.state_dir.join("gate")
    }

    /// A copy, so that etcd still starts after the package was removed.
    pub(super) fn program(&self) -> PathBuf {
        self.gate_dir().join(PROGRAM)
    }

    /// Exists if the manifest had the gate when the agent last saw it.
    pub(super) fn seen_in_manifest(&self) -> PathBuf {
        self.gate_dir().join("in-manifest")
    }

    /// Says when the present manifest was first seen.
    pub(super) fn sighting(&self) -> PathBuf {
        self.gate_dir().join("manifest-seen.json")
    }

    /// The manifest as it was without the gate.
    pub(super) fn original_manifest(&self) -> PathBuf {
        self.state_dir.join("etcd.yaml.before-setup")
    }

    /// The names of the settings that the user had written before the first setup.
    pub(super) fn users_settings(&self) -> PathBuf {
        self.state_dir.join("settings.before-setup")
    }

    /// Names the two directories for whose difference a gate last ended its container.
    pub(super) fn remount(&self) -> PathBuf {
        self.runtime_dir.join("gate-remount.json")
    }

    /// Exists if etcd was running when `setup` installed the gate ([`protocol::boot::gate_in_pod`]).
    pub(super) fn ran_at_setup(&self) -> PathBuf {
        self.gate_dir().join("ran-at-setup")
    }

    /// Locked by a gate from its last check until its etcd has ended.
    pub(super) fn start_lock(&self) -> PathBuf {
        self.runtime_dir.join("etcd.lock")
    }

    /// Locked by a gate while it lives. It contains the reason if the gate holds etcd back.
    pub(super) fn presence(&self) -> PathBuf {
        self.runtime_dir.join("gate.lock")
    }

    pub(super) fn last_exit(&self) -> PathBuf {
        self.runtime_dir.join("etcd.exit")
    }

    pub(super) fn socket(&self) -> PathBuf {
        self.runtime_dir.join("gate.sock")
    }

    pub(super) fn permit(&self) -> PathBuf {
        self.runtime_dir.join("pod-permit.json")
    }

    /// Whether the kubelet runs a gate.
    pub fn has_gate(&self) -> bool {
        is_locked(&self.presence()).unwrap_or(false)
    }

    /// Why the running gate holds etcd back, if it does.
    pub fn refusal(&self) -> Option<String> {
        fs::read_to_string(self.presence()).ok().filter(|why| !why.is_empty() && self.has_gate())
    }

    /// The value of `REQUORUM_INSTANCE`, which the gate can't read from the settings.
    pub fn instance(&self) -> Option<String> {
        fs::read_to_string(self.gate_dir().join("instance")).ok()
    }

    /// Copies the gate from `dir`. `instance`: the machine's id, unless the gate finds the same by itself.
    ///
    /// # Errors
    /// The program is missing, or the state directory can't be written.
    pub fn install(&self, dir: &Path, instance: Option<&str>) -> io::Result<()> {
        let file = self.gate_dir().join("instance");
        match instance {
            Some(instance) => durable::write(&file, instance.as_bytes())?,
            None => durable::remove(&file)?,
        }
        durable::make_dirs(&self.tools())?;
        copy_program(&dir.join(PROGRAM), &self.program())
    }
}

/// Replaces a program by a copy of another one, unless they are equal. Processes that run the old one go on.
pub(super) fn copy_program(from: &Path, to: &Path) -> io::Result<()> {
    let named = |why: io::Error| io::Error::new(why.kind(), format!("{}: {why}", from.display()));
    let program = fs::read(from).map_err(named)?;
    if fs::read(to).is_ok_and(|old| old == program) {
        return Ok(());
    }
    replace(to, &program, 0o755)
}

/// Replaces a file at once. The name of the temporary file begins with a dot, so the kubelet ignores it.
pub(super) fn replace(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    let (dir, name) = path.parent().zip(path.file_name()).ok_or(io::ErrorKind::InvalidInput)?;
    let temporary = dir.join(format!(".{}.new", name.display()));
    let write = || {
        durable::make_dirs(dir)?;
        let mut file = File::create(&temporary)?;
        file.set_permissions(Permissions::from_mode(mode))?;
        file.write_all(bytes)?;
        file.sync_all()?;
        drop(file); // a program can't be run while it is open for writing
        durable::rename(&temporary, path)
    };
    write().map_err(|why: io::Error| {
        drop(fs::remove_file(&temporary)); // there may be none
        io::Error::new(why.kind(), format!("{}: {why}", path.display()))
    })
}
