//! Starts a cluster of the drill, for tests that run the program's commands.
//!
//! Needs etcd in `REQUORUM_ETCD_DIR` (default `target/tools/etcd/bin`) and the built program. Without a full
//! build of the workspace, run `cargo build --workspace --bins` first.

use agent_aws::{
    aws::{self, clients},
    s3::S3Store,
};
use etcd_client::{Error, GetResponse};
use sim_drill::{
    cluster::{Cluster, DrillOptions},
    host::Host,
    verdict::connect_patiently,
};
use sim_stores::stores::{BUCKET, Client};
use std::{
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

pub(crate) fn etcd_dir() -> PathBuf {
    let fetched = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/tools/etcd/bin");
    let dir = std::env::var_os("REQUORUM_ETCD_DIR").map_or(fetched, PathBuf::from);
    assert!(dir.join("etcd").exists(), "{} has no etcd: run `make tools`", dir.display());
    dir
}

/// The built `requorum`.
pub(crate) fn program() -> PathBuf {
    let test = std::env::current_exe().expect("this test");
    test.ancestors().nth(2).expect("target/debug/deps/this test").join("requorum")
}

/// A cluster of three members with short timers. It serves clients.
pub(crate) async fn cluster() -> Cluster {
    let options = DrillOptions::new(etcd_dir(), program());
    let cluster = Cluster::start(&options).await.expect("it starts");
    cluster.ready().await.expect("it serves");
    cluster
}

/// Whether this is the key of a snapshot's data. The objects of the agents' checks have keys that end alike.
pub(crate) fn is_snapshot_data(key: &str) -> bool {
    key.contains("/data/") && !key.contains("/requorum/probe/")
}

/// The bucket, with the rights of its owner.
pub(crate) async fn bucket(cluster: &Cluster) -> S3Store {
    let env = cluster.stores.env(Client::Owner);
    let value = |key: &str| env.get(key).cloned();
    let settings = aws::AwsOverrides {
        region: value("AWS_REGION"),
        s3_endpoint: value("AWS_ENDPOINT_URL_S3"),
        credentials: value("AWS_ACCESS_KEY_ID").zip(value("AWS_SECRET_ACCESS_KEY")),
        ..aws::AwsOverrides::default()
    };
    S3Store::new(clients(&settings).await.expect("a client").s3, BUCKET)
}

/// Runs a command. Returns its exit code and its output.
pub(crate) async fn run(host: &Host, words: &[&str]) -> (i32, String) {
    // `systemctl start` waits for this too. Otherwise the command would take the node for one without an agent.
    let end = Instant::now() + Duration::from_mins(1);
    while host.is_agent_starting() {
        assert!(Instant::now() < end, "the agent of {} does not listen", host.name);
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let output = host.run(words).await.expect("the program runs");
    let text = [output.stdout, output.stderr].concat();
    (output.status.code().expect("it ended by itself"), String::from_utf8_lossy(&text).into_owned())
}

/// Runs a command whose words are separated by spaces, checks its exit code, and returns its output.
pub(crate) async fn exits(host: &Host, line: &str, expected: i32) -> String {
    let (code, text) = run(host, &Vec::from_iter(line.split(' '))).await;
    assert_eq!(code, expected, "{line} on {}: {text}", host.name);
    text
}

/// Runs `keys get`, and returns its standard output alone: a slow run prints its progress to standard error.
pub(crate) async fn value_at(host: &Host, key: &str, revision: i64) -> String {
    let words = ["keys", "get", key, "--revision", &revision.to_string()];
    let output = host.run(&words).await.expect("the program runs");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).expect("text")
}

/// Writes `key` through this host's etcd.
pub(crate) async fn put(host: &Host, value: &str) {
    connect_patiently(&host.client_url)
        .await
        .expect("etcd")
        .put("key", value, None)
        .await
        .expect("written");
}

/// Reads it.
pub(crate) async fn get(host: &Host) -> String {
    read(host, "key").await.kvs()[0].value_str().expect("text").into()
}

/// Reads a key through this host's etcd. etcd fails a read that meets an election, as one soon after a restore may.
pub(crate) async fn read(host: &Host, key: &str) -> GetResponse {
    let mut etcd = connect_patiently(&host.client_url).await.expect("etcd");
    loop {
        match etcd.get(key, None).await {
            Err(Error::GRpcStatus(it)) if it.message() == "etcdserver: leader changed" => {}
            answer => return answer.expect("read"),
        }
    }
}

/// Repeats a command on the first host until it succeeds and prints `text`.
pub(crate) async fn until_prints(cluster: &Cluster, line: &str, text: &str) -> String {
    let words = Vec::from_iter(line.split(' '));
    let prints = async |it: &Cluster| {
        let (code, said) = run(&it.hosts[0], &words).await;
        (code == 0 && sim_drill::status::says(&said, text)).then_some(said)
    };
    cluster.until(&format!("`{line}` prints {text}"), prints).await.expect("in time")
}

/// The attempt that waits for approval. On a busy machine the short timers may have begun and aborted others before it.
pub(crate) async fn asking_attempt(cluster: &Cluster) -> u64 {
    let said = until_prints(cluster, "status", "requorum approve").await;
    let number = said.split_whitespace().skip_while(|it| *it != "approve").nth(1);
    number.and_then(|it| it.parse().ok()).expect("an attempt")
}

pub(crate) async fn approve(cluster: &Cluster) {
    exits(&cluster.hosts[0], &format!("approve {}", asking_attempt(cluster).await), 0).await;
}

/// A cluster that serves, with its bucket in Azurite.
pub(crate) async fn on_azurite(members: usize) -> Cluster {
    let store = Some(sim_stores::outside::OutsideBucket::parse("azurite").expect("a store"));
    let lock = protocol::lock::LockKind::S3;
    let options = DrillOptions { members, lock, store, ..DrillOptions::new(etcd_dir(), program()) };
    let cluster = Cluster::start(&options).await.expect("it starts");
    cluster.ready().await.expect("it serves");
    cluster
}
