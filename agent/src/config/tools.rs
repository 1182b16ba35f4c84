//! Finds the directory of etcd, etcdctl and etcdutl.
//!
//! Finding none is not an error here, because the gate of etcd's unit must still answer. An
//! agent checks the versions of the tools before it starts.

use crate::config::variables::Environment;
use std::path::{Path, PathBuf};

/// The tool that restores snapshots. `REQUORUM_ETCD_DIR` may also be its path.
const ETCDUTL: &str = "etcdutl";

/// `copied`: where the gate of a static pod puts the programs of its image.
pub(super) fn etcd_dir(env: &Environment, copied: Option<PathBuf>) -> PathBuf {
    if let Some(dir) = copied.filter(|_| !env.contains_key("REQUORUM_ETCD_DIR")) {
        return dir;
    }
    let own = std::env::current_exe().ok().and_then(|file| Some(file.parent()?.to_owned()));
    find(env, own.as_deref())
}

/// Searches `REQUORUM_ETCD_DIR`, then `PATH`, then `own`, the directory of this program.
fn find(env: &Environment, own: Option<&Path>) -> PathBuf {
    if let Some(configured) = env.get("REQUORUM_ETCD_DIR").map(Path::new) {
        let dir =
            configured.parent().filter(|_| configured.ends_with(ETCDUTL) && configured.is_file());
        return dir.unwrap_or(configured).to_owned();
    }
    let path = env.get("PATH").cloned().unwrap_or_default();
    let found = std::env::split_paths(&path)
        .chain(own.map(ToOwned::to_owned))
        .find(|dir| dir.join("etcd").is_file() && dir.join(ETCDUTL).is_file());
    found.unwrap_or_else(|| "/usr/bin".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_setting_wins_over_path_and_path_over_the_own_directory() {
        let root = tempfile::tempdir().expect("a scratch directory");
        let [configured, path, own] = ["said", "path", "own"].map(|name| root.path().join(name));
        for dir in [&configured, &path, &own] {
            std::fs::create_dir(dir).expect("made");
            std::fs::write(dir.join("etcd"), "").expect("written");
            std::fs::write(dir.join(ETCDUTL), "").expect("written");
        }
        let text = |path: &Path| path.display().to_string();
        let mut env: Environment = [("PATH".to_owned(), format!("/none:{}", text(&path)))].into();
        assert_eq!(find(&env, Some(&own)), path);
        std::fs::remove_file(path.join("etcd")).expect("it was there");
        assert_eq!(find(&env, Some(&own)), own, "a tool alone is no set of tools");
        for named in [configured.clone(), configured.join(ETCDUTL)] {
            env.insert("REQUORUM_ETCD_DIR".into(), text(&named));
            assert_eq!(find(&env, Some(&own)), configured);
        }
    }
}
