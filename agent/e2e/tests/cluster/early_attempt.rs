//! A drill of an early replacement (docs/protocol/membership.md#early-replacements) and of an early attempt
//! (docs/protocol/detection.md#early-attempts).
//!
//! The agents have their default timers: with the short ones, a delay of two seconds turns an early attempt into an
//! ordinary one. The drill checks the leader's reason and measures no time.

use crate::cluster::{etcd_dir, program};
use sim_drill::{
    cluster::{Cluster, DrillOptions},
    host::{Host, Wipe},
    verdict::connect_patiently,
};
use sim_pace::{Pace, lasting};
use std::{
    fs,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

fn uptime() -> Duration {
    let text = fs::read_to_string("/proc/uptime").expect("Linux");
    Duration::from_secs(text.split('.').next().and_then(|it| it.parse().ok()).expect("seconds"))
}

/// A cluster whose first member has lost its disk, and is being replaced early.
async fn replacing_early() -> Cluster {
    let pace = Pace::Production;
    let options = DrillOptions { pace, ..DrillOptions::new(etcd_dir(), program()) };
    let cluster = Cluster::start(&options).await.expect("it starts");
    cluster.healed(1).await.expect("it serves");
    let is_up = async |_: &Cluster| (uptime() > lasting(pace.timers().just_booted())).then_some(());
    cluster.until("this machine has not just booted", is_up).await.expect("it has not");
    cluster.hosts[0].wipe(Wipe::Data).expect("wiped");
    let is_begun = async |it: &Cluster| {
        it.hosts[0]
            .log()
            .contains("replaces etcd1: its data is lost, and waiting can't help")
            .then_some(())
    };
    cluster.until("its own agent begins the replacement", is_begun).await.expect("in time");
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn the_promised_time_allows_for_the_wait_after_a_second_loss() {
    let cluster = replacing_early().await;
    let is_voter = async |it: &Cluster| it.all_serve().await.then_some(());
    cluster.until("the new member serves", is_voter).await.expect("in time");
    // Before its agent has seen the cluster whole, which would end the first promise.
    cluster.hosts[0].wipe(Wipe::Data).expect("wiped");
    let earliest = SystemTime::now() + lasting(Pace::Production.timers().replace);
    let is_later = async |it: &Cluster| {
        let promised = it.statuses().await?[0].0["promise"]["whole_by"].as_u64()?;
        (UNIX_EPOCH + Duration::from_secs(promised) > earliest).then_some(())
    };
    cluster
        .until("its agent names a time after the failure period", is_later)
        .await
        .expect("in time");
}

#[tokio::test(flavor = "multi_thread")]
async fn one_lost_disk_is_replaced_early_and_two_begin_an_early_attempt() {
    let cluster = replacing_early().await;
    cluster.healed(1).await.expect("it is replaced");
    let is_healthy = async |it: &Cluster| {
        it.statuses()
            .await?
            .iter()
            .all(|it| it.fresh_vote_of("etcd1").as_deref() == Some("healthy"))
            .then_some(())
    };
    cluster.until("all know that it serves", is_healthy).await.expect("in time");

    // The survivor answers this write, so no other member has a higher revision.
    let mut survivor = connect_patiently(&cluster.hosts[0].client_url).await.expect("etcd answers");
    survivor.put("last", "write", None).await.expect("written");

    cluster.hosts[1..].iter().try_for_each(|host| host.wipe(Wipe::Data)).expect("wiped");
    cluster.healed(2).await.expect("it is restored");

    let logs = String::from_iter(cluster.hosts.iter().map(Host::log));
    let begun = Vec::from_iter(logs.lines().filter(|it| it.contains("begins restore attempt 1")));
    assert!(begun.iter().any(|line| line.contains("waiting can't help")), "{begun:#?}");
    assert_eq!(crate::cluster::read(&cluster.hosts[1], "last").await.count(), 1);
}
