//! Checks that this build can use what released versions stored.
//!
//! Each folder of `tests/released` was written by the program of the commit in its name. `stores.tar.xz` has the
//! bucket's objects and the rows of the lock table, and `nodes.tar.xz` the data and state directories of stopped nodes.
//! `/NODES` in a file or link stands for the directory of the nodes. `expected.json`, if present, has etcd's keys and revision.

#![allow(clippy::disallowed_methods, reason = "tests start processes")]

use crate::cluster::{etcd_dir, exits, program};
use agent_aws::aws::{AwsClients, AwsOverrides, clients};
use agent_host::{disk::Disk, pod::sidecar::Sidecar};
use agent_ports::{machine::Machine as _, store_url::StoreUrl};
use aws_sdk_dynamodb::types::AttributeValue;
use futures::future::join_all;
use protocol::lock::LockKind::{self, DynamoDb, S3};
use serde_json::Value;
use sim_drill::{
    cluster::Cluster,
    host::{Host, Wipe},
    verdict::{connect_patiently, own_view},
};
use sim_pace::Pace;
use sim_stores::{
    outside::OutsideBucket,
    stores::{BUCKET, Client, Stores, TABLE},
};
use std::{
    collections::{BTreeMap, HashMap},
    fs,
    net::{Ipv4Addr, SocketAddr},
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

/// The members' addresses are part of their data, so archives of [`FIRST_NETWORK`] can't run at the same time.
static FIRST_NETWORK_IN_USE: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
const FIRST_NETWORK: u8 = 14;

/// What one released version stored.
struct Archive {
    folder: &'static str,
    lock: LockKind,
    snapshots: usize,
    nodes: &'static [&'static str],
    /// The nodes have the addresses 127.0.`network`.1 and up.
    network: u8,
}

impl Archive {
    const fn new(folder: &'static str, lock: LockKind, snapshots: usize) -> Self {
        Self { folder, lock, snapshots, nodes: &["a", "b", "c"], network: FIRST_NETWORK }
    }

    fn file(&self, name: &str) -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released").join(self.folder).join(name)
    }
}

fn files_below(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).expect("a directory").map(|entry| entry.expect("one").path());
    entries.flat_map(|path| if path.is_dir() { files_below(&path) } else { vec![path] }).collect()
}

/// An attribute from the archive, which has DynamoDB's JSON.
fn attribute(value: &Value) -> AttributeValue {
    let (kind, value) = value.as_object().and_then(|it| it.iter().next()).expect("one type");
    let text = || value.as_str().expect("text").to_owned();
    match kind.as_str() {
        "S" => AttributeValue::S(text()),
        "N" => AttributeValue::N(text()),
        "BOOL" => AttributeValue::Bool(value.as_bool().expect("a flag")),
        "NULL" => AttributeValue::Null(true),
        "L" => AttributeValue::L(value.as_array().expect("a list").iter().map(attribute).collect()),
        "M" => AttributeValue::M(attributes(value)),
        other => panic!("the archive has a {other}"),
    }
}

fn attributes(value: &Value) -> HashMap<String, AttributeValue> {
    let fields = value.as_object().expect("an object").iter();
    fields.map(|(name, value)| (name.clone(), attribute(value))).collect()
}

/// The archive's nodes, with running stores. No agent and no etcd runs yet.
async fn unpacked(archive: &Archive) -> Cluster {
    let dir = tempfile::Builder::new().prefix("drill-").tempdir().expect("a directory");
    for name in ["stores.tar.xz", "nodes.tar.xz"] {
        let mut tar = tokio::process::Command::new("tar");
        tar.arg("-xJf").arg(archive.file(name)).arg("-C").arg(dir.path());
        assert!(tar.status().await.expect("tar runs").success(), "{name} does not unpack");
    }
    move_to_this_machine(archive, dir.path()).await;
    let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let stores = Stores::start(any, any, dir.path(), false).await.expect("stores");
    let mut stores = stores.with_lock(archive.lock);
    if archive.folder.ends_with("azure") {
        let azurite = OutsideBucket::parse("azurite").expect("a store");
        stores = stores.with_outside(&azurite, false).await.expect("Azurite runs");
    }
    let hosts = hosts(archive, dir.path(), &stores);
    if archive.lock == DynamoDb {
        let made = hosts[0].run_with(&stores.env(Client::Operator), &["create-table"]).await;
        assert!(made.expect("the program runs").status.success(), "no table");
    }
    fill(&stores, dir.path()).await;
    Cluster::of(hosts, stores, Pace::Quick, dir)
}

/// Replaces the directory and the file system of the machine on which the archive was made.
async fn move_to_this_machine(archive: &Archive, dir: &Path) {
    let ours = Disk::new("a", dir.join("a/data"), dir.join("a/state")).data().await.stated_fs;
    let memory = read_json(&dir.join("a/state/memory.json"));
    let names_machine = |file: &&PathBuf| {
        ["memory.json", "table.json", "lock.json"].iter().any(|it| file.ends_with(it))
    };
    for file in files_below(dir).iter().filter(names_machine) {
        let mut text = fs::read_to_string(file).expect("text");
        // A pod's volume has an id of its own instead, which stays.
        if let Some((theirs, ours)) = memory["ran"]["fs"].as_str().zip(ours.as_deref()) {
            text = text.replace(theirs, ours);
        }
        fs::write(file, text.replace("/NODES", &dir.to_string_lossy())).expect("written");
    }
    for node in archive.nodes.iter().map(|name| dir.join(name)) {
        let link = node.join("state/data-dir");
        if link.is_symlink() {
            fs::remove_file(&link).and_then(|()| symlink(node.join("data"), link)).expect("linked");
        }
    }
}

fn read_json(file: &Path) -> Value {
    serde_json::from_slice(&fs::read(file).expect("a file")).expect("JSON")
}

fn hosts(archive: &Archive, dir: &Path, stores: &Stores) -> Vec<Host> {
    let nodes = || (1..).map(|at| format!("127.0.{}.{at}", archive.network)).zip(archive.nodes);
    let list = |port: u16| {
        Vec::from_iter(nodes().map(|(ip, name)| format!("{name}=http://{ip}:{port}"))).join(",")
    };
    let mut env: BTreeMap<String, String> = stores.env(Client::Owner);
    let place = StoreUrl { path: "released".into(), ..stores.url() };
    for (key, value) in [
        ("ETCD_INITIAL_CLUSTER", list(2380)),
        ("REQUORUM_CLIENT_URLS", list(2379)),
        ("ETCDADM_CLUSTER_SNAPSHOTS_S3_URI", place.to_string()),
        ("REQUORUM_ETCD_DIR", etcd_dir().display().to_string()),
        ("REQUORUM_TIMERS", Pace::Quick.name().into()),
    ] {
        env.insert(key.to_owned(), value);
    }
    if stores.lock() == DynamoDb {
        env.insert("REQUORUM_TABLE".into(), TABLE.into());
    }
    let host = |(ip, &name): (String, &&str)| {
        let host = Host::new(name.to_owned(), &ip, dir.join(name), program(), env.clone());
        let mut host = host.expect("a machine");
        host.set("REQUORUM_INSTANCE", &format!("machine-{name}"));
        host.is_founded();
        host
    };
    nodes().map(host).collect()
}

/// Puts the archive's objects and rows into the stores.
async fn fill(stores: &Stores, dir: &Path) {
    let (store, bucket) = (stores.store().await.expect("a client"), dir.join("bucket"));
    for file in files_below(&bucket) {
        let key = file.strip_prefix(&bucket).expect("below it").to_str().expect("text");
        store.put_if_absent(key, fs::read(&file).expect("an object")).await.expect("stored");
    }
    if stores.lock() == DynamoDb {
        let table = clients_of(stores).await.dynamodb;
        for row in read_json(&dir.join("table.json")).as_array().expect("a list") {
            let put = table.put_item().table_name(TABLE).set_item(Some(attributes(row)));
            put.send().await.expect("stored");
        }
    }
}

async fn clients_of(stores: &Stores) -> AwsClients {
    let env = stores.env(Client::Owner);
    let settings = AwsOverrides {
        region: Some("eu-central-1".into()),
        s3_endpoint: Some(stores.objects.url()),
        dynamodb_endpoint: Some(stores.tables.url()),
        credentials: Some((env["AWS_ACCESS_KEY_ID"].clone(), env["AWS_SECRET_ACCESS_KEY"].clone())),
        ..AwsOverrides::default()
    };
    clients(&settings).await.expect("clients")
}

/// If `cluster.json` is damaged, a command finds the cluster in the lock table.
async fn cluster_is_found_although_cluster_json_is_damaged(cluster: &Cluster, snapshots: usize) {
    let objects = clients_of(&cluster.stores).await.s3;
    let key = "released/requorum/cluster.json";
    let sound = objects.get_object().bucket(BUCKET).key(key).send().await.expect("it is there");
    let sound = sound.body.collect().await.expect("its bytes").into_bytes();
    let put = async |bytes: Vec<u8>| {
        let put = objects.put_object().bucket(BUCKET).key(key).body(bytes.into());
        put.send().await.expect("stored");
    };
    for damage in [Vec::new(), b"{\"v\":1".to_vec(), vec![b' '; 1 << 20]] {
        put(damage).await;
        let listed = json(&cluster.hosts[0], &["snapshot", "ls", "--all"]).await;
        assert_eq!(listed["snapshots"].as_array().map(Vec::len), Some(snapshots), "{listed}");
    }
    put(b"{\"v\":3,\"uid\":\"later\"}".to_vec()).await;
    let refused = cluster.hosts[0].run(&["snapshot", "ls"]).await.expect("the program runs");
    let stderr = String::from_utf8_lossy(&refused.stderr);
    assert!(!refused.status.success() && stderr.contains("cluster.json"), "{stderr}");
    put(sound.to_vec()).await;
}

async fn json(host: &Host, words: &[&str]) -> Value {
    let output = host.run(&[&["-o", "json"], words].concat()).await.expect("the program runs");
    let stderr = String::from_utf8_lossy(&output.stderr);
    serde_json::from_slice(&output.stdout)
        .unwrap_or_else(|why| panic!("{words:?}: {why}\n{stderr}"))
}

/// All keys with their values.
async fn content(cluster: &Cluster) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut client = connect_patiently(&cluster.hosts[0].client_url).await.expect("etcd answers");
    let all = etcd_client::GetOptions::new().with_all_keys();
    let found = client.get("", Some(all)).await.expect("a linearizable read");
    found.kvs().iter().map(|pair| (pair.key().to_vec(), pair.value().to_vec())).collect()
}

/// Compares the keys with what etcdctl printed when the archive was made. Returns the revision of that time.
async fn has_recorded_keys(cluster: &Cluster, archive: &Archive) -> u64 {
    let expected = read_json(&archive.file("expected.json"));
    let lines = content(cluster).await.into_iter().flat_map(<[_; 2]>::from);
    let keys: String = lines.map(|line| String::from_utf8(line).expect("text") + "\n").collect();
    assert_eq!(keys, expected["keys"]);
    expected["revision"].as_str().and_then(|it| it.parse().ok()).expect("a revision")
}

async fn revision(cluster: &Cluster) -> u64 {
    own_view(&cluster.hosts[0].client_url).await.expect("etcd answers").0
}

/// Reads the records and all snapshots while no agent runs.
async fn is_read(cluster: &Cluster, archive: &Archive, inc: u64, phase: &str) {
    let host = &cluster.hosts[0];
    // `status` does not wait long for the stores, and the machine may be busy.
    let read = async |_: &Cluster| Some(json(host, &["status"]).await).filter(|it| it["inc"] != 0);
    let alone = cluster.until("status reads the records", read).await.expect("in time");
    assert!(alone["inc"] == inc && alone["phase"] == phase, "{alone}");
    let listed = json(host, &["snapshot", "ls", "--all"]).await;
    let snapshots = listed["snapshots"].as_array().expect("a list");
    assert_eq!(snapshots.len(), archive.snapshots, "{listed}");
    assert_eq!(listed["unreadable"], Value::Array(Vec::new()), "{listed}");
    let verify = async |snapshot: &Value| {
        let key = snapshot["key"].as_str().expect("a key");
        let verified = host.run(&["snapshot", "verify", key]).await.expect("it runs");
        assert!(verified.status.success(), "{key}: {}", String::from_utf8_lossy(&verified.stderr));
    };
    for some in snapshots.chunks(3) {
        join_all(some.iter().map(verify)).await;
    }
}

fn start_agents(cluster: &mut Cluster) {
    cluster.hosts.iter_mut().try_for_each(Host::start_agent).expect("started");
}

/// For a cluster that was stopped while it was healthy, after one restore.
async fn runs_on_and_is_restored(archive: Archive) {
    // Declared first, so that it outlives the cluster's processes.
    let _network;
    let mut cluster = unpacked(&archive).await;
    if archive.network == FIRST_NETWORK {
        _network = FIRST_NETWORK_IN_USE.lock().await;
    }
    is_read(&cluster, &archive, 2, "idle").await;
    if archive.lock == DynamoDb {
        cluster_is_found_although_cluster_json_is_damaged(&cluster, archive.snapshots).await;
    }

    start_agents(&mut cluster);
    cluster.healed(2).await.expect("the members start with their data");
    let before = content(&cluster).await;
    assert!(before.len() >= 60, "{} keys", before.len());
    if archive.file("expected.json").exists() {
        assert_eq!(has_recorded_keys(&cluster, &archive).await, revision(&cluster).await);
    }

    cluster.hosts.iter().try_for_each(|host| host.wipe(Wipe::Data)).expect("wiped");
    cluster.healed(3).await.expect("restored from the released version's bucket");
    assert_eq!(content(&cluster).await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_of_the_first_release_runs_on_and_is_restored() {
    runs_on_and_is_restored(Archive::new("fddc82c", DynamoDb, 11)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_of_the_second_release_with_the_lock_in_dynamodb() {
    runs_on_and_is_restored(Archive::new("591a32b-dynamodb", DynamoDb, 17)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_of_the_second_release_with_the_lock_in_s3() {
    runs_on_and_is_restored(Archive::new("591a32b-s3", S3, 14)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_of_the_third_release_with_the_lock_in_dynamodb() {
    runs_on_and_is_restored(Archive::new("fc15166-dynamodb", DynamoDb, 11)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_of_the_third_release_with_the_lock_in_s3() {
    runs_on_and_is_restored(Archive::new("fc15166-s3", S3, 11)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_of_the_fourth_release_with_the_lock_in_dynamodb() {
    runs_on_and_is_restored(Archive::new("dc07a96-dynamodb", DynamoDb, 12)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_of_the_fourth_release_with_the_lock_in_s3() {
    runs_on_and_is_restored(Archive::new("dc07a96-s3", S3, 12)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_of_the_fifth_release_with_the_lock_in_dynamodb() {
    runs_on_and_is_restored(Archive::new("0a43dc0-dynamodb", DynamoDb, 13)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_of_the_fifth_release_with_the_lock_in_s3() {
    runs_on_and_is_restored(Archive::new("0a43dc0-s3", S3, 11)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Azurite"]
async fn cluster_of_the_fifth_release_in_azure() {
    runs_on_and_is_restored(Archive { network: 15, ..Archive::new("0a43dc0-azure", S3, 11) }).await;
}

/// `b` lost power. `a` was stopped as soon as it served alone, from a local salvage that it had not uploaded.
#[tokio::test(flavor = "multi_thread")]
async fn a_failover_of_the_fifth_release_in_witness_mode_is_completed() {
    let archive = Archive::new("0a43dc0-witness", DynamoDb, 5);
    let archive = Archive { nodes: &["a", "b"], network: 16, ..archive };
    let mut cluster = unpacked(&archive).await;
    cluster.hosts.iter_mut().for_each(|host| host.set("REQUORUM_RESTORE", "survivor-first"));
    is_read(&cluster, &archive, 2, "open").await;

    start_agents(&mut cluster);
    cluster.healed(2).await.expect("b joins a");
    assert_eq!(has_recorded_keys(&cluster, &archive).await, revision(&cluster).await);
    cluster.until_any_site_may_fail().await.expect("witness mode is still on");
    let uploaded = "inc/1/snap/00000000000000000066-f15bdb10fbf7.json";
    exits(&cluster.hosts[0], &format!("snapshot verify {uploaded}"), 0).await;
}

/// Makes a host a new pod with this claim, and starts the gate of its etcd.
fn start_pod(host: &mut Host, claim: &str) -> tokio::process::Child {
    let (data, state) = (host.data_dir(), host.state_dir());
    let (dir, programs) = (state.with_file_name("pod"), program().with_file_name(""));
    let instance = Sidecar::new(&dir).prepare([&data, &state], claim, &programs).expect("prepared");
    host.set("REQUORUM_INSTANCE", &instance.0);
    host.set("REQUORUM_POD_DIR", &dir.to_string_lossy());
    host.set("REQUORUM_POD_CLUSTER", "9c801e2cdc65");
    host.set("REQUORUM_POD_NAMESPACE", "released");
    let of_etcd = |(name, _): &(&String, &String)| {
        name.starts_with("ETCD_") && *name != "ETCD_INITIAL_CLUSTER"
    };
    let mut gate = Command::new(programs.join("requorum-gate"));
    gate.arg("--sidecar").args([
        &dir,
        &state,
        &etcd_dir().canonicalize().expect("found").join("etcd"),
    ]);
    gate.env_clear().envs(host.env().iter().filter(of_etcd)).stderr(Stdio::null());
    tokio::process::Command::from(gate).kill_on_drop(true).spawn().expect("the gate runs")
}

/// All pods have signed off, and two come back with new volumes. Without the sign-offs, an operator would have to
/// attest the old ones.
#[tokio::test(flavor = "multi_thread")]
async fn sign_offs_of_the_fifth_release_let_new_volumes_take_the_seats() {
    let archive = Archive { network: 17, ..Archive::new("0a43dc0-pods", S3, 8) };
    let mut cluster = unpacked(&archive).await;
    is_read(&cluster, &archive, 1, "idle").await;
    let kept = &cluster.hosts[0];
    let disk = Disk::new("a", kept.data_dir(), kept.state_dir());
    assert!(disk.read_sign_off().await.is_some_and(|process| !process.0.is_empty()));

    cluster.hosts[1..].iter_mut().try_for_each(Host::vanish).expect("their claims are deleted");
    let pods = cluster.hosts.iter_mut().zip(["claim-a", "new-claim-b", "new-claim-c"]);
    let _gates = Vec::from_iter(pods.map(|(host, claim)| start_pod(host, claim)));
    start_agents(&mut cluster);
    cluster.healed(2).await.expect("restored without an operator");
    assert!(has_recorded_keys(&cluster, &archive).await < revision(&cluster).await);
    assert_eq!(disk.read_sign_off().await, None);
}
