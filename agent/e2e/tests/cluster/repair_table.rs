//! Repairs a lock table that went back to before a member was removed.

use crate::cluster::{bucket, etcd_dir, exits, program};
use agent_ports::object_store::ObjectStore as _;
use protocol::lock::LockKind;
use sim_drill::{
    cluster::{Cluster, DrillOptions},
    host::Host,
    status::says,
};
use sim_stores::stores::PREFIX;

#[tokio::test(flavor = "multi_thread")]
async fn giving_up_a_node_is_shown_confirmed_and_recorded() {
    let options = DrillOptions { lock: LockKind::S3, ..DrillOptions::new(etcd_dir(), program()) };
    let mut cluster = Cluster::start(&options).await.expect("it starts");
    cluster.ready().await.expect("it serves");
    let store = bucket(&cluster).await;
    let read =
        async |key: &str| store.get(key, usize::MAX).await.expect("read").expect("it exists");
    let named = read(&format!("{PREFIX}/requorum/cluster.json")).await;
    let named: serde_json::Value = serde_json::from_slice(&named.bytes).expect("JSON");
    let key = format!("{PREFIX}/requorum/{}/lock.json", named["uid"].as_str().expect("a uid"));
    let backup = read(&key).await.bytes;
    exits(&cluster.hosts[0], "remove etcd3 --wait", 0).await;
    drop(cluster.hosts.pop());
    cluster.voters = 2;
    cluster.healed(1).await.expect("two members serve");
    cluster.hosts.iter_mut().for_each(Host::kill_agent);
    store.delete(&key).await.expect("deleted");
    store.put_if_absent(&key, backup).await.expect("written");

    let declines = r#"echo n | script -qec "$0 repair-table --without etcd3" /dev/null"#;
    let mut terminal = tokio::process::Command::new("sh");
    terminal.args(["-c", declines]).arg(program()).envs(cluster.hosts[0].env());
    let shown = terminal.output().await.expect("util-linux has `script`").stdout;
    let shown = String::from_utf8_lossy(&shown);
    assert!(says(&shown, "[y/N]") && says(&shown, "nothing was changed"), "{shown}");

    for (flag, code) in [(" --dry-run", 0), ("", 2), (" --yes", 0)] {
        let printed =
            exits(&cluster.hosts[0], &format!("repair-table --without etcd3{flag}"), code).await;
        assert!(says(&printed, "removes the seats of etcd3"), "{flag}: {printed}");
    }
    cluster.hosts.iter_mut().try_for_each(Host::start_agent).expect("they start");
    cluster.healed(1).await.expect("the agents resume");
    assert!(says(&exits(&cluster.hosts[0], "history", 0).await, "removes the seats of etcd3"));
}
