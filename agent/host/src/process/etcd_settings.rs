//! What a running etcd was told: by flags, by variables, or by a configuration file.

use crate::etcd_file;
use agent_ports::limits;
use protocol::fit::DEFAULT_QUOTA;
use rustix::time::{ClockId, clock_gettime};
use std::{
    fs,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

/// The settings of a process: its flags and its environment, as etcd reads them. Flags win.
pub(super) struct EtcdSettings<'a> {
    pub(super) arguments: &'a [String],
    pub(super) environment: Option<&'a [String]>,
}

impl EtcdSettings<'_> {
    /// A process that has just begun shows no arguments and no environment yet. Then it would be wrong to
    /// assume etcd's defaults.
    pub(super) fn is_complete(&self) -> bool {
        !self.arguments.is_empty() && self.environment.is_some_and(|seen| !seen.is_empty())
    }

    /// The settings in its configuration file, by the names of their flags. `None`: the file may have changed since
    /// the process read it, or can't be read. `dir`: its directory in /proc. `started`: in clock ticks after boot.
    pub(super) fn in_file(&self, dir: &Path, started: u64) -> Option<Vec<(String, String)>> {
        let path = resolved(dir, self.value("config-file")?)?;
        let path = dir.join("root").join(path.strip_prefix("/").ok()?);
        let now = |clock| Duration::try_from(clock_gettime(clock)).ok();
        let booted = now(ClockId::Realtime)?.checked_sub(now(ClockId::Boottime)?)?;
        // a tick is 10 ms for programs, and etcd reads the file later than that
        let read = booted + Duration::from_millis(10 * (started + 2));
        let found = fs::metadata(&path).ok()?;
        let changed = Duration::new(
            u64::try_from(found.ctime()).ok()?,
            u32::try_from(found.ctime_nsec()).ok()?,
        );
        let text = limits::read_text(&path).ok().filter(|_| changed <= read)?;
        etcd_file::settings(&text).ok()
    }

    /// Whether it has a configuration file, with which it ignores all other settings. An empty name counts as
    /// none.
    pub(super) fn has_file(&self) -> bool {
        self.value("config-file").is_some_and(|file| !file.is_empty())
    }

    /// The data dir in its settings, or etcd's default. `None`: unknown.
    pub(super) fn data_dir(&self) -> Option<String> {
        let configured = self.value("data-dir");
        if self.has_file() || configured.is_none() && !self.is_complete() {
            return None;
        }
        configured.or_else(|| {
            let name = self.value("name").unwrap_or_else(|| "default".to_owned());
            Some(format!("{name}.etcd"))
        })
    }

    pub(super) fn quota(&self) -> Option<u64> {
        let configured = self.value(QUOTA);
        if self.has_file() || (configured.is_none() && !self.is_complete()) {
            return None;
        }
        quota(configured.as_deref())
    }

    pub(super) fn value(&self, name: &str) -> Option<String> {
        self.flag(name).or_else(|| self.variable(name))
    }

    /// `--name=value`, `--name value`, with one dash or two; the last one counts.
    fn flag(&self, name: &str) -> Option<String> {
        let mut value = None;
        for (at, argument) in self.arguments.iter().enumerate() {
            let Some(flag) = argument.strip_prefix('-') else { continue };
            let flag = flag.strip_prefix('-').unwrap_or(flag);
            if flag == name {
                value = self.arguments.get(at + 1).cloned();
            } else if let Some(given) =
                flag.strip_prefix(name).and_then(|rest| rest.strip_prefix('='))
            {
                value = Some(given.to_owned());
            }
        }
        value
    }

    fn variable(&self, name: &str) -> Option<String> {
        let name = format!("{}=", variable(name));
        self.environment?.iter().find_map(|pair| pair.strip_prefix(&name)).map(ToOwned::to_owned)
    }
}

/// The flag that sets the quota.
pub(crate) const QUOTA: &str = "quota-backend-bytes";

/// The quota in bytes that a value sets; `None`: it is no number. 0 is the default, and a negative number means no
/// quota ([SRC] server/storage/quota.go `NewBackendQuota`).
pub(crate) fn quota(configured: Option<&str>) -> Option<u64> {
    match configured.map_or(Ok(0), str::parse::<i64>).ok()? {
        0 => Some(DEFAULT_QUOTA),
        quota => Some(u64::try_from(quota).unwrap_or(u64::MAX)),
    }
}

/// A path as the process resolves it: relative to its working directory.
pub(super) fn resolved(dir: &Path, path: String) -> Option<PathBuf> {
    let path = PathBuf::from(path);
    if path.is_absolute() {
        Some(path)
    } else {
        Some(fs::read_link(dir.join("cwd")).ok()?.join(path))
    }
}

/// The environment variable of an etcd flag: `data-dir` is `ETCD_DATA_DIR`.
pub fn variable(flag: &str) -> String {
    format!("ETCD_{}", flag.to_ascii_uppercase().replace('-', "_"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn configured(arguments: &[&str], environment: Option<&[&str]>) -> Option<String> {
        let owned = |all: &[&str]| all.iter().map(ToString::to_string).collect::<Vec<_>>();
        let (arguments, environment) = (owned(arguments), environment.map(owned));
        EtcdSettings { arguments: &arguments, environment: environment.as_deref() }.data_dir()
    }

    #[test]
    fn a_data_dir_is_found_in_flags_and_variables() {
        let dir = Some("/d".to_owned());
        assert_eq!(configured(&["etcd", "--data-dir", "/d"], None), dir);
        assert_eq!(configured(&["etcd", "-data-dir=/d"], None), dir);
        assert_eq!(configured(&["etcd"], Some(&["ETCD_DATA_DIR=/d"])), dir);
        assert_eq!(configured(&["etcd", "--data-dir=/d"], Some(&["ETCD_DATA_DIR=/e"])), dir);
        assert_eq!(
            configured(&["etcd", "--name", "a"], Some(&["HOME=/"])),
            Some("a.etcd".to_owned())
        );
    }

    #[test]
    fn a_quota_is_found_in_flags_and_variables() {
        let quota = |arguments: &[&str], environment: &[&str]| {
            let owned = |all: &[&str]| all.iter().map(ToString::to_string).collect::<Vec<_>>();
            let (arguments, environment) = (owned(arguments), owned(environment));
            EtcdSettings { arguments: &arguments, environment: Some(&environment) }.quota()
        };
        let home = ["HOME=/"];
        assert_eq!(quota(&["etcd", "--quota-backend-bytes=16777216"], &home), Some(16 << 20));
        assert_eq!(quota(&["etcd"], &["ETCD_QUOTA_BACKEND_BYTES=16777216"]), Some(16 << 20));
        assert_eq!(quota(&["etcd"], &home), Some(DEFAULT_QUOTA));
        assert_eq!(quota(&["etcd", "--quota-backend-bytes", "-1"], &home), Some(u64::MAX));
        assert_eq!(quota(&["etcd", "--config-file=/c"], &home), None);
        let emptied = ["ETCD_CONFIG_FILE=", "ETCD_QUOTA_BACKEND_BYTES=16777216"];
        assert_eq!(quota(&["etcd"], &emptied), Some(16 << 20), "as the gate writes it");
        assert_eq!(quota(&["etcd", "--quota-backend-bytes=many"], &home), None);
        assert_eq!(quota(&["etcd"], &[]), None, "it has only just begun");
    }

    #[test]
    fn what_can_not_be_read_is_not_guessed() {
        assert_eq!(configured(&["etcd"], None), None);
        assert_eq!(configured(&["etcd", "--config-file", "/c"], Some(&["HOME=/"])), None);
        let ignored = ["ETCD_CONFIG_FILE=/c", "ETCD_DATA_DIR=/d"];
        assert_eq!(configured(&["etcd"], Some(&ignored)), None);
    }

    #[test]
    fn a_process_that_has_only_just_begun_shows_nothing_yet() {
        assert_eq!(configured(&[], Some(&[])), None);
        assert_eq!(configured(&[], Some(&["HOME=/"])), None);
        assert_eq!(configured(&["etcd"], Some(&[])), None);
        assert_eq!(configured(&["etcd", "--data-dir=/d"], Some(&[])), Some("/d".to_owned()));
    }
}
