//! Copies machines with their ids and their prefix to other addresses.

use crate::cluster::{self, exits, run};
use sim_drill::{cluster::Cluster, host::Host, status::says};
use std::process::Command;

fn copy(original: &Host, clone: &Host) {
    let mut copy = Command::new("cp");
    copy.arg("-aT").args([original.data_dir(), clone.data_dir()]);
    assert!(copy.status().expect("cp runs").success());
    let [from, to] = [original, clone].map(|it| it.state_dir().join("memory.json"));
    std::fs::copy(from, to).expect("it is copied");
}

#[tokio::test(flavor = "multi_thread")]
async fn clones_of_running_machines_take_no_part() {
    let mut cluster = cluster::cluster().await;
    let mut clones = cluster.second().expect("addresses are free");
    // The last original is recognized by its member alone.
    cluster.hosts[2].kill_agent();
    for (original, clone) in cluster.hosts.iter().zip(&mut clones) {
        original.pause_agent().and_then(|()| original.pause_etcd()).expect("it is frozen");
        copy(original, clone);
        original.resume_etcd().and_then(|()| original.continue_agent()).expect("it goes on");
        let refusal = exits(clone, "reconfigure", 1).await;
        assert!(says(&refusal, "may be a clone") || says(&refusal, "older copy"), "{refusal}");
        clone.start_agent().expect("it starts");
    }
    for clone in &clones {
        until_status_says(&cluster, clone, &format!("is a clone of the {}", clone.name)).await;
        assert_eq!(clone.etcd_pid(), None);
    }
    cluster.hosts[2].start_agent().expect("it starts");
    cluster.healed(1).await.expect("the originals are unharmed");
}

/// Another node may have its old address by now.
#[tokio::test(flavor = "multi_thread")]
async fn advice_names_the_new_address_of_a_node_that_has_moved() {
    let mut cluster = cluster::cluster().await;
    let mut moved = cluster.second().expect("addresses are free").swap_remove(0);
    let old = &mut cluster.hosts[0];
    old.power_off().expect("it ends");
    copy(old, &moved);
    let members = old.env()["ETCD_INITIAL_CLUSTER"].replace(&old.peer_url, &moved.peer_url);
    moved.set("ETCD_INITIAL_CLUSTER", &members);
    // Its peers still reach it, so it is the first healthy member.
    moved.set("ETCD_LISTEN_PEER_URLS", &format!("{},{}", moved.peer_url, old.peer_url));
    moved.start_agent().expect("it starts");
    until_status_says(&cluster, &moved, &moved.env()["ETCD_ADVERTISE_CLIENT_URLS"]).await;
}

async fn until_status_says(cluster: &Cluster, host: &Host, text: &str) {
    let says_it = async |_: &Cluster| says(&run(host, &["status"]).await.1, text).then_some(());
    cluster.until(&format!("status says {text}"), says_it).await.expect("it does");
}
