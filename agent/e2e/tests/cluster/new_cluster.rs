//! Tests `restore --new-cluster` with each kind of source, and the commands that need only the bucket's settings.

use crate::cluster::{self, bucket, etcd_dir, program, run};
use agent_ports::object_store::ObjectStore as _;
use etcd_client::DeleteOptions;
use protocol::{
    cluster::Digest,
    example,
    limits::PLAN_BYTES,
    plan::Plan,
    registry::{ObjectRef, RestoreSource},
    wire::{Keys, encode_plan, parse_manifest},
};
use sim_drill::{
    cluster::{Cluster, free_ips},
    host::Host,
    status::says,
    verdict,
    writer::connect,
};
use sim_stores::stores::{BUCKET, Client, PREFIX};
use std::{path::Path, process::Command};

const KEY: &str = "/registry/namespaces/shop";
const WAIT: [&str; 3] = ["--wait", "--timeout", "90s"];
const URI: &str = "ETCDADM_CLUSTER_SNAPSHOTS_S3_URI";

async fn put_and_save(host: &Host, value: &str) {
    connect(&host.client_url).await.expect("etcd").put(KEY, value, None).await.expect("written");
    let (code, text) = run(host, &["save"]).await;
    assert_eq!(code, 0, "{text}");
}

/// Runs a command on a machine that has no member, and no access to the lock table.
fn on_a_workstation(cluster: &Cluster, words: &[&str]) -> String {
    let mut command = Command::new(program());
    command.args(words).env_clear().envs(cluster.stores.env(Client::Node));
    command.env(URI, format!("s3://{BUCKET}/{PREFIX}")).env("REQUORUM_ETCD_DIR", etcd_dir());
    command.env("AWS_ENDPOINT_URL_DYNAMODB", "http://127.0.0.1:1").env("TMPDIR", cluster.dir());
    let output = command.output().expect("the program runs");
    assert!(output.status.success(), "{words:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Empty hosts for a cluster under another prefix.
fn new_hosts(cluster: &Cluster, folder: &str, count: usize) -> Vec<Host> {
    let ips = free_ips(count).expect("addresses");
    let members = ips.iter().enumerate().map(|(at, ip)| format!("n{at}=http://{ip}:2380"));
    let mut env = cluster.hosts[0].env().clone();
    env.remove("REQUORUM_CLIENT_URLS");
    env.insert("ETCD_INITIAL_CLUSTER".into(), Vec::from_iter(members).join(","));
    env.insert(URI.into(), format!("s3://{BUCKET}/{PREFIX}/{folder}"));
    let host = |(at, ip): (usize, _)| {
        let dir = cluster.dir().join(format!("{folder}{at}"));
        let host = Host::new(format!("n{at}"), &format!("{ip}"), dir, program(), env.clone());
        let mut host = host.expect("its directories");
        host.is_founded();
        host
    };
    ips.iter().enumerate().map(host).collect()
}

async fn begin(host: &Host, source: &str, more: &[&str]) -> (i32, String) {
    run(host, &[&["restore", "--new-cluster", "--from", source], more].concat()).await
}

/// Starts the agents, and returns the value of [`KEY`] and the revision.
async fn serve(cluster: &Cluster, hosts: &mut [Host]) -> (String, i64) {
    hosts.iter_mut().for_each(|host| host.start_agent().expect("it starts"));
    let urls = Vec::from_iter(hosts.iter().map(|host| host.client_url.clone()));
    let serves = async |_: &Cluster| verdict::all_serve(&urls, urls.len()).await.then_some(());
    let served = cluster.until("the new cluster serves", serves).await;
    served.unwrap_or_else(|_| panic!("the new cluster does not serve: {}", hosts[0].log_tail()));
    read(&hosts[0]).await
}

async fn read(host: &Host) -> (String, i64) {
    let found = cluster::read(host, KEY).await;
    let value = found.kvs()[0].value_str().expect("text").to_owned();
    (value, found.header().expect("a header").revision())
}

fn text(path: &Path) -> &str {
    path.to_str().expect("a temporary path is text")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_workstation_gets_a_file_and_new_clusters_begin_with_it() {
    let mut cluster = cluster::cluster().await;
    put_and_save(&cluster.hosts[0], "old").await;
    let [old, new, junk] = ["old.db", "new.db", "junk"].map(|name| cluster.dir().join(name));
    on_a_workstation(&cluster, &["snapshot", "get", "latest", text(&old)]);
    put_and_save(&cluster.hosts[0], "new").await;
    on_a_workstation(&cluster, &["snapshot", "get", "latest", text(&new)]);
    for verb in ["ls", "inspect", "verify", "rehearse"] {
        assert!(!on_a_workstation(&cluster, &["snapshot", verb]).is_empty(), "{verb}");
    }
    let has_steps = |it: &Cluster| on_a_workstation(it, &["history", "--all"]).contains(" step ");
    let written = cluster.until("the history is written", async |it| has_steps(it).then_some(()));
    written.await.expect("a workstation reads the history");
    cluster.hosts.iter_mut().for_each(|host| host.power_off().expect("it stops"));

    let (mut hosts, store) = (new_hosts(&cluster, "a", 2), bucket(&cluster).await);
    std::fs::write(&junk, "not a database").expect("written");
    assert_eq!(begin(&hosts[0], text(&junk), &[]).await.0, 10);
    let (code, said) = begin(&hosts[0], text(&old), &["--dry-run"]).await;
    assert!(code == 0 && said.contains("sa.key") && said.contains("does not stop"), "{said}");
    assert_eq!(store.list(&format!("{PREFIX}/a/")).await.expect("listed"), [""; 0]);

    // two hosts race with different files: one decides, and the other refuses
    let raced = tokio::join!(begin(&hosts[0], text(&old), &[]), begin(&hosts[1], text(&new), &[]));
    let (won, value) = match (raced.0.0, raced.1.0) {
        (0, 17) => (&old, "old"),
        (17, 0) => (&new, "new"),
        _ => panic!("exactly one must win: {raced:?}"),
    };
    assert!(Command::new("gzip").args(["-k", text(won)]).status().expect("gzip").success());
    let packed = format!("{}.gz", text(won));
    for host in &hosts {
        let (code, said) = begin(host, &packed, &[]).await;
        assert!(code == 0 && said.contains("already begun"), "{said}");
    }
    let (found, revision) = serve(&cluster, &mut hosts).await;
    assert!(found == value && revision > 1_000_000, "{found} at {revision}");
    drop(hosts);

    let key = format!("{PREFIX}/files/etcd.db.gz");
    store.put_if_absent(&key, std::fs::read(packed).expect("read")).await.expect("stored");
    let mut hosts = new_hosts(&cluster, "b", 1);
    // The command begins to wait before there is a cluster or an agent.
    let source = format!("s3://{BUCKET}/{key}");
    let words = [&["restore", "--new-cluster", "--from", &source], &WAIT[..]].concat();
    let mut waiting = hosts[0].spawn(&words).expect("it runs");
    let is_begun = async |_: &Cluster| {
        store
            .list(&format!("{PREFIX}/b/"))
            .await
            .ok()?
            .into_iter()
            .find(|it| it.ends_with("cluster.json"))
    };
    cluster.until("the cluster is begun", is_begun).await.expect("in time");
    assert_eq!(waiting.try_wait().expect("its state"), None);
    assert_eq!(serve(&cluster, &mut hosts).await.0, value);
    let output = waiting.wait_with_output().await.expect("it ends");
    assert!(output.status.success(), "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prefix_is_only_read_and_snapshots_without_data_are_skipped() {
    let mut cluster = cluster::cluster().await;
    put_and_save(&cluster.hosts[0], "arrived").await;
    let store = bucket(&cluster).await;
    let arrived = store.list(PREFIX).await.expect("listed");
    put_and_save(&cluster.hosts[0], "on its way").await;
    cluster.hosts.iter_mut().for_each(|host| host.power_off().expect("it stops"));
    for key in store.list(PREFIX).await.expect("listed") {
        if let Some((folder, _)) = key.split_once("inc/").filter(|_| key.contains("/snap/")) {
            let object = store.get(&key, usize::MAX).await.expect("read").expect("it is there");
            let data = format!("{folder}{}", parse_manifest(&object.bytes).expect("valid").data);
            if !arrived.contains(&data) {
                store.delete(&data).await.expect("deleted");
            }
        }
    }
    let before = store.list(PREFIX).await.expect("listed");

    let mut hosts = new_hosts(&cluster, "clone", 1);
    hosts[0].start_agent().expect("it starts");
    let listens = async |_: &Cluster| hosts[0].socket().exists().then_some(());
    cluster.until("the agent listens", listens).await.expect("in time");
    let (code, said) = begin(&hosts[0], &format!("s3://{BUCKET}/{PREFIX}"), &WAIT).await;
    assert!(code == 0 && said.contains("are incomplete"), "{said}");
    assert_eq!(read(&hosts[0]).await.0, "arrived");
    let mut after = store.list(PREFIX).await.expect("listed");
    after.retain(|key| !key.contains("/clone/"));
    assert_eq!(after, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_plan_says_that_a_snapshot_of_any_source_is_above_the_quota() {
    let mut cluster = cluster::cluster().await;
    put_and_save(&cluster.hosts[0], "saved").await;
    cluster.hosts.iter_mut().for_each(|host| host.power_off().expect("it stops"));
    let file = cluster.dir().join("etcd.db");
    on_a_workstation(&cluster, &["snapshot", "get", "latest", text(&file)]);
    assert!(Command::new("gzip").args(["-k", text(&file)]).status().expect("gzip").success());
    let (packed, key) = (format!("{}.gz", text(&file)), format!("{PREFIX}/files/etcd.db.gz"));
    let bytes = std::fs::read(&packed).expect("read");
    bucket(&cluster).await.put_if_absent(&key, bytes).await.expect("stored");

    let mut host = new_hosts(&cluster, "new", 1).remove(0);
    host.set("ETCD_QUOTA_BACKEND_BYTES", "10000");
    let in_bucket = [PREFIX, &key].map(|it| format!("s3://{BUCKET}/{it}"));
    for source in [text(&file), &packed, &in_bucket[0], &in_bucket[1]] {
        let (code, said) = begin(&host, source, &["--dry-run"]).await;
        assert!(code == 0 && says(&said, "quota of 10.0 kB"), "{source}: {said}");
    }
    host.set("ETCD_QUOTA_BACKEND_BYTES", "10000000");
    let (code, said) = begin(&host, &packed, &["--dry-run"]).await;
    assert!(code == 0 && !said.contains("quota"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_newer_doubtful_snapshot_is_passed_over_only_by_name() {
    let cluster = cluster::cluster().await;
    let mut etcd = connect(&cluster.hosts[0].client_url).await.expect("etcd");
    for key in ["a1", "a2", "a3"] {
        etcd.put(key, "", None).await.expect("written");
    }
    put_and_save(&cluster.hosts[0], "sound").await;
    let source = format!("s3://{BUCKET}/{PREFIX}");
    let early = new_hosts(&cluster, "early", 2);
    assert_eq!(begin(&early[0], &source, &[]).await.0, 0);
    etcd.delete("a", Some(DeleteOptions::new().with_prefix())).await.expect("deleted");
    put_and_save(&cluster.hosts[0], "shrunk").await;
    // The second host names the same source, which has changed meanwhile.
    let (code, said) = begin(&early[1], &format!("{source}/"), &[]).await;
    assert!(code == 0 && said.contains("already begun"), "{said}");

    let mut hosts = new_hosts(&cluster, "late", 1);
    let mut refusal = String::new();
    for more in [&[][..], &["--dry-run"], &["--snapshot", "latest"], &["--snapshot", "0s"]] {
        let (code, said) = begin(&hosts[0], &source, more).await;
        assert!(code == 12 && said.contains("doubtful (shrunk)"), "{more:?}: {said}");
        refusal = said;
    }
    let offered =
        Vec::from_iter(refusal.split("--snapshot ").skip(1).filter_map(|it| it.split(' ').next()));
    let [doubtful, sound] = offered[..] else { panic!("two choices: {refusal}") };
    assert_eq!(begin(&early[1], &source, &["--snapshot", doubtful]).await.0, 17);
    for (more, warning) in
        [(&[sound, "--dry-run"][..], "has reached revision"), (&[doubtful], "is doubtful")]
    {
        let (_, said) =
            begin(&hosts[0], &source, &[&["-o", "json", "--snapshot"], more].concat()).await;
        let done: serde_json::Value = serde_json::from_str(&said).expect("JSON");
        assert!(done["warnings"][0].as_str().is_some_and(|it| it.contains(warning)), "{done}");
    }
    assert_eq!(serve(&cluster, &mut hosts).await.0, "shrunk");
}

#[tokio::test(flavor = "multi_thread")]
async fn revisions_begin_above_a_restore_without_snapshots_and_damaged_plans_only_warn() {
    let mut cluster = cluster::cluster().await;
    put_and_save(&cluster.hosts[0], "saved").await;
    cluster.hosts.iter_mut().for_each(|host| host.power_off().expect("it stops"));
    let store = bucket(&cluster).await;
    let listed = store.list(PREFIX).await.expect("listed");
    let (folder, _) = listed.iter().find_map(|it| it.split_once("inc/")).expect("a snapshot");
    let object = Some(ObjectRef { key: Keys::data(1, "lost"), sha256: Digest::of(b"lost") });
    let source = RestoreSource { object, revision: 9, bump: 1 << 40, ..RestoreSource::empty() };
    let plan = Plan::draft("u".into(), 2, "token".into(), example::seats(&["a"]), source);
    for bytes in [encode_plan(&plan), b"{".into(), vec![b' '; PLAN_BYTES + 1]] {
        let key = format!("{folder}{}", Keys::plan(2, 1, 1, &Digest::of(&bytes)));
        store.put_if_absent(&key, bytes).await.expect("stored");
    }
    let mut hosts = new_hosts(&cluster, "new", 1);
    let (code, said) = begin(&hosts[0], &format!("s3://{BUCKET}/{PREFIX}"), &[]).await;
    assert!(code == 0 && said.contains("may be used again"), "{said}");
    assert!(serve(&cluster, &mut hosts).await.1 > 1 << 40);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Azurite"]
async fn a_cluster_moves_from_azure_to_s3_and_back() {
    let cluster = cluster::on_azurite(1).await;
    put_and_save(&cluster.hosts[0], "from Azure").await;
    for words in
        ["doctor", "status --cost", "snapshot ls", "snapshot prune --dry-run", "create-table"]
    {
        let (code, said) = run(&cluster.hosts[0], &Vec::from_iter(words.split(' '))).await;
        let is_fine = code == 0 || (words == "doctor" && !said.contains("FAILURE"));
        assert!(is_fine && !said.contains("S3") && !said.contains("s3:"), "{words}: {said}");
    }
    cluster::exits(&cluster.hosts[0], "move-lock dynamodb --dry-run", 12).await;
    let (code, said) = begin(&cluster.hosts[0], "az://c/p?sig=hidden", &[]).await;
    assert!(code == 2 && said.contains("SAS token") && !said.contains("hidden"), "{said}");
    let (code, said) = begin(&cluster.hosts[0], "gs://c/p", &[]).await;
    assert!(code == 2 && said.contains("neither s3:// nor az://"), "{said}");
    let (code, said) =
        run(&cluster.hosts[0], &["restore", "--from", "az://c/p", "--dry-run"]).await;
    assert!(code == 10 && says(&said, "snapshot adopt az://c/p"), "{said}");
    let said =
        cluster::exits(&cluster.hosts[0], "snapshot adopt az://c/p --because test", 10).await;
    assert!(says(&said, "there is no object") && !said.contains("@azure"), "{said}");
    assert_eq!(begin(&cluster.hosts[0], "", &[]).await.0, 2);
    let (mut source, mut running) = (cluster.stores.url().to_string(), Vec::new());
    for (folder, url) in
        [("there", format!("s3://{BUCKET}/{PREFIX}")), ("back", format!("{source}-back"))]
    {
        let mut host = new_hosts(&cluster, folder, 1).remove(0);
        cluster.stores.aws_env(Client::Node).iter().for_each(|(name, value)| host.set(name, value));
        host.set(URI, &url);
        host.start_agent().expect("it starts");
        let listens = async |_: &Cluster| host.socket().exists().then_some(());
        cluster.until("the agent listens", listens).await.expect("in time");
        let (code, said) = begin(&host, &source, &WAIT).await;
        assert_eq!(code, 0, "{said}");
        assert_eq!(read(&host).await.0, if running.is_empty() { "from Azure" } else { "there" });
        put_and_save(&host, folder).await;
        running.push(host);
        source = url;
    }
}
