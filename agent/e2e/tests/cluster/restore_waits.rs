//! What operators do while a restore waits.

use crate::cluster::{bucket, etcd_dir, exits, program, put, until_prints};
use agent_ports::object_store::ObjectStore as _;
use sim_drill::{
    cluster::{Cluster, DrillOptions},
    host::Wipe,
    status::says,
    stores::PREFIX,
    verdict::connect_patiently,
};
use std::fs;

async fn started() -> Cluster {
    let settings = &[("REQUORUM_MODE", "ask"), ("REQUORUM_SNAPSHOT_INTERVAL", "0s")];
    let options = DrillOptions { settings, ..DrillOptions::new(etcd_dir(), program()) };
    let cluster = Cluster::start(&options).await.expect("it starts");
    cluster.healed(1).await.expect("it serves");
    cluster
}

/// Writes `value`, saves a snapshot, and returns the command that rolls back to it.
async fn saved(cluster: &Cluster, value: &str) -> String {
    put(&cluster.hosts[0], value).await;
    exits(&cluster.hosts[0], "save", 0).await;
    let stored = bucket(cluster).await.list(PREFIX).await.expect("listed");
    let key = stored.iter().rev().find_map(|it| it.find("inc/1/snap/").map(|at| &it[at..]));
    format!("restore --rollback --from {} --because test", key.expect("a snapshot"))
}

#[tokio::test(flavor = "multi_thread")]
async fn data_that_is_put_back_after_its_fence_is_restored() {
    let mut cluster = started().await;
    saved(&cluster, "saved").await;
    put(&cluster.hosts[0], "unsaved").await;
    cluster.hosts.iter_mut().for_each(|host| host.kill_agent());
    cluster.hosts.iter().try_for_each(|host| host.kill_etcd()).expect("killed");
    let data = cluster.hosts[0].data_dir();
    let (member, aside) = (data.join("member"), data.with_extension("aside"));
    fs::rename(&member, &aside).expect("moved");
    cluster.hosts[1..].iter().try_for_each(|host| host.wipe(Wipe::Data)).expect("wiped");
    cluster.hosts.iter_mut().try_for_each(|host| host.start_agent()).expect("started");
    until_prints(&cluster, "status", "requorum approve 1").await;

    fs::rename(&aside, &member).expect("put back");
    // This is refused if the agents have already noticed the data.
    cluster.hosts[1].run(&["approve", "1"]).await.expect("the program runs");
    until_prints(&cluster, "status", "requorum approve 2").await;
    exits(&cluster.hosts[0], "approve 2", 0).await;
    cluster.healed(2).await.expect("it is restored");
    let mut etcd = connect_patiently(&cluster.hosts[1].client_url).await.expect("etcd answers");
    assert_eq!(etcd.get("key", None).await.expect("read").kvs()[0].value(), b"unsaved");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rollback_that_another_one_replaces_is_not_reported_as_done() {
    let cluster = started().await;
    let (first, second) = (saved(&cluster, "first").await, saved(&cluster, "second").await);
    let host = &cluster.hosts[0];
    exits(host, "pause --because test", 0).await;
    let replace = async {
        until_prints(&cluster, "history", "requests a rollback").await;
        for line in ["abort", &second, "resume"] {
            exits(host, line, 0).await;
        }
    };
    let waiting = first + " --wait --timeout 2m";
    let (said, ()) = tokio::join!(exits(host, &waiting, 12), replace);
    // On a slow machine the command may see the abort before the second request.
    assert!(says(&said, "restore other data") || says(&said, "it was aborted"), "{said}");
}
