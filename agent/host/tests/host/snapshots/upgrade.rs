//! Tests a loss in the middle of a rolling upgrade: only the member with the newer etcd keeps its data, and the cluster
//! is restored from it on nodes that still have the older one. Also tests what only newer versions check. Needs the versions that `.ci/tools-etcd` builds; without
//! `--ignored` the tests do not run.

use super::common::{
    Cluster, Member, built,
    dirs::{Dirs, plan, verified_file},
    etcd_dir, etcdctl_ok, free_url, http_get, retry_etcdctl, wait_for,
};
use agent_host::{disk::swap::Swap, etcd::tools::etcdutl::Etcdutl};
use agent_ports::snapshots::Snapshots as _;
use protocol::cluster::Digest;
use std::path::{Path, PathBuf};

/// The login after [`Member::enable_authentication`].
const ROOT: &str = "--user=root:secret";

/// The cluster's version, once this member knows one that all members support.
fn cluster_version(member: &Member) -> String {
    wait_for("the members agree on a version", || {
        let answer = http_get(&member.client, "/version");
        let (_, version) = answer.split_once(r#""etcdcluster":""#)?;
        let (version, _) = version.split_once('"')?;
        // 3.0.0: the leader has not reached all members yet
        (!["not_decided", "3.0.0"].contains(&version)).then(|| version.to_owned())
    })
}

/// Restores a cluster of one member for each of these directories of etcd, as their agents do.
async fn restore(etcd_dirs: &[PathBuf], file: &Path) -> Vec<(Member, Dirs)> {
    let (plan, digest) = (plan(etcd_dirs.len(), 1_000_000_000), Digest::of(b"the plan"));
    let mut members = Vec::new();
    for (etcd_dir, seat) in etcd_dirs.iter().zip(&plan.seats) {
        let dirs = Dirs::new();
        let tools = Etcdutl::new(etcd_dir, dirs.data());
        tools.restore(&verified_file(file), &seat.name, &plan, digest).await.expect("restored");
        Swap::new(&dirs.data(), &digest.short(), 2, 1).finish().expect("swapped in");
        let mut member = Member::of_seat(dirs.data(), seat);
        member.etcd_dir.clone_from(etcd_dir);
        member.start();
        members.push((member, dirs));
    }
    members
}

/// Loses both members with the older etcd. `login`: flags of etcdctl if the cluster has users.
async fn lose_the_quorum_in_an_upgrade(older: PathBuf, newer: PathBuf, login: &[&str]) {
    let etcd_dirs = [newer.clone(), older.clone(), older];
    let mut cluster = Cluster::begin_with(&etcd_dirs, "http", &[]);
    let survivor = &cluster.members[0];
    survivor.ready();
    let before = cluster_version(survivor);
    survivor.put("first", "1");
    if !login.is_empty() {
        survivor.enable_authentication();
    }
    cluster.kill_all();

    let tools = Etcdutl::new(newer, &cluster.members[0].dir);
    let file = tools.scratch().join("salvaged.db");
    tools.salvage(&file).await.expect("salvaged");
    let get = [login, &["get", "first", "--print-value-only"]].concat();
    let restored = restore(&etcd_dirs, &file).await;
    for (member, _) in &restored {
        retry_etcdctl(&member.client, &get);
        assert_eq!(etcdctl_ok(&member.client, &get).trim(), "1");
        assert_eq!(cluster_version(member), before);
    }
}

#[tokio::test]
#[ignore = "needs etcd 3.6 and 3.7"]
async fn nodes_with_etcd_3_6_start_with_the_data_of_a_survivor_with_3_7() {
    let (older, newer) = (built("3.6"), built("3.7"));
    lose_the_quorum_in_an_upgrade(older, newer, &[]).await;
}

#[tokio::test]
#[ignore = "needs etcd 3.6 and 3.7"]
async fn an_upgrade_of_a_cluster_with_users_survives_a_loss() {
    let (older, newer) = (built("3.6"), built("3.7"));
    lose_the_quorum_in_an_upgrade(older, newer, &[ROOT]).await;
}

#[tokio::test]
#[ignore = "needs etcd 3.6 and 3.7"]
async fn members_restored_by_etcdutl_3_5_and_3_6_agree_on_a_version() {
    let newer = built("3.6");
    lose_the_quorum_in_an_upgrade(etcd_dir(), newer, &[]).await;
}

/// From 3.6 on, etcd refuses to start with more learners than its flag allows.
#[tokio::test]
#[ignore = "needs etcd 3.6 and 3.7"]
async fn a_member_of_a_cluster_with_two_learners_is_salvaged() {
    let mut cluster = Cluster::begin_with(&[built("3.6")], "http", &["--max-learners=2"]);
    let member = &cluster.members[0];
    member.put("first", "1");
    for name in ["a", "b"] {
        let url = format!("--peer-urls={}", free_url());
        retry_etcdctl(&member.client, &["member", "add", name, "--learner", &url]);
    }
    member.put("second", "2");
    cluster.members[0].start(); // it has both learners in its database then
    cluster.members[0].ready();
    cluster.kill_all();
    let tools = Etcdutl::new(built("3.6"), &cluster.members[0].dir);
    let salvaged = tools.salvage(&tools.scratch().join("salvaged.db")).await;
    salvaged.expect("salvaged");
}
