//! Nodes get an etcd that is older than the cluster's snapshots. A rollback is refused, and a restore waits for
//! enough nodes that can open the snapshot.

use crate::{
    host::Wipe,
    scenarios::test_cluster::{LOAD, Loss, TestCluster},
    status,
};
use serde_json::Value;
use sim_stores::trouble::Trouble;

pub(super) async fn run(test: &mut TestCluster) -> Result<(), Trouble> {
    let older = test.cluster.hosts[0].env()["REQUORUM_ETCD_DIR"].clone();
    let newer = test.newer_etcd_dir.as_ref().map(|dir| dir.display().to_string());
    let newer = newer.ok_or_else(|| Trouble("the drill has no newer etcd".into()))?;
    let all: Vec<usize> = (0..test.cluster.hosts.len()).collect();
    for index in &all {
        test.cluster.hosts[*index].power_off()?;
        install(test, &[*index], &newer).await?;
        test.cluster.healed(test.inc).await?;
    }
    test.load(LOAD).await?;
    let (key, saved) = snapshot_of_the_newer_version(test).await?;

    let majority = &all[..test.majority()];
    test.print("a majority gets the older etcd; the newer one still runs");
    install(test, majority, &older).await?;
    let words = ["restore", "--rollback", "--from", &key, "--because", "a drill"];
    let output = test.cluster.hosts[0].run(&words).await?;
    let printed = String::from_utf8_lossy(&output.stderr).into_owned();
    let refused = output.status.code() == Some(12) && printed.contains("ETCD_TOO_OLD");
    test.checks.note("a rollback is refused", refused, printed.lines().next().unwrap_or_default());
    test.healed_without_restore().await?;

    test.lose_disks(&all, Wipe::Data)?;
    test.explains("MIN_MEMBERS", "the snapshot needs").await?;
    install(test, &majority[1..], &newer).await?;
    test.explains("ETCD_TOO_OLD", "etcd1: its etcd is").await?;
    test.explains("ETCD_FAILED", "incompatible with current running cluster").await?;
    install(test, &majority[..1], &newer).await?;
    test.restored().await?;
    test.check_writes(Loss::AfterSnapshot { saved }).await
}

/// Restarts these agents with the etcd in this directory, and waits until their votes name another version.
async fn install(test: &mut TestCluster, machines: &[usize], dir: &str) -> Result<(), Trouble> {
    for index in machines {
        let other = test.cluster.hosts[(index + 1) % test.cluster.hosts.len()].socket();
        let voted = async || {
            Some(status::ask(&other).await.ok()?.0["members"][index]["etcd_version"].clone())
        };
        let before = voted().await;
        let host = &mut test.cluster.hosts[*index];
        host.kill_agent();
        host.set("REQUORUM_ETCD_DIR", dir);
        host.start_agent()?;
        let changed = async |_: &_| voted().await.filter(|now| Some(now) != before.as_ref());
        test.cluster.until("the vote names another version", changed).await?;
    }
    Ok(())
}

/// Saves snapshots until etcd has raised its storage version. Returns key and revision.
async fn snapshot_of_the_newer_version(test: &TestCluster) -> Result<(String, u64), Trouble> {
    let json = async |words: &[&str]| {
        let output = test.cluster.hosts[0].run(&[words, &["-o", "json"]].concat()).await.ok()?;
        serde_json::from_slice::<Value>(&output.stdout).ok()
    };
    let saved = test.cluster.until("a manifest says that it needs the newer etcd", async |_| {
        let key = json(&["save"]).await?["key"].as_str()?.to_owned();
        let manifest = json(&["snapshot", "inspect", &key]).await?;
        let minor = |field: &str| Some(manifest[field].as_str()?.rsplit_once('.')?.0);
        (minor("min_etcd")? == minor("etcd_version")?)
            .then_some((key, manifest["revision"].as_u64()?))
    });
    saved.await
}
