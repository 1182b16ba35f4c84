//! Versions of etcd, and which of them can open a snapshot (`docs/internals/etcd.md#versions`).

use alloc::{format, string::String};
use core::fmt;

/// The first etcdutl that has `--bump-revision` and `--mark-compacted`. Snapshots of newer versions need no newer one.
pub const MIN_ETCDUTL: EtcdVersion = EtcdVersion(3, 5, 10);

/// A version of etcd or of its tools: major, minor and patch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EtcdVersion(pub u16, pub u16, pub u16);

impl EtcdVersion {
    /// Reads `3.5.30` or `3.6.0-rc.1`.
    pub fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split(['-', '+']).next()?.split('.').map(|part| part.parse().ok());
        let version = Self(parts.next()??, parts.next()??, parts.next()??);
        parts.next().is_none().then_some(version)
    }
}

impl fmt::Display for EtcdVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.0, self.1, self.2)
    }
}

/// The programs with which a node would restore a member; `None`: unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct InstalledVersions {
    /// The etcd that the next start runs.
    pub etcd: Option<EtcdVersion>,
    /// The etcdutl that the agent runs.
    pub etcdutl: Option<EtcdVersion>,
}

impl InstalledVersions {
    /// Why these programs can't restore a snapshot that needs `min_etcd`. A program of unknown version is assumed to
    /// work.
    pub fn too_old_for(self, min_etcd: Option<EtcdVersion>) -> Option<String> {
        let older = |program: &str, found: Option<EtcdVersion>, needed: Option<EtcdVersion>| {
            let (found, needed) = found.zip(needed).filter(|(found, needed)| found < needed)?;
            Some(format!("its {program} is {found}, and the snapshot needs {needed} or newer"))
        };
        older("etcd", self.etcd, min_etcd)
            .or_else(|| older("etcdutl", self.etcdutl, Some(MIN_ETCDUTL)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_etcd_has_to_be_as_new_as_the_snapshot() {
        for (etcd, etcdutl, is_too_old) in [
            ("3.7.0-rc.1", "3.5.10", false),
            ("3.10.1", "", false),
            ("", "3.6.17", false),
            ("3.6.17", "3.7.4", true),
            ("3.7.4", "3.5.9", true),
        ] {
            let installed = InstalledVersions {
                etcd: EtcdVersion::parse(etcd),
                etcdutl: EtcdVersion::parse(etcdutl),
            };
            let why = installed.too_old_for(Some(EtcdVersion(3, 7, 0)));
            assert_eq!(why.is_some(), is_too_old, "{etcd}, {etcdutl}: {why:?}");
        }
    }
}
