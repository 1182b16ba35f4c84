//! Counts what agents ask of the stores, and whether that grows with members, other clusters or old snapshots.
//!
//! In: real agents and etcd with the timers of production, and the drills' stores, which count calls. Out: a
//! part of `docs/internals/benchmarks.md`. Each cluster is counted twice: alone in new stores, and after they were filled.

use super::{Fallible, page};
use agent_aws::aws::{AwsOverrides, clients};
use aws_sdk_dynamodb::types::{AttributeValue, PutRequest, WriteRequest};
use futures::future::try_join_all;
use protocol::{
    lock::LockKind,
    manifest::Manifest,
    wire::{Keys, encode_manifest, parse_cluster, parse_manifest},
};
use sim_drill::{
    cluster::{Cluster, DrillOptions},
    host::Host,
    writer::connect,
};
use sim_pace::Pace;
use sim_stores::stores::{BUCKET, Client, PREFIX, TABLE};
use std::{
    path::Path,
    time::{Duration, Instant},
};

const CLUSTERS: usize = 10_000;
const SNAPSHOTS: u64 = 3_000;
const MINUTES: u32 = 2;
const ROUNDS: usize = 3;
/// The actions in each column.
pub(super) const COLUMNS: [&[&str]; 5] = [
    &["s3:GetObject"],
    &["s3:PutObject"],
    &["s3:ListBucket"],
    &["dynamodb:Query", "dynamodb:GetItem"],
    &["dynamodb:UpdateItem"],
];
const COMMANDS: [&str; 4] =
    ["snapshot ls", "snapshot ls --limit 1", "snapshot prune --dry-run", "snapshot verify"];

/// Measures, and writes the page.
///
/// # Errors
/// If any step failed, because then a figure could be wrong.
pub async fn run(options: &DrillOptions, file: &Path) -> Fallible<String> {
    let mut clusters = Vec::new();
    for lock in [LockKind::DynamoDb, LockKind::S3] {
        for members in [3, 5, 7] {
            eprintln!("starting {members} members with the lock in {}", lock.name());
            let settings = &[("REQUORUM_PACE", "fast")];
            let options =
                DrillOptions { members, lock, pace: Pace::Production, settings, ..options.clone() };
            let cluster = Cluster::start(&options).await?;
            cluster.ready().await?;
            clusters.push(cluster);
        }
    }
    eprintln!("counting for {MINUTES} minutes, filling the stores, and counting again");
    let alone = try_join_all(clusters.iter().map(count)).await?;
    for cluster in &clusters {
        add_clusters(cluster).await?;
        add_snapshots(cluster).await?;
    }
    let filled = try_join_all(clusters.iter().map(count)).await?;
    let mut rows = String::new();
    for ((cluster, alone), filled) in clusters.iter().zip(alone).zip(filled) {
        let cells =
            alone.iter().zip(filled).map(|(one, other)| format!(" {one:.1} / {other:.1} |"));
        let (members, lock) = (cluster.hosts.len(), cluster.stores.lock().name());
        rows += &format!("| {members} | {lock} |{}\n", cells.collect::<String>());
    }
    clusters.truncate(1);
    let commands = time_commands(&mut clusters[0]).await?;
    let part = format!(
        "{}\n\n`make bench-growth` measures this and writes this part, on {}.\n\n\
         Calls of one agent in a minute at the fast pace, with the timers of production and a write a second, counted for {MINUTES} \
         minutes by the drills' stores. The first number is for a cluster alone in new stores. The second is for the \
         same cluster with {SNAPSHOTS} older snapshots, as one of {CLUSTERS} clusters in the bucket and the table. The \
         others are only objects and rows; no agents run for them.\n\n\
         | members | lock | S3 reads | S3 writes | S3 listings | DynamoDB reads | DynamoDB writes | kB of answers |\n\
         |--:|---|--:|--:|--:|--:|--:|--:|\n{rows}\n\
         Commands on such a bucket, {ROUNDS} times each. Seconds are the median, with the least and the most. The store \
         answers at once here.\n\n{commands}",
        page::GROWTH,
        page::machine()?,
    );
    page::write_part(file, &part)?;
    Ok(part)
}

/// The calls in each column and the kB of answers, for one agent and a minute.
async fn count(cluster: &Cluster) -> Fallible<Vec<f64>> {
    let so_far = || {
        let (stores, calls) = (&cluster.stores, cluster.stores.calls(Client::Node));
        let bytes = stores.objects.relay().answered() + stores.tables.relay().answered();
        let sum = |actions: &[&str]| actions.iter().filter_map(|it| calls.get(*it)).sum::<u64>();
        COLUMNS.map(sum).into_iter().chain([bytes / 1000]).collect::<Vec<u64>>()
    };
    let mut etcd = connect(&cluster.hosts[0].client_url).await?;
    let (before, begun) = (so_far(), Instant::now());
    while begun.elapsed() < MINUTES * Duration::from_secs(60) {
        etcd.put("key", "value", None).await?;
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    let agent_minutes = cluster.hosts.len() as f64 * begun.elapsed().as_secs_f64() / 60.0;
    Ok(so_far().iter().zip(before).map(|(now, then)| (now - then) as f64 / agent_minutes).collect())
}

/// Adds objects and rows of other clusters. Their prefixes come before and after this cluster's, and begin like it.
async fn add_clusters(cluster: &Cluster) -> Fallible<()> {
    let names = ["cluster.json", "u/lock.json", "u/votes/0.json", "u/inc/1/snap/1.json"];
    let keys = (1..CLUSTERS).flat_map(|number| {
        let prefix = format!("{PREFIX}{}{number}", ["-", "_"][number % 2]);
        names.map(|name| format!("{prefix}/requorum/{name}"))
    });
    cluster.stores.fill(b"{}", keys).await?;
    if cluster.stores.lock() == LockKind::S3 {
        return Ok(());
    }
    let env = cluster.stores.env(Client::Owner);
    let value = |name: &str| env.get(name).cloned();
    let settings = AwsOverrides {
        region: value("AWS_REGION"),
        dynamodb_endpoint: value("AWS_ENDPOINT_URL_DYNAMODB"),
        credentials: value("AWS_ACCESS_KEY_ID").zip(value("AWS_SECRET_ACCESS_KEY")),
        ..AwsOverrides::default()
    };
    let dynamodb = clients(&settings).await?.dynamodb;
    let mut writes = Vec::new();
    for (number, row) in (1..CLUSTERS).flat_map(|it| [(it, "ctrl"), (it, "slot#0")]) {
        let put = PutRequest::builder().item("pk", AttributeValue::S(format!("{number:x}")));
        let put = put.item("sk", AttributeValue::S(row.into())).build()?;
        writes.push(WriteRequest::builder().put_request(put).build());
    }
    for batch in writes.chunks(25) {
        dynamodb.batch_write_item().request_items(TABLE, batch.to_vec()).send().await?;
    }
    Ok(())
}

/// Adds copies of a real snapshot, which claim all revisions from 1 on.
async fn add_snapshots(cluster: &Cluster) -> Fallible<()> {
    let etcd = connect(&cluster.hosts[0].client_url).await?;
    let writers = (0..SNAPSHOTS / 100).map(async |_| {
        for _ in 0..100 {
            etcd.kv_client().put("key", "value", None).await?;
        }
        Fallible::Ok(())
    });
    try_join_all(writers).await?;
    run_command(&cluster.hosts[0], "save").await?;
    let store = cluster.stores.store().await?;
    let read = async |key: &str| Fallible::Ok(store.get(key, usize::MAX).await?.ok_or(key)?.bytes);
    let file =
        parse_cluster(&read(&Keys::cluster_json(PREFIX)).await?).map_err(|e| e.to_string())?;
    let keys = Keys::new(PREFIX, &file.uid);
    let first = store.list(&keys.under(&Manifest::folder(1))).await?.remove(0);
    let real = parse_manifest(&read(&first).await?).map_err(|e| e.to_string())?;
    for revision in 1..=SNAPSHOTS {
        let copy =
            Manifest { revision, data: Keys::data(1, &revision.to_string()), ..real.clone() };
        cluster.stores.objects.copy_to(
            BUCKET,
            &keys.under(&real.data),
            [keys.under(&copy.data)],
        )?;
        store.put_if_absent(&keys.under(&copy.key()), encode_manifest(&copy)).await?;
    }
    Ok(())
}

/// The table of commands. They run as the operator, whose calls are counted apart from the agents'.
async fn time_commands(cluster: &mut Cluster) -> Fallible<String> {
    for (name, value) in cluster.stores.env(Client::Operator) {
        cluster.hosts[0].set(&name, &value);
    }
    let mut rows = String::from("| command | calls | seconds |\n|---|--:|--:|\n");
    for command in COMMANDS {
        let mut samples = Vec::new();
        for _ in 0..ROUNDS {
            let calls = || cluster.stores.calls(Client::Operator).values().sum::<u64>();
            let (before, begun) = (calls(), Instant::now());
            run_command(&cluster.hosts[0], command).await?;
            samples.push((begun.elapsed().as_secs_f64(), calls() - before));
        }
        samples.sort_by(|one, other| one.0.total_cmp(&other.0));
        let ((median, calls), least, most) =
            (samples[ROUNDS / 2], samples[0].0, samples[ROUNDS - 1].0);
        rows += &format!("| `{command}` | {calls} | {median:.2} ({least:.2} to {most:.2}) |\n");
    }
    Ok(rows)
}

pub(super) async fn run_command(host: &Host, command: &str) -> Fallible<()> {
    let output = host.run(&command.split(' ').collect::<Vec<_>>()).await?;
    if output.status.success() {
        return Ok(());
    }
    Err(format!("requorum {command}: {}", String::from_utf8_lossy(&output.stderr)).into())
}
