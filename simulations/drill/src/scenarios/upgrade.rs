//! A majority loses its disks in the middle of a rolling upgrade of etcd. The snapshot of a survivor then has to open on
//! nodes with the older and the newer version, and the upgrade has to go on afterwards.

use crate::{
    cluster::Cluster,
    host::Wipe,
    scenarios::test_cluster::{LOAD, Loss, TestCluster},
};
use serde_json::Value;
use sim_stores::trouble::Trouble;
use std::path::Path;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

pub(super) async fn run(test: &mut TestCluster, newer_survives: bool) -> Result<(), Trouble> {
    let newer = test.newer_etcd_dir.clone();
    let newer = newer.ok_or_else(|| Trouble("the drill has no newer etcd".into()))?;
    test.load(LOAD).await?;
    let (victims, survivors) = test.majority_and_rest().await;
    let (first, later) =
        if newer_survives { (&survivors, &victims) } else { (&victims, &survivors) };
    let before = agreed_version(test).await?;
    replace_etcd(test, first, &newer).await?;
    test.load(LOAD).await?;
    test.lose_disks(&victims, Wipe::Data)?;
    test.restored().await?;
    let after = agreed_version(test).await?;
    test.checks.equal("the cluster's version is that from before the upgrade", &after, &before);
    replace_etcd(test, later, &newer).await?;
    let what = "the cluster has the newer version";
    let raised = test.cluster.until(what, async |cluster| {
        common_version(cluster).await.filter(|version| *version != before)
    });
    let raised = raised.await?;
    test.checks.note("the upgrade can be finished", true, raised);
    test.check_writes(Loss::LastRoundTrip { known: None }).await
}

/// Starts these machines again one by one, with the etcd in this directory.
pub(super) async fn replace_etcd(
    test: &mut TestCluster,
    machines: &[usize],
    dir: &Path,
) -> Result<(), Trouble> {
    for index in machines {
        let host = &mut test.cluster.hosts[*index];
        host.power_off()?;
        host.set("REQUORUM_ETCD_DIR", &dir.display().to_string());
        host.start_agent()?;
        let name = host.name.clone();
        test.cluster.healed(test.inc).await?;
        test.print(format!("{name} has the etcd in {}", dir.display()));
    }
    Ok(())
}

/// Waits until all members name the same version of the cluster.
pub(super) async fn agreed_version(test: &TestCluster) -> Result<String, Trouble> {
    test.cluster.until("all members name one version of the cluster", common_version).await
}

/// The version of the cluster, if all members name the same.
pub(super) async fn common_version(cluster: &Cluster) -> Option<String> {
    let mut versions = Vec::new();
    for host in &cluster.hosts {
        versions.push(version(&host.client_url.url, "etcdcluster").await?);
    }
    versions.dedup();
    // 3.0.0: etcd's leader has not reached all members yet
    let agreed = versions.len() == 1 && !["not_decided", "3.0.0"].contains(&versions[0].as_str());
    agreed.then(|| versions.swap_remove(0))
}

/// One field of a member's answer to `/version`.
pub(super) async fn version(url: &str, field: &str) -> Option<String> {
    let mut stream = TcpStream::connect(url.strip_prefix("http://")?).await.ok()?;
    stream.write_all(b"GET /version HTTP/1.0\r\n\r\n").await.ok()?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.ok()?;
    let (_, body) = answer.split_once("\r\n\r\n")?;
    let versions: Value = serde_json::from_str(body).ok()?;
    Some(versions[field].as_str()?.to_owned())
}
