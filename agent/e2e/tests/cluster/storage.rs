//! Tests a damaged chain, automatic pruning, and what `status` and `doctor` say about the growth of the bucket.

use crate::cluster::{self, bucket, etcd_dir, program, run};
use agent_ports::object_store::ObjectStore as _;
use protocol::wire::{encode_manifest, parse_manifest};
use serde_json::Value;
use sim_drill::{
    cluster::{Cluster, DrillOptions},
    host::{Host, Wipe},
    status::says,
};
use sim_stores::stores::{BUCKET, Client, PREFIX};
use std::time::Duration;

/// Saves so many snapshots by hand, each after a write.
async fn save(cluster: &Cluster, number: usize) {
    let url = &cluster.hosts[0].client_url.url;
    let mut etcd = etcd_client::Client::connect([url], None).await.expect("a client");
    for _ in 0..number {
        etcd.put("key", "value", None).await.expect("a put");
        // an agent that was restarted has to claim its seat first
        let saved = async |it: &Cluster| (run(&it.hosts[0], &["save"]).await.0 == 0).then_some(());
        cluster.until("the agent saves", saved).await.expect("it does");
    }
}

async fn snapshot_objects(cluster: &Cluster) -> Vec<String> {
    let all = bucket(cluster).await.list(PREFIX).await.expect("the bucket answers");
    all.into_iter().filter(|key| key.contains("/snap/") || cluster::is_snapshot_data(key)).collect()
}

/// Restarts one agent with automatic pruning.
fn let_prune(cluster: &mut Cluster, role: Client) {
    let (keys, host) = (cluster.stores.env(role), &mut cluster.hosts[0]);
    host.kill_agent();
    host.set("REQUORUM_PRUNE", "automatic");
    for key in ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"] {
        host.set(key, &keys[key]);
    }
    host.start_agent().expect("it starts");
}

/// Waits until another node's command succeeds with this text.
async fn shows(cluster: &Cluster, words: &[&str], text: &str) {
    let has_text = async |it: &Cluster| says(&run(&it.hosts[1], words).await.1, text).then_some(());
    cluster.until(text, has_text).await.expect("it is shown");
}

#[tokio::test(flavor = "multi_thread")]
async fn agents_prune_only_if_told_to_and_keep_the_last_day() {
    let mut cluster = cluster::cluster().await;
    let age = |cluster: &Cluster, hours| {
        cluster.stores.objects.age(BUCKET, Duration::from_hours(hours)).expect("a bucket");
    };
    save(&cluster, 3).await;
    let old = snapshot_objects(&cluster).await;
    age(&cluster, 40 * 24);
    cluster.hosts.iter_mut().for_each(Host::kill_agent); // ends their chain
    cluster.hosts.iter_mut().try_for_each(Host::start_agent).expect("they start");
    cluster.ready().await.expect("it serves");
    shows(&cluster, &["status"], "nothing prunes old snapshots").await;
    shows(&cluster, &["doctor"], "nothing prunes old snapshots").await;
    save(&cluster, 12).await;
    age(&cluster, 20);
    save(&cluster, 12).await;
    let before = snapshot_objects(&cluster).await;
    assert!(old.iter().all(|key| before.contains(key)), "nothing is deleted by default");

    let (code, text) = run(&cluster.hosts[1], &["status", "--cost", "-o", "json"]).await;
    let cost: Value = serde_json::from_str(&text).expect("a document");
    let is_counted = |field: &str| cost["storage"][field].as_u64() > Some(24 * 20_000);
    assert!(code == 0 && is_counted("bytes") && is_counted("added_bytes_per_day"), "{text}");
    assert!(cost["total_usd_per_month"].is_f64() && text.contains("nothing prunes"), "{text}");

    let_prune(&mut cluster, Client::Node);
    shows(&cluster, &["status"], "automatic pruning failed").await;
    shows(&cluster, &["status"], "s3:DeleteObject").await;

    let_prune(&mut cluster, Client::PruningNode);
    shows(&cluster, &["doctor"], "snapshots were last pruned").await;
    let after = snapshot_objects(&cluster).await;
    let gone: Vec<&String> = before.iter().filter(|key| !after.contains(key)).collect();
    assert!(gone.len() >= 4 && gone.iter().all(|key| old.contains(key)), "{gone:#?}");
    let is_quiet = async |it: &Cluster| {
        (!run(&it.hosts[1], &["status"]).await.1.contains("prun")).then_some(())
    };
    cluster.until("the note is gone", is_quiet).await.expect("it is");
    assert_eq!(run(&cluster.hosts[1], &["snapshot", "verify"]).await.0, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_skips_all_snapshots_that_need_a_damaged_object() {
    let settings = &[("REQUORUM_SNAPSHOT_INTERVAL", "1s")];
    let options = DrillOptions { settings, ..DrillOptions::new(etcd_dir(), program()) };
    let mut cluster = Cluster::start(&options).await.expect("it starts");
    cluster.ready().await.expect("it serves");
    let (store, url) = (bucket(&cluster).await, cluster.hosts[0].client_url.url.clone());
    let mut etcd = etcd_client::Client::connect([&url], None).await.expect("a client");
    etcd.put("large", vec![7; 1_000_000], None).await.expect("a put"); // leaves room for a long chain
    save(&cluster, 1).await;
    let long_chain = async |it: &Cluster| {
        etcd.clone().put("key", "later", None).await.ok()?;
        let objects = snapshot_objects(it).await;
        let ninth = objects.iter().find(|key| key.contains("-0008-"))?;
        let base = ninth.split("-0008-").next()?;
        objects.iter().find(|key| key.starts_with(base)).cloned()
    };
    let base = cluster.until("a chain has nine snapshots", long_chain).await.expect("it grows");
    cluster.hosts.iter_mut().for_each(Host::kill_agent);
    let mut object = store.get(&base, usize::MAX).await.expect("an answer").expect("the base");
    object.bytes[20] ^= 1;
    store.put_if_match(&base, object.bytes, &object.etag).await.expect("it is replaced");
    cluster.hosts.iter_mut().try_for_each(|host| host.wipe(Wipe::Data)).expect("wiped");
    cluster.hosts.iter_mut().try_for_each(Host::start_agent).expect("they start");
    cluster.healed(2).await.expect("it is restored");
    let tested = |host: &Host| host.log().matches("effect=\"verify\"").count();
    assert_eq!(cluster.hosts.iter().map(tested).max(), Some(2));
    let mut etcd = etcd_client::Client::connect([&url], None).await.expect("a client");
    assert_eq!(etcd.get("large", None).await.expect("a read").count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn pruning_keeps_the_daily_snapshots_of_a_copied_bucket() {
    const DAY: Duration = Duration::from_hours(24);
    let settings = &[("REQUORUM_SNAPSHOT_FORMAT", "full")];
    let options = DrillOptions { settings, ..DrillOptions::new(etcd_dir(), program()) };
    let cluster = Cluster::start(&options).await.expect("it starts");
    cluster.ready().await.expect("it serves");
    save(&cluster, 5).await;
    // Each snapshot is of another day, and the bucket received all of them two days ago.
    let store = bucket(&cluster).await;
    let copied = snapshot_objects(&cluster).await;
    let mut needed = Vec::new();
    let mut newest = None;
    for (days, key) in (3..).zip(copied.iter().rev().filter(|key| key.contains("/snap/"))) {
        let object = store.get(key, usize::MAX).await.expect("an answer").expect("a manifest");
        let mut manifest = parse_manifest(&object.bytes).expect("a manifest");
        newest = newest.or(manifest.taken);
        manifest.taken = newest.map(|newest| newest - days * DAY.as_secs());
        store.put_if_match(key, encode_manifest(&manifest), &object.etag).await.expect("replaced");
        needed.extend([manifest.key(), manifest.data]);
    }
    assert!(needed.len() >= 10, "{needed:#?}");
    cluster.stores.objects.age(BUCKET, 2 * DAY).expect("a bucket");
    save(&cluster, 1).await;

    let operator = cluster.stores.env(Client::Operator);
    let pruned = cluster.hosts[0].run_with(&operator, &["snapshot", "prune", "--least", "1"]).await;
    let left = snapshot_objects(&cluster).await;
    needed.retain(|key| !left.iter().any(|it| it.ends_with(key)));
    assert!(needed.is_empty(), "these were deleted: {needed:#?}");
    assert!(pruned.as_ref().is_ok_and(|it| it.status.success()), "{pruned:?}");
}
