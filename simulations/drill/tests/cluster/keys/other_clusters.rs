//! Tests commands where the records and settings mislead: members run without their agents, or another etcd answers
//! at a member's address.

use crate::cluster::{self, etcd_dir, exits, get, put, run};
use sim_drill::{
    cluster::Cluster,
    host::{Host, Wipe},
};
use std::net::TcpListener;

/// Repeats a command on the first host until it succeeds and prints `text`.
async fn until_prints(cluster: &Cluster, line: &str, text: &str) -> String {
    let words = Vec::from_iter(line.split(' '));
    let prints = async |it: &Cluster| {
        let (code, said) = run(&it.hosts[0], &words).await;
        (code == 0 && said.contains(text)).then_some(said)
    };
    cluster.until(&format!("`{line}` prints {text}"), prints).await.expect("in time")
}

async fn until_serves(cluster: &Cluster, index: usize) {
    let serves = async |it: &Cluster| it.serves(index).await.then_some(());
    cluster.until("etcd serves", serves).await.expect("in time");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_command_uses_another_etcd_at_the_address_of_a_removed_member() {
    let mut cluster = cluster::cluster().await;
    for value in ["ours", "ours, later"] {
        put(&cluster.hosts[0], value).await;
    }
    exits(&cluster.hosts[0], "save", 0).await;
    until_prints(&cluster, "remove etcd3", "").await;
    let is_out = async |it: &Cluster| {
        it.statuses().await?.iter().all(|it| it.0["members"][2].is_null()).then_some(())
    };
    cluster.until("the seat is removed", is_out).await.expect("in time");
    // A wrong name has its own exit code, also on a node without a seat.
    for (at, line) in [(0, "remove etcd3"), (0, "replace typo"), (2, "attest typo --because x")] {
        exits(&cluster.hosts[at], line, 2).await;
    }
    exits(&cluster.hosts[2], "replace", 17).await;

    let reused = &mut cluster.hosts[2];
    reused.power_off().and_then(|()| reused.wipe(Wipe::Data)).expect("emptied");
    let members = reused.env()["ETCD_INITIAL_CLUSTER"].clone();
    reused.set("ETCD_INITIAL_CLUSTER", &format!("etcd3={}", reused.peer_url));
    reused.start_etcd(&etcd_dir()).expect("it starts");
    reused.set("ETCD_INITIAL_CLUSTER", &members);
    until_serves(&cluster, 2).await;
    until_serves(&cluster, 0).await;
    let [first, _, reused] = &cluster.hosts[..] else { panic!("three hosts") };
    for value in ["theirs", "theirs, later"] {
        put(reused, value).await;
    }
    for host in [first, reused] {
        assert_eq!(exits(host, "keys get key --revision 2", 0).await, "ours");
        assert!(!exits(host, "check", 0).await.contains("etcd3"));
    }
    let restore = "keys restore --prefix key --revision 2 --overwrite --yes --because test";
    exits(first, restore, 0).await;
    assert_eq!(get(first).await, "ours");
    for verb in ["compact", "defrag", "member-is-leader", "save"] {
        exits(reused, verb, 17).await;
    }

    // Only the other cluster is left.
    cluster.hosts[..2].iter_mut().try_for_each(Host::power_off).expect("they stop");
    let first = &mut cluster.hosts[0];
    assert_eq!(exits(first, "keys get key --revision 2", 0).await, "ours");
    for line in [restore, "check", "cluster-is-healthy"] {
        exits(first, line, 21).await;
    }
    // Without the lock table, the id comes from this node's log.
    let silent = TcpListener::bind("127.0.0.1:0").expect("a port");
    first.set(
        "AWS_ENDPOINT_URL_DYNAMODB",
        &format!("http://{}", silent.local_addr().expect("bound")),
    );
    exits(first, restore, 17).await;
    assert_eq!(get(&cluster.hosts[2]).await, "theirs, later");
}
