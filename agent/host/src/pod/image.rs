//! etcd as the gate finds it in its container: the command that starts it, and the programs that the agent needs.

use super::files::{Permit, copy_program};
use crate::{
    etcd::config::{corruption_check, flags::flags},
    process::etcd_settings::variable,
};
use std::{
    env, io,
    path::{Path, PathBuf},
};
use tokio::process::Command;

/// The manifest's command without the gate.
pub(super) struct EtcdCommand {
    pub(super) program: String,
    pub(super) arguments: Vec<String>,
}

impl EtcdCommand {
    /// The value of a flag, or else of its variable.
    pub(super) fn setting(&self, name: &str) -> Option<String> {
        let flag = flags(&self.arguments).into_iter().rev().find(|flag| flag.name == name);
        flag.and_then(|flag| flag.value.map(ToOwned::to_owned))
            .or_else(|| env::var(variable(name)).ok())
    }

    /// The command for one start. Without a permit it is the manifest's.
    pub(super) fn for_start(&self, permit: Option<&Permit>) -> Command {
        let mut command = Command::new(&self.program);
        let mut arguments = self.arguments.clone();
        if let Some(permit) = permit {
            // etcd refuses to start with both a flag and its variable
            for flag in flags(&self.arguments).iter().rev() {
                if permit.variables.iter().any(|(name, _)| *name == variable(flag.name)) {
                    arguments.drain(flag.words.0..flag.words.1);
                }
            }
            command.envs(permit.variables.iter().cloned());
            if permit.skips_check {
                arguments = corruption_check::off_in_flags(&arguments);
                let own = env::vars_os().filter_map(|(name, value)| {
                    name.into_string().ok().zip(value.into_string().ok())
                });
                command.envs(corruption_check::off_in_variables(own));
            }
        }
        command.args(arguments);
        command
    }

    /// Copies etcd, etcdctl and etcdutl. In images of 3.5 that lack etcdutl, etcdctl has its commands.
    pub(super) fn copy_tools(&self, into: &Path) -> io::Result<()> {
        let dir = self.dir().ok_or_else(|| io::Error::other("etcd is not on PATH"))?;
        let restores = if dir.join("etcdutl").is_file() { "etcdutl" } else { "etcdctl" };
        [("etcd", "etcd"), ("etcdctl", "etcdctl"), (restores, "etcdutl")]
            .iter()
            .try_for_each(|(from, to)| copy_program(&dir.join(from), &into.join(to)))
    }

    fn dir(&self) -> Option<PathBuf> {
        let named = Path::new(&self.program).parent().filter(|dir| dir.is_absolute());
        let path = env::var_os("PATH").unwrap_or_default();
        named
            .map(Path::to_owned)
            .or_else(|| env::split_paths(&path).find(|dir| dir.join(&self.program).is_file()))
    }
}
