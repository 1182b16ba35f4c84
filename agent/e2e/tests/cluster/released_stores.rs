//! Checks that this build can use what released versions stored: a bucket, a lock table and the disks of
//! three stopped nodes, in `tests/released/VERSION`.
//!
//! `documents.txt` there lists the fields of the JSON documents that the version printed. `RECORD_RELEASED=VERSION`
//! writes it; no line is ever removed from it. `expected.json`, if present, has the keys and the revision.
//! Needs the built program, and etcd in `REQUORUM_ETCD_DIR`
//! (default `target/tools/etcd/bin`).

#![allow(clippy::disallowed_methods, reason = "tests start processes")]

use agent::{
    adapters::{
        aws::{AwsClients, AwsOverrides, clients},
        disk::Disk,
    },
    ports::machine::Machine as _,
};
use aws_sdk_dynamodb::types::AttributeValue;
use protocol::lock::LockKind;
use serde_json::Value;
use sim_drill::{
    cluster::Cluster,
    host::{Host, Wipe},
    stores::{BUCKET, Client, Stores, TABLE},
    verdict::{connect_patiently, own_view},
};
use sim_pace::Pace;
use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    fs,
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    process::Command,
};

const NAMES: [&str; 3] = ["a", "b", "c"];
/// All archives have the same addresses, so only one can run at a time.
static ADDRESSES: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

/// What one released version stored.
struct Archive {
    folder: &'static str,
    lock: LockKind,
    /// The file system in its records (`ran.fs`), of the machine where it was made.
    volume: &'static str,
    snapshots: usize,
}

impl Archive {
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
        let done = Command::new("tar")
            .arg("-xJf")
            .arg(archive.file(name))
            .arg("-C")
            .arg(dir.path())
            .status();
        assert!(done.expect("tar runs").success(), "{name} does not unpack");
    }
    let ours = Disk::new("a", dir.path().join("a/data"), dir.path().join("a/state")).data().await;
    let ours = ours.stated_fs.expect("the file system has an id");
    let names_machine = |file: &&PathBuf| {
        ["memory.json", "table.json", "lock.json"].iter().any(|it| file.ends_with(it))
    };
    for file in files_below(dir.path()).iter().filter(names_machine) {
        let text = fs::read_to_string(file).expect("text").replace(archive.volume, &ours);
        fs::write(file, text.replace("/NODES", &dir.path().to_string_lossy())).expect("written");
    }
    let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let stores = Stores::start(any, any, dir.path(), false).await.expect("stores");
    let stores = stores.with_lock(archive.lock);
    let hosts = hosts(dir.path(), &stores);
    let made = hosts[0].run_with(&stores.env(Client::Operator), &["create-table"]).await;
    assert!(made.expect("the program runs").status.success(), "no table");
    fill(&stores, dir.path()).await;
    Cluster::of(hosts, stores, Pace::Quick, dir)
}

fn hosts(dir: &Path, stores: &Stores) -> Vec<Host> {
    let (etcd_dir, binary) = (crate::cluster::etcd_dir(), crate::cluster::program());
    let list = |port: u16| {
        let pairs =
            (1..).zip(NAMES).map(|(ip, name)| format!("{name}=http://127.0.14.{ip}:{port}"));
        pairs.collect::<Vec<_>>().join(",")
    };
    let mut env: BTreeMap<String, String> = stores.env(Client::Owner);
    for (key, value) in [
        ("ETCD_INITIAL_CLUSTER", list(2380)),
        ("REQUORUM_CLIENT_URLS", list(2379)),
        ("ETCDADM_CLUSTER_SNAPSHOTS_S3_URI", format!("s3://{BUCKET}/released")),
        ("REQUORUM_ETCD_DIR", etcd_dir.display().to_string()),
        ("REQUORUM_TIMERS", Pace::Quick.name().into()),
    ] {
        env.insert(key.to_owned(), value);
    }
    if stores.lock() == LockKind::DynamoDb {
        env.insert("REQUORUM_TABLE".into(), TABLE.into());
    }
    let host = |(ip, name): (u8, &str)| {
        let (ip, home) = (format!("127.0.14.{ip}"), dir.join(name));
        let host = Host::new(name.to_owned(), &ip, home, binary.clone(), env.clone());
        let mut host = host.expect("a machine");
        host.set("REQUORUM_INSTANCE", &format!("machine-{name}"));
        host.is_founded();
        host
    };
    (1..).zip(NAMES).map(host).collect()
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

/// Puts the archive's objects and rows into the stores.
async fn fill(stores: &Stores, dir: &Path) {
    let AwsClients { s3, dynamodb, .. } = clients_of(stores).await;
    let bucket = dir.join("bucket");
    for file in files_below(&bucket) {
        let key = file.strip_prefix(&bucket).expect("below it").to_str().expect("text").to_owned();
        let body = fs::read(&file).expect("an object").into();
        s3.put_object().bucket(BUCKET).key(key).body(body).send().await.expect("stored");
    }
    let rows = fs::read_to_string(dir.join("table.json")).expect("rows");
    let rows: Vec<Value> = serde_json::from_str(&rows).expect("a list");
    for row in &rows {
        let put = dynamodb.put_item().table_name(TABLE).set_item(Some(attributes(row)));
        put.send().await.expect("stored");
    }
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

/// All fields of a document, such as `members[].vote`.
fn fields(at: &str, value: &Value, found: &mut BTreeSet<String>) {
    match value {
        Value::Object(object) => {
            for (name, below) in object {
                let path = format!("{at}.{name}");
                fields(&path, below, found);
                found.insert(path);
            }
        }
        Value::Array(list) => list.iter().for_each(|it| fields(&format!("{at}[]"), it, found)),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// The fields of all JSON documents of commands that leave etcd's data alone, with their schemas.
async fn documents(host: &Host, newest: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let verbs: [&[&str]; 15] = [
        &["pause", "--for", "1h", "--because", "test"],
        &["resume"],
        &["save"],
        &["snapshot", "rehearse"],
        &["history", "--all"],
        &["restore", "--dry-run", "--rollback"],
        &["status"],
        &["status", "--cost"],
        &["explain"],
        &["check"],
        &["doctor"],
        &["config", "show"],
        &["snapshot", "ls", "--all"],
        &["snapshot", "inspect", newest],
        &["snapshot", "prune", "--dry-run"],
    ];
    for words in verbs {
        let document = json(host, words).await;
        let schema = document["schema"].as_str().expect("a schema").to_owned();
        fields(&schema, &document, &mut found);
    }
    found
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

/// Compares the cluster with what etcdctl printed when the archive was made.
async fn has_expected_content(cluster: &Cluster, expected: &Path) {
    let expected: Value =
        serde_json::from_slice(&fs::read(expected).expect("a file")).expect("JSON");
    let lines = content(cluster).await.into_iter().flat_map(<[_; 2]>::from);
    let keys: String = lines.map(|line| String::from_utf8(line).expect("text") + "\n").collect();
    assert_eq!(keys, expected["keys"]);
    let (revision, ..) = own_view(&cluster.hosts[0].client_url).await.expect("etcd answers");
    assert_eq!(revision.to_string(), expected["revision"]);
}

async fn prints_released_fields(cluster: &Cluster, archive: &Archive, snapshot: &str) {
    let record = archive.file("documents.txt");
    if std::env::var("RECORD_RELEASED").is_ok_and(|version| archive.folder.starts_with(&version)) {
        let printed = documents(&cluster.hosts[0], snapshot).await;
        let text: String = printed.iter().map(|line| format!("{line}\n")).collect();
        fs::write(&record, text).expect("written");
    }
    let released = fs::read_to_string(record).expect("the released fields");
    let mut gone: Vec<&str> = released.lines().collect();
    // Some objects are null until the other agents have reported.
    let waited = cluster.until("all released fields are printed", async |cluster| {
        let printed = documents(&cluster.hosts[0], snapshot).await;
        gone.retain(|line| !printed.contains(*line));
        gone.is_empty().then_some(())
    });
    waited.await.unwrap_or_else(|why| panic!("missing fields: {gone:#?}\n{why}"));
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_of_the_first_release_runs_on_and_is_restored() {
    runs_on_and_is_restored(&Archive {
        folder: "fddc82c",
        lock: LockKind::DynamoDb,
        volume: "fsid:150748fae453b49c",
        snapshots: 11,
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_of_the_second_release_with_the_lock_in_dynamodb() {
    runs_on_and_is_restored(&Archive {
        folder: "591a32b-dynamodb",
        lock: LockKind::DynamoDb,
        volume: "fsid:2151dd9bfb13fb30",
        snapshots: 17,
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_of_the_second_release_with_the_lock_in_s3() {
    runs_on_and_is_restored(&Archive {
        folder: "591a32b-s3",
        lock: LockKind::S3,
        volume: "fsid:2151dd9bfb13fb30",
        snapshots: 14,
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_of_the_third_release_with_the_lock_in_dynamodb() {
    runs_on_and_is_restored(&Archive {
        folder: "fc15166-dynamodb",
        lock: LockKind::DynamoDb,
        volume: "fsid:47ce13a24415939a",
        snapshots: 11,
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_of_the_third_release_with_the_lock_in_s3() {
    runs_on_and_is_restored(&Archive {
        folder: "fc15166-s3",
        lock: LockKind::S3,
        volume: "fsid:47ce13a24415939a",
        snapshots: 11,
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_of_the_fourth_release_with_the_lock_in_dynamodb() {
    runs_on_and_is_restored(&Archive {
        folder: "dc07a96-dynamodb",
        lock: LockKind::DynamoDb,
        volume: "fsid:8a6fd0907c6e9f48",
        snapshots: 12,
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_of_the_fourth_release_with_the_lock_in_s3() {
    runs_on_and_is_restored(&Archive {
        folder: "dc07a96-s3",
        lock: LockKind::S3,
        volume: "fsid:8a6fd0907c6e9f48",
        snapshots: 12,
    })
    .await;
}

async fn runs_on_and_is_restored(archive: &Archive) {
    let _addresses = ADDRESSES.lock().await;
    let mut cluster = unpacked(archive).await;

    let alone = json(&cluster.hosts[0], &["status"]).await;
    assert_eq!(
        (&alone["inc"], &alone["phase"]),
        (&Value::from(2), &Value::from("idle")),
        "{alone}"
    );
    let listed = json(&cluster.hosts[0], &["snapshot", "ls", "--all"]).await;
    let snapshots = listed["snapshots"].as_array().expect("a list").clone();
    assert_eq!(
        (snapshots.len(), &listed["unreadable"]),
        (archive.snapshots, &Value::Array(Vec::new())),
        "{listed}"
    );
    if archive.lock == LockKind::DynamoDb {
        cluster_is_found_although_cluster_json_is_damaged(&cluster, archive.snapshots).await;
    }
    let key = |snapshot: &Value| snapshot["key"].as_str().expect("a key").to_owned();
    for key in snapshots.iter().map(key) {
        let verified = cluster.hosts[0].run(&["snapshot", "verify", &key]).await.expect("it runs");
        assert!(verified.status.success(), "{key}: {}", String::from_utf8_lossy(&verified.stderr));
    }

    for host in &mut cluster.hosts {
        host.start_agent().expect("started");
    }
    cluster.healed(2).await.expect("the members start with their data");
    let before = content(&cluster).await;
    assert!(before.len() >= 60, "{} keys", before.len());

    let expected = archive.file("expected.json");
    if expected.exists() {
        has_expected_content(&cluster, &expected).await;
    }

    for host in &cluster.hosts {
        host.wipe(Wipe::Data).expect("wiped");
    }
    cluster.healed(3).await.expect("restored from the released version's bucket");
    assert_eq!(content(&cluster).await, before);

    // Last, because it saves a snapshot, which the restore would have preferred to the released ones.
    prints_released_fields(&cluster, archive, &key(&snapshots[0])).await;
}
