//! Starts a cluster of the drill, for tests that run the program's commands.
//!
//! Needs etcd in `REQUORUM_ETCD_DIR` (default `target/tools/etcd/bin`) and the built program. Without a full
//! build of the workspace, run `cargo build --workspace --bins` first.

use sim_drill::cluster::{Cluster, DrillOptions};
use std::path::{Path, PathBuf};

pub(crate) fn etcd_dir() -> PathBuf {
    let fetched = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/tools/etcd/bin");
    let dir = std::env::var_os("REQUORUM_ETCD_DIR").map_or(fetched, PathBuf::from);
    assert!(dir.join("etcd").exists(), "{} has no etcd: run `make tools`", dir.display());
    dir
}

/// The built `requorum`.
pub(crate) fn program() -> PathBuf {
    let test = std::env::current_exe().expect("this test");
    test.ancestors().nth(2).expect("target/debug/deps/this test").join("requorum")
}

/// A cluster of three members with short timers. It serves clients.
pub(crate) async fn cluster() -> Cluster {
    let options = DrillOptions::new(etcd_dir(), program());
    let cluster = Cluster::start(&options).await.expect("it starts");
    cluster.ready().await.expect("it serves");
    cluster
}
