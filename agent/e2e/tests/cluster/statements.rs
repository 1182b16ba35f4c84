//! What `status` and `history` say in outages that no rule names.

use crate::{
    cluster::cluster,
    doctor::protection::{ADDRESSES, all_report, shows, write},
};
use sim_drill::{cluster::Cluster, host::Wipe, peer_link::PeerLink, status::says};
use sim_stores::relay::Relay;
use std::{
    fs,
    os::unix::fs::{PermissionsExt as _, symlink},
    path::Path,
};

#[tokio::test(flavor = "multi_thread")]
async fn the_other_nodes_learn_why_a_running_agent_does_not_vote() {
    let _alone = ADDRESSES.lock().await;
    let mut cluster = cluster().await;
    let any = "127.0.0.1:0".parse().expect("an address");
    let table = Relay::start(any, cluster.stores.tables.relay().address()).await.expect("started");
    cluster.hosts[1].kill_agent();
    shows(&cluster, &["status"], &["start the agent on etcd2"]).await;
    let host = &mut cluster.hosts[1];
    host.set("AWS_ENDPOINT_URL_DYNAMODB", &format!("http://{}", table.address()));
    host.start_agent().expect("started");
    all_report(&cluster, None).await;

    table.cut(true);
    shows(&cluster, &["status"], &["etcd2 unreachable", "the agent of etcd2 runs, but can't vote"])
        .await;
    cluster.hosts[2].kill_agent();
    shows(&cluster, &["status"], &["etcd2: its agent runs, but can't vote"]).await;
    cluster.hosts[2].start_agent().expect("started");
    cluster.hosts[1].power_off().expect("off");
    shows(&cluster, &["status"], &["start the agent on etcd2", "requorum attest etcd2"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_etcd_that_is_killed_at_each_start_needs_an_operator() {
    let _alone = ADDRESSES.lock().await;
    let mut cluster = cluster().await;
    let (real, tools) =
        (cluster.hosts[1].env()["REQUORUM_ETCD_DIR"].clone(), cluster.dir().join("tools"));
    fs::create_dir(&tools).expect("created");
    for tool in ["etcdctl", "etcdutl"] {
        symlink(Path::new(&real).join(tool), tools.join(tool)).expect("linked");
    }
    let script =
        format!("#!/bin/sh\n[ \"$1\" = --version ] || kill -9 $$\nexec {real}/etcd \"$@\"\n");
    fs::write(tools.join("etcd"), script).expect("written");
    fs::set_permissions(tools.join("etcd"), fs::Permissions::from_mode(0o755)).expect("set");
    let host = &mut cluster.hosts[1];
    host.power_off().expect("off");
    host.set("REQUORUM_ETCD_DIR", &tools.display().to_string());
    host.start_agent().expect("started");

    shows(&cluster, &["status"], &["What to do", "signal: 9"]).await;
    shows(&cluster, &["history", "--all"], &["a repair needs an operator"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_keeps_its_time_and_says_after_when_writes_may_be_missing() {
    let _alone = ADDRESSES.lock().await;
    let mut cluster = cluster().await;
    write(&cluster).await;
    shows(&cluster, &["status"], &["snapshot revision 2, saved"]).await;
    all_report(&cluster, None).await;
    cluster.hosts.iter().for_each(|host| host.wipe(Wipe::Data).expect("wiped"));
    let promised = cluster.until("service is promised", async |cluster| {
        cluster.statuses().await?.iter().find_map(|it| it.0["promise"]["served_by"].as_u64())
    });
    let promised = promised.await.expect("it is");
    cluster.healed(2).await.expect("restored");
    shows(&cluster, &["history"], &["opened to clients", "may be missing"]).await;
    let history = cluster.hosts[0].run(&["history", "-o", "json"]).await.expect("it runs").stdout;
    let history: serde_json::Value = serde_json::from_slice(&history).expect("JSON");
    let mut events = history["events"].as_array().expect("events").iter();
    let restored = events.find(|it| it["kind"] == "restored").expect("an event");
    assert!(restored["at"].as_u64() <= Some(promised), "{restored}");

    // New agents have saved nothing, and without a quorum they can't.
    let saved = cluster.until("the restored cluster is saved", async |cluster| {
        cluster.statuses().await?[0].0["overview"]["snapshot"]["revision"].as_u64()
    });
    let saved = saved.await.expect("it is");
    cluster.hosts.iter_mut().for_each(|host| host.power_off().expect("off"));
    fs::remove_dir_all(cluster.hosts[0].data_dir().join("member")).expect("removed");
    cluster.hosts[0].start_agent().expect("started");
    shows(&cluster, &["status"], &["QUORUM LOST"]).await;
    let text = cluster.hosts[0].run(&["explain"]).await.expect("it runs").stdout;
    let text = String::from_utf8_lossy(&text);
    assert!(
        says(&text, &format!("snapshot revision {saved}, saved")) && !says(&text, "was not read"),
        "{text}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_is_announced_only_once_it_serves_clients() {
    let _alone = ADDRESSES.lock().await;
    let mut cluster = cluster().await;
    let link = PeerLink::between(&mut cluster).await.expect("it is laid");
    write(&cluster).await;
    shows(&cluster, &["status"], &["snapshot revision 2, saved"]).await;
    link.set_up(false);
    cluster.hosts.iter().for_each(|host| host.wipe(Wipe::Data).expect("wiped"));
    let is_open = async |it: &Cluster| {
        let status = it.statuses().await?.swap_remove(0);
        (status.inc() == 2 && status.phase() == "open").then_some(())
    };
    cluster.until("the prepared members are opened", is_open).await.expect("they are");
    shows(&cluster, &["history", "--all"], &["a repair needs an operator"]).await;
    let history = cluster.hosts[0].run(&["history"]).await.expect("it runs").stdout;
    let history = String::from_utf8_lossy(&history);
    assert!(!says(&history, "was restored from"), "{history}");
    link.set_up(true);
    shows(&cluster, &["history"], &["was restored from revision 2"]).await;
}
