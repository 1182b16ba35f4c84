//! Disks are lost in the middle of a downgrade of etcd: after `etcdctl downgrade enable`, when one member has the older
//! version again. Both versions have to start with the restored data, and the downgrade has to go on afterwards.

use crate::{
    host::Wipe,
    scenarios::{
        test_cluster::{LOAD, Loss, TestCluster},
        upgrade::{agreed_version, common_version, replace_etcd, version},
    },
};
use serde_json::Value;
use sim_stores::trouble::Trouble;
use std::path::{Path, PathBuf};
use tokio::process::Command;

/// A regular snapshot at the moment of the loss would make the copy of a survivor's data unnecessary.
pub(super) const SETTINGS: &[(&str, &str)] = &[("REQUORUM_SNAPSHOT_INTERVAL", "1h")];

/// Which member keeps its data in a downgrade.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DowngradeSurvivor {
    /// One that still has the newer etcd.
    Newer,
    /// The one that has the older etcd already.
    Older,
    /// None.
    None,
}

impl DowngradeSurvivor {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Newer => "newer-survives",
            Self::Older => "older-survives",
            Self::None => "all-disks-lost",
        }
    }

    pub(super) const fn shows(self) -> &'static str {
        match self {
            Self::Newer => {
                "the quorum is lost in a downgrade of etcd, and only a member not downgraded yet keeps its data"
            }
            Self::Older => {
                "the quorum is lost in a downgrade of etcd, and only a downgraded member keeps its data"
            }
            Self::None => {
                "all disks are lost in a downgrade of etcd; both versions start with a snapshot of that time"
            }
        }
    }
}

pub(super) async fn run(
    test: &mut TestCluster,
    survivor: DowngradeSurvivor,
) -> Result<(), Trouble> {
    let older = PathBuf::from(&test.cluster.hosts[0].env()["REQUORUM_ETCD_DIR"]);
    let newer = test.newer_etcd_dir.clone();
    let newer = newer.ok_or_else(|| Trouble("the drill has no newer etcd".into()))?;
    let all: Vec<usize> = (0..test.cluster.hosts.len()).collect();
    let target = agreed_version(test).await?;
    replace_etcd(test, &all, &newer).await?;
    let raised = test.cluster.until("the cluster has the newer version", async |cluster| {
        common_version(cluster).await.filter(|version| *version != target)
    });
    let raised = raised.await?;
    storage_has(test, &raised).await?;
    enable(test, &newer, &target).await?;
    storage_has(test, &target).await?;
    replace_etcd(test, &all[..1], &older).await?;
    test.load(LOAD).await?;
    let loss = match survivor {
        DowngradeSurvivor::Older => lose_all_but(test, 0).await?,
        DowngradeSurvivor::Newer => lose_all_but(test, 1).await?,
        DowngradeSurvivor::None => {
            let saved = test.save_on(1).await?;
            test.lose_disks(&all, Wipe::Data)?;
            test.restored().await?;
            Loss::AfterSnapshot { saved }
        }
    };
    let after = agreed_version(test).await?;
    test.checks.equal("the cluster's version is the downgrade's target", &after, &target);
    replace_etcd(test, &all[1..], &older).await?;
    let finished = agreed_version(test).await?;
    test.checks.equal("the downgrade can be finished", &finished, &target);
    test.check_writes(loss).await
}

async fn enable(test: &TestCluster, newer: &Path, target: &str) -> Result<(), Trouble> {
    let mut etcdctl = Command::new(newer.join("etcdctl"));
    etcdctl.args(["--endpoints", &test.cluster.hosts[0].client_url.url]);
    etcdctl.args(["--command-timeout=30s", "downgrade", "enable", target]);
    let output = etcdctl.env_clear().kill_on_drop(true).output().await;
    let output = output.map_err(|error| Trouble::of("etcdctl", error))?;
    if !output.status.success() {
        return Err(Trouble::of("downgrade enable", String::from_utf8_lossy(&output.stderr)));
    }
    test.print(format!("the downgrade to {target} is enabled"));
    Ok(())
}

/// Waits until the databases of all members have this version. Before that no older etcd may be started.
async fn storage_has(test: &TestCluster, wanted: &str) -> Result<(), Trouble> {
    for host in &test.cluster.hosts {
        let what = format!("{} has the storage version {wanted}", host.name);
        let reached = test.cluster.until(&what, async |_| {
            (version(&host.client_url.url, "storage").await? == wanted).then_some(())
        });
        reached.await?;
    }
    Ok(())
}

/// The survivor's etcd hangs, so its data is saved by an etcd that runs alone on a copy, and may change versions there.
async fn lose_all_but(test: &mut TestCluster, survivor: usize) -> Result<Loss, Trouble> {
    let victims: Vec<usize> = (0..test.cluster.hosts.len()).filter(|at| *at != survivor).collect();
    test.lose_disks(&victims, Wipe::Data)?;
    test.cluster.hosts[survivor].pause_etcd()?;
    test.restored().await?;
    let listed = test.cluster.hosts[0].run(&["-o", "json", "snapshot", "ls", "--all"]).await?;
    let listed: Value = serde_json::from_slice(&listed.stdout).unwrap_or_default();
    let source = test.timeline.source_revision();
    let mut snapshots = listed["snapshots"].as_array().into_iter().flatten();
    let salvaged =
        snapshots.any(|line| line["revision"].as_u64() == source && line["reason"] == "salvage");
    test.checks.note("the snapshot was made from a copy", salvaged, format!("revision {source:?}"));
    Ok(Loss::LastRoundTrip { known: None })
}
