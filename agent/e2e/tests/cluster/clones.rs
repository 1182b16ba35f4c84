//! Copies machines with their ids and their prefix, while the originals run.

use crate::cluster::{self, exits, run};
use sim_drill::{cluster::Cluster, status::says};
use std::process::Command;

#[tokio::test(flavor = "multi_thread")]
async fn clones_of_running_machines_take_no_part() {
    let mut cluster = cluster::cluster().await;
    let mut clones = cluster.second().expect("addresses are free");
    // The last original is recognized by its member alone.
    cluster.hosts[2].kill_agent();
    for (original, clone) in cluster.hosts.iter().zip(&mut clones) {
        original.pause_agent().and_then(|()| original.pause_etcd()).expect("it is frozen");
        let mut copy = Command::new("cp");
        copy.arg("-aT").args([original.data_dir(), clone.data_dir()]);
        assert!(copy.status().expect("cp runs").success());
        let [from, to] = [original, &*clone].map(|it| it.state_dir().join("memory.json"));
        std::fs::copy(from, to).expect("it is copied");
        original.resume_etcd().and_then(|()| original.continue_agent()).expect("it goes on");
        let refusal = exits(clone, "reconfigure", 1).await;
        assert!(says(&refusal, "may be a clone") || says(&refusal, "older copy"), "{refusal}");
        clone.start_agent().expect("it starts");
    }
    for clone in &clones {
        let text = format!("is a clone of the {}", clone.name);
        let names_it =
            async |_: &Cluster| says(&run(clone, &["status"]).await.1, &text).then_some(());
        cluster.until("status names the clone", names_it).await.expect(&text);
        assert_eq!(clone.etcd_pid(), None);
    }
    cluster.hosts[2].start_agent().expect("it starts");
    cluster.healed(1).await.expect("the originals are unharmed");
}
