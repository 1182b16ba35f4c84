//! Tests commands where the records and settings mislead: members run without their agents, or another etcd answers
//! at a member's address.

use crate::cluster::{self, etcd_dir, exits, get, put, run, until_prints, value_at};
use serde_json::{Value, json};
use sim_drill::{
    cluster::Cluster,
    host::{Host, Wipe},
    status::says,
    verdict::connect_patiently,
};
use std::net::TcpListener;

async fn until_serves(cluster: &Cluster, index: usize) {
    let serves = async |it: &Cluster| it.serves(index).await.then_some(());
    cluster.until("etcd serves", serves).await.expect("in time");
}

/// Empties a host, and runs an etcd of one member at its address.
async fn found_another_cluster(cluster: &mut Cluster, index: usize) {
    let reused = &mut cluster.hosts[index];
    reused.power_off().and_then(|()| reused.wipe(Wipe::Data)).expect("emptied");
    let members = reused.env()["ETCD_INITIAL_CLUSTER"].clone();
    reused.set("ETCD_INITIAL_CLUSTER", &format!("{}={}", reused.name, reused.peer_url));
    reused.start_etcd(&etcd_dir()).expect("it starts");
    reused.set("ETCD_INITIAL_CLUSTER", &members);
    until_serves(cluster, index).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn members_that_answer_are_not_attested_and_two_clusters_are_reported() {
    let mut cluster = cluster::cluster().await;
    let file = cluster.dir().join("saved.db").display().to_string();
    put(&cluster.hosts[0], "in the file").await;
    exits(&cluster.hosts[0], "save", 0).await;
    exits(&cluster.hosts[0], &format!("snapshot get latest {file}"), 0).await;
    put(&cluster.hosts[0], "later").await;
    exits(&cluster.hosts[0], "save", 0).await;
    cluster.hosts[1..].iter_mut().for_each(Host::kill_agent);
    cluster.hosts[0].wipe(Wipe::Data).expect("wiped");
    let [first, second, third] = &cluster.hosts[..] else { panic!("three hosts") };

    let status = until_prints(&cluster, "status", "no agent reports from etcd2 and etcd3").await;
    assert!(
        status.starts_with("DEGRADED")
            && says(&status, "start the agent on each of etcd2 and etcd3"),
        "{status}"
    );
    assert!(!status.contains("requorum attest") && !status.contains("--without"), "{status}");
    let without = "restore --without etcd2,etcd3 --because gone --yes";
    for more in ["", " --dry-run", &format!(" --from {file}")] {
        // The exit code depends on whether the read that proves the quorum is fast enough.
        let (code, said) = run(first, &Vec::from_iter(format!("{without}{more}").split(' '))).await;
        assert!(matches!(code, 11 | 12) && said.contains("still answers"), "{code}: {said}");
    }
    assert!(!exits(first, "explain", 0).await.contains("adopted"));
    for host in [first, second] {
        assert!(
            exits(host, "attest etcd3 --because gone", 11).await.contains("etcd3 still answers")
        );
    }

    // Silence proves nothing, so the operator's word counts, and here it is wrong.
    [second, third].into_iter().try_for_each(Host::pause_etcd).expect("paused");
    until_prints(&cluster, &format!("{without} --from {file}"), "").await;
    until_serves(&cluster, 0).await;
    assert_eq!(get(first).await, "in the file");
    [second, third].into_iter().try_for_each(Host::resume_etcd).expect("resumed");
    until_prints(&cluster, "metrics", "requorum_unprotected_reason{code=\"TWO_CLUSTERS\"} 1").await;
    let fails =
        async |_: &Cluster| (run(first, &["status", "--exit-code"]).await.0 == 17).then_some(());
    cluster.until("`status --exit-code` exits with 17", fails).await.expect("in time");
    for host in [first, second] {
        let output = host.run(&["check", "-o", "json"]).await.expect("it runs");
        let check: Value = serde_json::from_slice(&output.stdout).expect("JSON");
        assert!(output.status.code() == Some(17) && check["verdict"] == "two-clusters", "{check}");
        assert_eq!(check["clusters"][0]["id"], check["cluster_id"]);
        assert_eq!(check["clusters"][1]["members"], json!(["etcd2", "etcd3"]));
    }
    exits(second, "compact", 17).await;
    an_empty_member_joins_only_the_restored_cluster(cluster).await;
}

/// The cluster was restored on the first host, and the second one still runs its old member.
async fn an_empty_member_joins_only_the_restored_cluster(mut cluster: Cluster) {
    until_prints(&cluster, "remove etcd3 --wait", "is removed").await;
    let [first, second, third] = &mut cluster.hosts[..] else { panic!("three hosts") };
    first.kill_agent();
    third.power_off().and_then(|()| third.wipe(Wipe::DataAndState)).expect("emptied");
    third.set("ETCD_INITIAL_CLUSTER_STATE", "existing");
    assert!(exits(third, "reconfigure", 1).await.contains("another etcd cluster"));
    second.power_off().expect("it stops");
    assert!(exits(third, "reconfigure", 1).await.contains("awaits a new member"));
    // From here on the quorum depends on the new voter.
    let mut etcd = connect_patiently(&first.client_url).await.expect("etcd");
    etcd.member_add([third.peer_url.clone()], None).await.expect("added");
    exits(third, "reconfigure", 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn status_knows_without_the_stores_that_its_member_has_no_quorum() {
    let mut cluster = cluster::cluster().await;
    cluster.stores.objects.cut(true);
    cluster.stores.tables.cut(true);
    until_prints(&cluster, "status", "etcd may be fine").await;
    cluster.hosts[1..].iter_mut().try_for_each(Host::power_off).expect("they stop");
    until_prints(&cluster, "status", "UNKNOWN: this node's member has no quorum").await;
    cluster.hosts[0].kill_agent();
    cluster.hosts[0].start_agent().expect("it starts");
    until_prints(&cluster, "status", "UNKNOWN: this node's member has no quorum").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn status_names_diverged_data_with_and_without_a_quorum() {
    let mut cluster = cluster::cluster().await;
    found_another_cluster(&mut cluster, 2).await;
    put(&cluster.hosts[2], "theirs").await;
    cluster.hosts[2].kill_etcd().expect("it ends");
    cluster.hosts[2].start_agent().expect("it starts");
    until_prints(&cluster, "status", "serves clients, but the data of etcd3 has diverged").await;
    until_prints(&cluster, "status", "its data has diverged from the recorded cluster").await;
    cluster.hosts[1].power_off().expect("it stops");
    until_prints(&cluster, "status", "has quorum, and the data of etcd3 has diverged").await;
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

    found_another_cluster(&mut cluster, 2).await;
    until_serves(&cluster, 0).await;
    let [first, _, reused] = &cluster.hosts[..] else { panic!("three hosts") };
    for value in ["theirs", "theirs, later"] {
        put(reused, value).await;
    }
    for host in [first, reused] {
        assert_eq!(value_at(host, "key", 2).await, "ours");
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
    assert_eq!(value_at(first, "key", 2).await, "ours");
    for (line, code) in [("keys log --prefix key", 0), ("keys get key --revision 999", 10)] {
        let said = exits(first, line, code).await;
        assert!(says(&said, "no etcd with a quorum is reachable"), "{said}");
    }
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

#[tokio::test(flavor = "multi_thread")]
async fn doctor_fails_with_the_prefix_or_the_state_of_another_cluster() {
    let mut cluster = cluster::cluster().await;
    found_another_cluster(&mut cluster, 2).await;
    cluster.stores.objects.refuse_lists(Some("/rebuilt/"));
    let said = exits(&cluster.hosts[2], "doctor", 24).await;
    assert!(says(&said, "cannot determine whether this prefix's cluster was rebuilt"), "{said}");
    cluster.stores.objects.refuse_lists(None);

    let state = tempfile::tempdir().expect("a directory");
    let new = &mut cluster.hosts[2];
    new.set("ETCD_NAME", "new");
    new.set("REQUORUM_CLIENT_URLS", &format!("new={}", new.client_url.url));
    new.set("ETCD_INITIAL_CLUSTER", &format!("new={}", new.peer_url));
    new.set("REQUORUM_STATE_DIR", state.path().to_str().expect("a plain path"));
    let said = exits(new, "doctor", 24).await;
    assert!(says(&said, "belongs to another cluster than this node's etcd"), "{said}");

    let other = cluster::cluster().await;
    let reused = &mut cluster.hosts[0];
    reused.set("REQUORUM_STATE_DIR", other.hosts[0].state_dir().to_str().expect("a plain path"));
    let said = exits(reused, "doctor", 24).await;
    assert!(says(&said, "this machine remembers another cluster"), "{said}");
}
