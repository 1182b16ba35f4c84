//! Damages etcd's logs, and leaves the databases sound.

use crate::cluster::{self, exits, get, put, until_prints};
use sim_drill::{
    cluster::Cluster,
    host::{Host, Wipe},
    status::says,
    verdict::own_view,
};
use std::{fs, path::PathBuf, process::Command};

/// A cluster without agents whose databases have a write that no snapshot has.
async fn stopped_after_a_write() -> Cluster {
    let mut cluster = cluster::cluster().await;
    put(&cluster.hosts[0], "saved").await;
    exits(&cluster.hosts[0], "save", 0).await;
    cluster.hosts.iter_mut().for_each(|host| host.kill_agent());
    put(&cluster.hosts[0], "unsaved").await;
    let (revision, ..) = own_view(&cluster.hosts[0].client_url).await.expect("etcd answers");
    for host in &cluster.hosts {
        let has_it =
            async |_: &Cluster| own_view(&host.client_url).await.ok().filter(|it| it.0 == revision);
        cluster.until("the member has the write", has_it).await.expect("it does");
        // etcd writes to its database in batches. A snapshot ends the batch.
        let mut save = Command::new(cluster::etcd_dir().join("etcdctl"));
        save.args(["--endpoints", &host.env()["ETCD_ADVERTISE_CLIENT_URLS"], "snapshot", "save"]);
        let saved = save.arg(cluster.dir().join("unused.db")).output().expect("etcdctl runs");
        assert!(saved.status.success(), "{saved:?}");
    }
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn a_database_is_restored_if_all_logs_are_damaged() {
    let mut cluster = stopped_after_a_write().await;
    // In the header, which names the member, and among the entries.
    for (host, percent) in cluster.hosts.iter_mut().zip([0, 30, 60]) {
        assert!(host.damage_log(percent).expect("it is written"));
    }
    cluster.hosts.iter_mut().for_each(|host| host.start_agent().expect("it starts"));
    cluster.healed(2).await.expect("it is restored");
    assert_eq!(get(&cluster.hosts[0]).await, "unsaved");
    until_prints(&cluster, "history", "the last writes may be lost").await;
}

/// etcd takes each of these for the end of the log, starts, and skips the next writes.
#[tokio::test(flavor = "multi_thread")]
async fn a_database_is_restored_if_etcd_would_cut_all_logs() {
    let harms: [fn(&mut Vec<u8>, usize); 3] = [
        |log, frame| log.truncate(frame + 20),
        |log, frame| log[frame / 512 * 512..][..512].fill(0),
        |log, frame| log[frame + 2] = 1, // 64 KiB more
    ];
    let mut cluster = stopped_after_a_write().await;
    for (host, harm) in cluster.hosts.iter().zip(harms) {
        host.kill_etcd().expect("it ends");
        let mut bytes = fs::read(first_log(host)).expect("a log");
        let frame = frame_of_last_write(&bytes);
        harm(&mut bytes, frame);
        fs::write(first_log(host), bytes).expect("it is written");
        exits(host, "reconfigure", 1).await;
    }
    cluster.hosts.iter_mut().for_each(|host| host.start_agent().expect("it starts"));
    cluster.healed(2).await.expect("it is restored");
    assert_eq!(get(&cluster.hosts[0]).await, "unsaved");
    until_prints(&cluster, "history", "the last writes may be lost").await;
}

fn first_log(host: &Host) -> PathBuf {
    host.data_dir().join("member/wal/0000000000000000-0000000000000000.wal")
}

/// The offset of that record's length field.
fn frame_of_last_write(log: &[u8]) -> usize {
    let used = &log[..1 << 20];
    let byte = used.windows(7).rposition(|it| it == b"unsaved").expect("the last write");
    let after = |at: &usize| {
        let length = u32::from_le_bytes(log[*at..][..4].try_into().expect("four bytes"));
        Some(at + 8 + (length as usize).next_multiple_of(8))
    };
    std::iter::successors(Some(0), after).take_while(|at| *at <= byte).last().expect("a frame")
}

#[tokio::test(flavor = "multi_thread")]
async fn an_undo_reads_the_database_beside_a_damaged_or_missing_log() {
    let mut cluster = stopped_after_a_write().await;
    let [damaged, missing, truncated] = &cluster.hosts[..] else { unreachable!("it has three") };
    assert!(damaged.damage_log(50).expect("it is written"));
    missing.wipe(Wipe::Log).and_then(|()| truncated.kill_etcd()).expect("they are stopped");
    let database =
        fs::File::options().write(true).open(truncated.data_dir().join("member/snap/db"));
    database.and_then(|file| file.set_len(2 * 4096)).expect("only its meta pages are left");
    for host in &mut cluster.hosts {
        host.set("REQUORUM_MODE", "off");
        host.start_agent().expect("it starts");
    }
    let listed = exits(&cluster.hosts[0], "snapshot ls -o json", 0).await;
    let listed: serde_json::Value = serde_json::from_str(&listed).expect("JSON");
    let newest = listed["snapshots"][0]["key"].as_str().expect("a key");
    until_prints(&cluster, &format!("restore --rollback --from {newest} --because test"), "").await;
    cluster.healed(2).await.expect("it is restored");
    assert_eq!(get(&cluster.hosts[0]).await, "saved");

    let (_, answer) = cluster::run(&cluster.hosts[2], &["restore", "--undo", "--dry-run"]).await;
    assert!(says(&answer, "is not used") && says(&answer, "it is truncated"), "{answer}");
    let plan = exits(&cluster.hosts[1], "restore --undo --dry-run", 0).await;
    assert!(plan.contains("only the database in"), "{plan}");
    exits(&cluster.hosts[0], "restore --undo --because test --wait", 0).await;
    assert_eq!(get(&cluster.hosts[0]).await, "unsaved");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_with_a_damaged_log_is_replaced() {
    let mut cluster = cluster::cluster().await;
    // The second is in the header, which names the member.
    for (victim, at) in [(1, frame_of_last_write as fn(&[u8]) -> usize), (2, |_| 16)] {
        put(&cluster.hosts[victim], "unsaved").await;
        let host = &mut cluster.hosts[victim];
        host.power_off().expect("it ends");
        let mut bytes = fs::read(first_log(host)).expect("a log");
        let length = at(&bytes);
        bytes[length + 2] = 1; // 64 KiB more
        fs::write(first_log(host), bytes).expect("it is written");
        host.start_agent().expect("it starts");
        until_prints(&cluster, "history", &format!("replaces {}", cluster.hosts[victim].name))
            .await;
        cluster.healed(1).await.expect("nothing is restored");
    }
}
