//! Measures `kube deleted` beside `snapshot get`.
//!
//! The history is that of two hours with the default intervals, written as fast as the agents save it. The objects are
//! custom resources, whose JSON takes longer to parse than the protobuf of built-in kinds.

use super::{
    Fallible,
    keys::{cells, timed},
    page,
};
use etcd_client::{Client, Txn, TxnOp};
use serde_json::{Value, json};
use sim_drill::{
    cluster::{Cluster, DrillOptions},
    host::Host,
    status::Status,
};
use sim_pace::Pace;
use std::path::Path;

const OBJECT_BYTES: u64 = 10_000;
const SNAPSHOTS: u64 = 120;
/// The API server compacts every five minutes, up to the revision of the time before.
const SNAPSHOTS_PER_COMPACTION: u64 = 5;
/// The objects in one transaction, and those that change between two snapshots.
const BATCH: u64 = 100;
const ROUNDS: usize = 3;
const SETTINGS: &[(&str, &str)] =
    &[("REQUORUM_SNAPSHOT_INTERVAL", "1s"), ("REQUORUM_REHEARSAL_INTERVAL", "0s")];

fn key(number: u64) -> String {
    format!("/registry/example.com/widgets/shop/widget-{number}")
}

fn put(number: u64) -> TxnOp {
    let mut rng = fastrand::Rng::with_seed(number);
    let field = |at| {
        (
            format!("field-{at:03}"),
            json!(format!("some text that compresses well {:016x}", rng.u64(..))),
        )
    };
    let owner = json!({ "kind": "Shop", "name": "shop", "uid": format!("{:036}", 0) });
    let object = json!({
        "apiVersion": "example.com/v1",
        "kind": "Widget",
        "metadata": { "uid": format!("{:036}", number + 1), "ownerReferences": [owner] },
        "spec": Value::from_iter((0..OBJECT_BYTES / 64).map(field)),
    });
    TxnOp::put(key(number), object.to_string(), None)
}

async fn write_history(cluster: &mut Cluster, objects: u64) -> Fallible<()> {
    cluster.hosts.iter_mut().for_each(Host::kill_agent); // they would save while it is filled
    let mut etcd = Client::connect([&cluster.hosts[0].client_url.url], None).await?;
    etcd.put("/registry/namespaces/shop", "{}", None).await?;
    for first in (0..objects).step_by(BATCH as usize) {
        etcd.txn(Txn::new().and_then(Vec::from_iter((first..first + BATCH).map(put)))).await?;
    }
    let (endpoint, mut earlier) = (cluster.stores.objects.direct_url(), 1);
    for host in &mut cluster.hosts {
        host.set("AWS_ENDPOINT_URL_S3", &endpoint);
        host.start_agent()?;
    }
    for round in 0..SNAPSHOTS {
        let changed = (1..BATCH).map(|at| put(at * (objects / BATCH) + SNAPSHOTS + round));
        let done = etcd
            .txn(
                Txn::new()
                    .and_then(Vec::from_iter(changed.chain([TxnOp::delete(key(round), None)]))),
            )
            .await?;
        let revision = done.header().ok_or("an answer has no header")?.revision();
        let is_saved = async |it: &Cluster| {
            it.statuses()
                .await?
                .iter()
                .filter_map(Status::newest_snapshot)
                .find(|it| *it >= revision.cast_unsigned())
        };
        cluster.until("a snapshot is saved", is_saved).await?;
        if round % SNAPSHOTS_PER_COMPACTION == 0 {
            etcd.compact(std::mem::replace(&mut earlier, revision), None).await?;
        }
    }
    cluster.hosts.iter_mut().for_each(Host::kill_agent); // a save would slow down one of the two commands
    Ok(())
}

/// Measures with a database of this size, and writes the page.
///
/// # Errors
/// If any step failed, because then a figure could be wrong.
pub async fn run(options: &DrillOptions, megabytes: u64, file: &Path) -> Fallible<String> {
    let options =
        DrillOptions { members: 1, pace: Pace::Production, settings: SETTINGS, ..options.clone() };
    let (mut cluster, objects) =
        (Cluster::start(&options).await?, megabytes * 1_000_000 / OBJECT_BYTES);
    cluster.ready().await?;
    write_history(&mut cluster, objects).await?;
    let (host, copy) = (&cluster.hosts[0], cluster.dir().join("copy.db").display().to_string());
    let listing: Value =
        serde_json::from_slice(&host.run(&["kube", "deleted", "-o", "json"]).await?.stdout)?;
    if listing["deletions"].as_array().map(Vec::len) != Some(SNAPSHOTS as usize)
        || listing["gaps"] != json!([])
    {
        return Err(format!("the list is wrong: {listing}").into());
    }
    let mut rounds = Vec::new();
    for _ in 0..ROUNDS {
        let [get, _] = timed(host, &format!("snapshot get latest {copy}")).await?;
        std::fs::remove_file(&copy)?;
        let [list, peak] = timed(host, "kube deleted --since 2h").await?;
        rounds.push([get, list, list / get, peak]);
    }
    let part = format!(
        "{}\n\n`make bench-kube` measures this and writes this part, on {}.\n\n\
         `kube deleted --since 2h` reads {objects} generated custom resources, {megabytes} MB in all, through {SNAPSHOTS} \
         incremental snapshots with {BATCH} changes each and {} compactions. Each figure is the median of {ROUNDS} rounds, \
         with the least and the most.\n\n\
         | `snapshot get`, s | `kube deleted`, s | ratio | its peak MB |\n|--:|--:|--:|--:|\n|{}\n",
        page::KUBE,
        page::machine()?,
        SNAPSHOTS / SNAPSHOTS_PER_COMPACTION,
        cells(&rounds).ok_or("no rounds")?,
    );
    page::write_part(file, &part)?;
    Ok(part)
}
