//! What the drills about snapshots share: the data that they write, the list that `snapshot ls` prints, and the loss of
//! all disks.

use crate::{
    cluster::Cluster,
    host::{Host, Wipe},
    scenarios::test_cluster::{Loss, TestCluster},
    verdict::connect_patiently,
};
use etcd_client::{Txn, TxnOp};
use serde_json::Value;
use sim_stores::trouble::Trouble;

/// Values beside the load. They make the full snapshot much larger than what the load adds to it, and larger
/// than an object that is uploaded from memory.
pub(super) const BALLAST: usize = 4500;
const BALLAST_BYTES: usize = 2 << 10;
/// Puts in one transaction. etcd allows 128.
const AT_ONCE: usize = 100;
/// The prefix of their keys, which is not the load's.
pub(super) const BALLAST_PREFIX: &str = "ballast/";
/// The least number of objects of a snapshot at the end of a chain: a full one and two packs.
pub(super) const LINKS: usize = 3;

/// One line of `snapshot ls`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Line {
    pub(super) key: String,
    pub(super) revision: u64,
    pub(super) incremental: bool,
    pub(super) live_keys: u64,
    pub(super) doubt: Option<String>,
}

/// Writes values beside the load.
pub(super) async fn load_ballast(test: &TestCluster) -> Result<(), Trouble> {
    let mut client = connect_patiently(&test.cluster.hosts[0].client_url).await?;
    for first in (0..BALLAST).step_by(AT_ONCE) {
        let puts = (first..first + AT_ONCE).map(|number| {
            TxnOp::put(format!("{BALLAST_PREFIX}{number}"), vec![number as u8; BALLAST_BYTES], None)
        });
        let puts = Txn::new().and_then(puts.collect::<Vec<_>>());
        test.cluster
            .until("etcd takes ballast", async |_| client.txn(puts.clone()).await.ok())
            .await?;
    }
    test.print(format!("{BALLAST} values of {BALLAST_BYTES} bytes are written beside the load"));
    Ok(())
}

/// Waits until the newest snapshot has the ballast, and consists of a full one and some packs.
pub(super) async fn end_of_a_chain(test: &TestCluster) -> Result<Line, Trouble> {
    let what = "the newest snapshot is the end of a chain";
    let found = test.cluster.until(what, async |cluster| {
        let newest = newest(cluster).await.ok().filter(|it| it.live_keys >= BALLAST as u64)?;
        let output =
            cluster.hosts[0].run(&["-o", "json", "snapshot", "inspect", &newest.key]).await;
        let shown: Value = serde_json::from_slice(&output.ok()?.stdout).ok()?;
        (shown["objects"].as_array()?.len() >= LINKS).then_some(newest)
    });
    found.await
}

/// All disks are lost. Checks that the end of a chain is restored, and that only later writes are lost.
pub(super) async fn lose_all_disks(test: &mut TestCluster) -> Result<(), Trouble> {
    let folder = format!("inc/{}/", test.inc);
    end_of_a_chain(test).await?; // the chain may have been renewed meanwhile
    let all: Vec<usize> = (0..test.cluster.hosts.len()).collect();
    test.lose_disks(&all, Wipe::Data)?;
    test.restored().await?;
    // read only now, because a save that was under way at the failure is published after it
    let newest = newest_of(&test.cluster, |line| line.key.starts_with(&folder)).await?;
    let seen = format!("revision {}", newest.revision);
    test.checks.note("the newest snapshot is the end of a chain", newest.incremental, seen);
    test.check_writes(Loss::AfterSnapshot { saved: newest.revision }).await
}

/// Rehearses the newest snapshot beside a running member, and checks that `status` shows the result.
pub(super) async fn rehearse(test: &mut TestCluster) -> Result<(), Trouble> {
    let host = &test.cluster.hosts[0];
    let output = host.run(&["-o", "json", "snapshot", "rehearse"]).await?;
    let shown: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    let same = shown["passed"] == true && shown["live_keys"] == "same";
    let status = host.run(&["-o", "json", "status"]).await?;
    let status: Value = serde_json::from_slice(&status.stdout).unwrap_or_default();
    let told = status["rehearsed"]["key"] == shown["key"];
    let seen = if output.status.success() {
        format!("{}; HashKV {}", shown["key"], shown["hash_kv"])
    } else {
        format!("{shown} {}", String::from_utf8_lossy(&output.stderr).trim())
    };
    test.checks.note("the end of a chain is rehearsed beside a running member", same && told, seen);
    Ok(())
}

async fn newest(cluster: &Cluster) -> Result<Line, Trouble> {
    newest_of(cluster, |_| true).await
}

/// The newest snapshot for which `wanted` holds.
pub(super) async fn newest_of(
    cluster: &Cluster,
    wanted: impl Fn(&Line) -> bool,
) -> Result<Line, Trouble> {
    let lines = listed(&cluster.hosts[0]).await?;
    let found = lines.into_iter().find(wanted);
    found.ok_or_else(|| Trouble("`snapshot ls` shows no such snapshot".into()))
}

/// The snapshots that `snapshot ls` shows, the newest first.
pub(super) async fn listed(host: &Host) -> Result<Vec<Line>, Trouble> {
    let output = host.run(&["-o", "json", "snapshot", "ls", "--all"]).await?;
    let shown: Value = serde_json::from_slice(&output.stdout)
        .map_err(|_| Trouble(String::from_utf8_lossy(&output.stderr).trim().to_owned()))?;
    let line = |shown: &Value| {
        Some(Line {
            key: shown["key"].as_str()?.to_owned(),
            revision: shown["revision"].as_u64()?,
            incremental: shown["format"] == "incremental",
            live_keys: shown["live_keys"].as_u64().unwrap_or(0),
            doubt: shown["doubt"].as_str().map(ToOwned::to_owned),
        })
    };
    let lines: Option<Vec<Line>> =
        shown["snapshots"].as_array().and_then(|all| all.iter().map(line).collect());
    lines.ok_or_else(|| Trouble("`snapshot ls` shows no list".into()))
}
