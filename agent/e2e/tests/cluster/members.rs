//! Tests changes of members while others are down, and `--wait`.

use crate::cluster::{self, exits, get, program, put, run, until_prints};
use etcd_client::MemberAddOptions;
use sim_drill::{
    cluster::{Cluster, DrillOptions, free_ips},
    host::{Host, Wipe},
    status::says,
    verdict,
    writer::connect,
};
use std::path::Path;

/// Runs a command, and checks its exit code and that it prints `text`.
async fn expect(host: &Host, command: &str, code: i32, text: &str) {
    let printed = exits(host, command, code).await;
    assert!(printed.contains(text), "{command}: {printed}");
}

/// Waits until `status` prints all these texts, and returns its output.
async fn status_shows(cluster: &Cluster, host: &Host, texts: &[&str]) -> String {
    let shows = async |_: &Cluster| {
        let (_, printed) = run(host, &["status"]).await;
        texts.iter().all(|text| says(&printed, text)).then_some(printed)
    };
    cluster.until(&format!("`status` shows {texts:?}"), shows).await.expect("it does")
}

/// Starts the agent of a node that has no seat.
async fn new_node(cluster: &Cluster, name: &str) -> Host {
    let ip = free_ips(1).expect("an address")[0].to_string();
    let mut env = cluster.hosts[0].env().clone();
    env.remove("REQUORUM_CLIENT_URLS");
    env.insert("ETCD_INITIAL_CLUSTER".into(), format!("{name}=http://{ip}:2380"));
    let host = Host::new(name.into(), &ip, cluster.dir().join(name), program(), env);
    let mut host = host.expect("its directories");
    host.is_founded();
    host.start_agent().expect("it starts");
    status_shows(cluster, &host, &["requorum join"]).await;
    host
}

async fn member_id(host: &Host) -> u64 {
    verdict::own_view(&host.client_url).await.expect("etcd answers").2
}

/// The numbers of voters and learners.
async fn members(host: &Host) -> (usize, usize) {
    verdict::members(&host.client_url).await.expect("etcd lists its members")
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs `.ci/tools-etcd 3.5.16`"]
async fn five_members_of_etcd_3_5_16_lose_two_disks() {
    let etcd = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/tools/etcd-3.5.16/bin");
    let options = DrillOptions { members: 5, ..DrillOptions::new(etcd, program()) };
    let cluster = Cluster::start(&options).await.expect("it starts");
    let inc = cluster.ready().await.expect("it serves");
    put(&cluster.hosts[0], "kept").await;
    let lost = &cluster.hosts[3..];
    lost.iter().for_each(|host| host.wipe(Wipe::Data).expect("wiped"));
    cluster.healed(inc).await.expect("both are replaced, without a restore");
    for host in lost {
        assert_eq!(get(host).await, "kept");
    }
}

async fn remove_by_hand(cluster: &Cluster, id: u64) {
    let removed = cluster.until("etcd removes the member", async |cluster| {
        let mut client = connect(&cluster.hosts[0].client_url).await.ok()?;
        drop(client.member_remove(id).await); // the list shows the result
        client.member_list().await.ok()?.members().iter().all(|it| it.id() != id).then_some(())
    });
    removed.await.expect("it does");
}

/// Gives `node` a seat, and stops the machine of etcd3 before etcd is asked for the learner.
async fn join_before_a_failure(cluster: &mut Cluster, node: &Host) {
    // etcd allows one learner at a time, so this one holds the join back until etcd3 is down.
    let url = node.peer_url.replace(":2380", ":2390");
    let added = cluster.until("etcd adds a learner", async |cluster| {
        let mut client = connect(&cluster.hosts[0].client_url).await.ok()?;
        let learner = MemberAddOptions::new().with_is_learner();
        drop(client.member_add([&url], Some(learner)).await); // the list shows the result
        let listed = client.member_list().await.ok()?;
        listed.members().iter().find(|it| it.is_learner()).map(|it| it.id())
    });
    let placeholder = added.await.expect("it does");
    expect(node, "join", 0, "joins as a learner").await;
    cluster.hosts[2].power_off().expect("it stops");
    remove_by_hand(cluster, placeholder).await;
    let texts = ["has made no progress", "unhealthy cluster", "any node: requorum remove etcd3"];
    let status = status_shows(cluster, &cluster.hosts[0], &texts).await;
    assert!(!status.contains("no action required"), "{status}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_warns_of_a_voter_that_was_added_during_a_replacement() {
    let mut cluster = cluster::cluster().await;
    cluster.hosts[2].power_off().expect("it stops");
    until_prints(&cluster, "replace etcd3", "").await;
    until_prints(&cluster, "explain", "started as a learner").await;
    let url = cluster.hosts[2].peer_url.replace(":2380", ":2390");
    let added = cluster.until("etcd adds a voter", async |cluster| {
        let mut client = connect(&cluster.hosts[0].client_url).await.ok()?;
        drop(client.member_add([&url], None).await); // the list shows the result
        (members(&cluster.hosts[0]).await.0 == 3).then_some(())
    });
    added.await.expect("it does");
    let warning = "voters may differ from the records";
    let said = until_prints(&cluster, "restore --rollback --dry-run", warning).await;
    assert!(!says(&said, "Nothing blocks"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiting_join_gives_way_to_the_removal_of_a_dead_member() {
    let mut cluster = cluster::cluster().await;
    let node = new_node(&cluster, "etcd4").await;
    join_before_a_failure(&mut cluster, &node).await;
    expect(&node, "join --wait --timeout 1s", 1, "not finished after 1s").await;
    expect(&node, "join --replaces etcd3 --wait --timeout 2m", 0, "etcd4 is a healthy voter").await;
    assert_eq!(members(&node).await, (3, 0));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by the suite `members`"]
async fn slow_a_waiting_join_continues_after_a_removal_by_hand() {
    let mut cluster = cluster::cluster().await;
    let node = new_node(&cluster, "etcd4").await;
    let dead = member_id(&cluster.hosts[2]).await;
    join_before_a_failure(&mut cluster, &node).await;
    remove_by_hand(&cluster, dead).await;
    expect(&node, "join --wait --timeout 2m", 0, "etcd4 is a healthy voter").await;
    assert_eq!(members(&node).await, (3, 0));
    expect(&node, "remove etcd4 --wait --timeout 2m", 0, "etcd4 is removed").await;
    expect(&node, "remove etcd2 --wait", 1, "nothing was changed").await;
    assert_eq!(members(&cluster.hosts[0]).await, (2, 0));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by the suite `members`"]
async fn slow_wait_follows_a_replacement_a_rollback_and_an_abort() {
    let mut cluster = cluster::cluster().await;
    let node = new_node(&cluster, "etcd4").await;
    let before = member_id(&cluster.hosts[1]).await;
    expect(&cluster.hosts[0], "replace etcd2 --wait --timeout 2m", 0, "etcd2 is a healthy voter")
        .await;
    assert_ne!(member_id(&cluster.hosts[1]).await, before);
    let rollback = "restore --rollback --because test --wait --timeout 2m";
    let before = member_id(&cluster.hosts[0]).await;
    expect(&cluster.hosts[0], rollback, 0, "the cluster is restored").await;
    cluster.ready().await.expect("all members serve");
    assert_ne!(member_id(&cluster.hosts[0]).await, before);

    cluster.hosts[2].power_off().expect("it stops");
    let host = &cluster.hosts[0];
    status_shows(&cluster, host, &["DEGRADED", "requorum attest etcd3"]).await;
    let abort = async {
        status_shows(&cluster, host, &["the requested restore has made no progress"]).await;
        expect(host, "abort", 0, "withdrawn").await;
    };
    tokio::join!(expect(host, rollback, 12, "aborted"), abort);
    expect(&node, "join --wait", 12, "requorum join --replaces etcd3").await;
}

/// The block of docs/guides/protect-kubeadm.md#two-of-three-machines-are-gone, with no pause between its commands.
#[tokio::test(flavor = "multi_thread")]
async fn the_guide_for_two_lost_machines_can_be_pasted() {
    let mut cluster = cluster::cluster().await;
    put(&cluster.hosts[0], "kept").await;
    cluster.hosts[1..].iter_mut().for_each(|host| host.vanish().expect("it is gone"));
    let host = &cluster.hosts[0];
    status_shows(&cluster, host, &["restore --without"]).await;
    let restore = "restore --without etcd2,etcd3 --because gone --yes --wait --timeout 2m";
    expect(host, restore, 0, "and serves clients").await;
    assert_eq!(get(host).await, "kept");
    expect(host, restore, 0, "already").await;
    expect(host, "remove etcd2 --wait --timeout 2m", 0, "etcd2 is removed").await;
    expect(host, "remove etcd3 --wait --timeout 2m", 0, "etcd3 is removed").await;
    status_shows(&cluster, host, &["HEALTHY", "no action required"]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by the suite `members`"]
async fn slow_a_node_with_the_volume_of_a_lost_machine_replaces_it() {
    let mut cluster = cluster::cluster().await;
    put(&cluster.hosts[0], "kept").await;
    let mut node = new_node(&cluster, "etcd4").await;
    node.kill_agent();
    cluster.hosts[2].power_off().expect("it stops");
    std::fs::rename(cluster.hosts[2].data_dir(), node.data_dir()).expect("the volume moves");
    node.start_agent().expect("it starts");
    status_shows(&cluster, &cluster.hosts[0], &["requorum attest etcd3"]).await;
    let has_agent =
        async |_: &Cluster| (run(&node, &["join", "--dry-run"]).await.0 != 18).then_some(());
    cluster.until("the node's agent answers", has_agent).await.expect("it does");
    expect(&node, "join", 17, "`requorum join --replaces etcd3` if that machine is gone").await;
    expect(&node, "join --replaces etcd3 --wait --timeout 2m", 0, "etcd4 is a healthy voter").await;
    assert_eq!(get(&node).await, "kept");
}
