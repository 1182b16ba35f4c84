//! What operators do while a restore waits.

use crate::cluster::{
    approve, asking_attempt, bucket, etcd_dir, exits, get, program, put, run, until_prints,
};
use agent_ports::object_store::ObjectStore as _;
use sim_drill::{
    cluster::{Cluster, DrillOptions},
    host::Wipe,
    status::says,
    verdict::connect_patiently,
};
use sim_stores::stores::PREFIX;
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
    let first = asking_attempt(&cluster).await;

    fs::rename(&aside, &member).expect("put back");
    // This is refused if the agents have already noticed the data.
    cluster.hosts[1].run(&["approve", &first.to_string()]).await.expect("the program runs");
    until_prints(&cluster, "status", &format!("requorum approve {}", first + 1)).await;
    approve(&cluster).await;
    cluster.healed(2).await.expect("it is restored");
    assert_eq!(get(&cluster.hosts[1]).await, "unsaved");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_survivor_without_an_agent_is_not_given_up() {
    let settings = &[("REQUORUM_SNAPSHOT_INTERVAL", "0s")];
    let options = DrillOptions { settings, ..DrillOptions::new(etcd_dir(), program()) };
    let mut cluster = Cluster::start(&options).await.expect("it starts");
    cluster.healed(1).await.expect("it serves");
    saved(&cluster, "saved").await;
    cluster.hosts.iter_mut().for_each(|host| host.kill_agent());
    put(&cluster.hosts[2], "unsaved").await;
    for host in &mut cluster.hosts[..2] {
        host.wipe(Wipe::Data).and_then(|()| host.start_agent()).expect("restarted");
    }
    asking_attempt(&cluster).await;
    until_prints(&cluster, "status", "writes that only etcd3 has are lost").await;
    // No vote has that revision.
    let (_, said) = run(&cluster.hosts[0], &["restore", "--dry-run"]).await;
    assert!(says(&said, "at least 1 revision"), "{said}");
    cluster.hosts[2].start_agent().expect("started");
    cluster.healed(2).await.expect("it is restored without an approval");
    assert_eq!(get(&cluster.hosts[0]).await, "unsaved");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_does_not_count_on_a_survivor_whose_salvage_is_lost() {
    let mut cluster = started().await;
    saved(&cluster, "saved").await;
    let bucket = bucket(&cluster).await;
    let before = bucket.list(PREFIX).await.expect("listed");
    put(&cluster.hosts[2], "unsaved").await;
    // The survivor returns during the attempt, so only a salvage has its last write.
    cluster.hosts.iter_mut().try_for_each(|host| host.power_off()).expect("off");
    for host in &mut cluster.hosts[..2] {
        host.wipe(Wipe::Data).and_then(|()| host.start_agent()).expect("restarted");
    }
    asking_attempt(&cluster).await;
    cluster.hosts[2].start_agent().expect("started");
    until_prints(&cluster, "status", "revision 3 is restored").await;
    // A new leader lists the snapshots again.
    cluster.hosts[..2].iter_mut().for_each(|host| host.kill_agent());
    for key in bucket.list(PREFIX).await.expect("listed") {
        if key.contains("inc/1/snap/") && !before.contains(&key) {
            bucket.delete(&key).await.expect("deleted");
        }
    }
    cluster.hosts[..2].iter_mut().try_for_each(|host| host.start_agent()).expect("started");
    until_prints(&cluster, "status", "writes that only etcd3 has are lost").await;
    let (code, said) = run(&cluster.hosts[0], &["restore", "--dry-run"]).await;
    assert!(
        code == 12 && says(&said, "writes from the last") && !says(&said, "no write"),
        "{said}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_recognize_a_member_that_accepts_no_login_without_a_quorum() {
    let settings = &[("ETCDCTL_USER", "root:secret"), ("ETCD_BCRYPT_COST", "4")];
    let options = DrillOptions { settings, ..DrillOptions::new(etcd_dir(), program()) };
    let mut cluster = Cluster::start(&options).await.expect("it starts");
    cluster.healed(1).await.expect("it serves");
    let mut etcd = connect_patiently(&cluster.hosts[0].client_url).await.expect("connected");
    etcd.user_add("root", "secret", None).await.expect("added");
    etcd.user_grant_role("root", "root").await.expect("granted");
    etcd.auth_enable().await.expect("enabled");
    cluster.hosts.iter_mut().for_each(|host| host.kill_agent());
    cluster.hosts[1].power_off().expect("it stops");
    let host = &mut cluster.hosts[0];
    host.wipe(Wipe::Data).and_then(|()| host.start_agent()).expect("restarted");
    until_prints(&cluster, "status", "its agent is not reporting, but its etcd is running").await;
    let (code, said) = run(&cluster.hosts[0], &["attest", "etcd3", "--because", "gone"]).await;
    assert!(code == 11 && says(&said, "etcd3 still answers"), "{said}");
    let (_, said) = run(&cluster.hosts[2], &["doctor"]).await;
    assert!(says(&said, "has no quorum") && !says(&said, "log in as root"), "{said}");
    let (code, said) = run(&cluster.hosts[0], &["repair-table", "--dry-run"]).await;
    assert!(code != 1 && !says(&said, "log in as root"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rollback_that_another_one_replaces_is_not_reported_as_done() {
    let cluster = started().await;
    let (first, second) = (saved(&cluster, "first").await, saved(&cluster, "second").await);
    let host = &cluster.hosts[0];
    exits(host, "pause --because test", 0).await;
    let replace = async {
        until_prints(&cluster, "history", "requests a rollback").await;
        // The waiting command must not see the time between the two requests.
        host.pause_agent().expect("paused");
        for line in ["abort", &second] {
            exits(&cluster.hosts[1], line, 0).await;
        }
        host.continue_agent().expect("continued");
        exits(&cluster.hosts[1], "resume", 0).await;
    };
    let waiting = first + " --wait --timeout 2m";
    let (said, ()) = tokio::join!(exits(host, &waiting, 12), replace);
    assert!(says(&said, "restore other data"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_does_not_count_on_an_attested_machine_that_is_back() {
    let mut cluster = started().await;
    saved(&cluster, "saved").await;
    put(&cluster.hosts[2], "unsaved").await;
    cluster.hosts.iter_mut().try_for_each(|host| host.power_off()).expect("off");
    for host in &mut cluster.hosts[..2] {
        host.wipe(Wipe::Data).and_then(|()| host.start_agent()).expect("restarted");
    }
    until_prints(&cluster, "attest etcd3 --because gone", "").await;
    asking_attempt(&cluster).await;
    cluster.hosts[2].start_agent().expect("started");
    let said = until_prints(&cluster, "restore --dry-run", "does not use the data of etcd3").await;
    // This advice needs a fresh vote of etcd3, which may come later.
    let advised = until_prints(&cluster, "restore --dry-run", "move its data").await;
    for said in [said, advised] {
        assert!(says(&said, "does not use the data of etcd3"), "{said}");
        assert!(!says(&said, "no write that is on") && !says(&said, "save its state"), "{said}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_writes_of_a_member_that_was_being_replaced_can_be_brought_back() {
    let mut cluster = started().await;
    saved(&cluster, "saved").await;
    put(&cluster.hosts[2], "unsaved").await;
    until_prints(&cluster, "status", "not backed up").await;
    cluster.hosts[2].power_off().expect("off");
    until_prints(&cluster, "replace etcd3", "").await;
    until_prints(&cluster, "explain", "started as a learner").await;
    cluster.hosts[..2].iter_mut().try_for_each(|host| host.power_off()).expect("off");
    cluster.hosts[2].start_agent().expect("started");
    let data = cluster.hosts[2].data_dir();
    let (old, database) = (data.join(".requorum/old/inc-1-1"), data.join("member/snap/db"));
    let has_tried = async |_: &Cluster| (old.exists() && database.exists()).then_some(());
    cluster.until("the learner has started", has_tried).await.expect("in time");
    for host in &mut cluster.hosts[..2] {
        host.wipe(Wipe::Data).and_then(|()| host.start_agent()).expect("restarted");
    }
    asking_attempt(&cluster).await;
    let (_, said) = run(&cluster.hosts[0], &["restore", "--dry-run"]).await;
    assert!(says(&said, "etcd3 was being replaced"), "{said}");
    until_prints(&cluster, "status", "may have newer data in .requorum/old/inc-1-*").await;
    exits(&cluster.hosts[2], &format!("restore --from {} --dry-run", old.display()), 0).await;
    approve(&cluster).await;
    cluster.healed(2).await.expect("it is restored");
    for (inc, how) in [(3, "--undo".into()), (4, format!("--rollback --from {}", old.display()))] {
        put(&cluster.hosts[0], "later").await;
        exits(&cluster.hosts[2], &format!("restore {how} --because test"), 0).await;
        cluster.healed(inc).await.expect("it is restored");
        assert_eq!(get(&cluster.hosts[0]).await, "unsaved");
    }
    until_prints(&cluster, "history", "etcd3 was being replaced").await;

    // An old member that was changed by hand may have other writes at the same revision.
    exits(&cluster.hosts[2], "restore --rollback --because test", 0).await;
    cluster.healed(5).await.expect("it is restored");
    let said = exits(&cluster.hosts[2], "restore --undo --dry-run", 12).await;
    assert!(says(&said, "--rollback --from") && said.contains("old/inc-4-"), "{said}");

    // A database without its log may have newer data than any snapshot.
    let last = said.split_whitespace().find(|it| it.contains("old/inc-4-")).expect("named");
    fs::remove_dir_all(format!("{last}/member/wal")).expect("deleted");
    let said = exits(&cluster.hosts[2], "restore --undo --dry-run", 12).await;
    let is_read = format!("only the database in {last} is read");
    assert!(says(&said, &is_read) && says(&said, "nothing to undo"), "{said}");
    for source in ["", "/member/snap/db"] {
        let line = format!("restore --rollback --from {last}{source} --dry-run");
        exits(&cluster.hosts[2], &line, 0).await;
    }
    let line = format!("restore --rollback --from {last}/member --dry-run");
    let said = exits(&cluster.hosts[2], &line, 10).await;
    assert!(says(&said, "not a complete old member"), "{said}");

    let mut etcd = connect_patiently(&cluster.hosts[0].client_url).await.expect("etcd answers");
    etcd.put("large", vec![0; 1 << 20], None).await.expect("written");
    let small = format!("restore --rollback --from {} --because test", old.display());
    exits(&cluster.hosts[2], &small, 0).await;
    cluster.healed(6).await.expect("it is restored");
    let host = &mut cluster.hosts[2];
    host.set("ETCD_QUOTA_BACKEND_BYTES", "500000");
    host.power_off().and_then(|()| host.start_agent()).expect("restarted");
    cluster.ready().await.expect("it serves");
    let all = fs::read_dir(data.join(".requorum/old")).expect("listed").flatten();
    let large = all.map(|it| it.path()).max().expect("the last old member");
    let line = format!("restore --rollback --from {} --dry-run", large.display());
    assert!(says(&exits(&cluster.hosts[2], &line, 12).await, "quota"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_undo_names_a_member_that_was_replaced_since_the_restore() {
    let cluster = started().await;
    let host = &cluster.hosts[2];
    exits(host, "restore --rollback --because test", 0).await;
    cluster.healed(2).await.expect("it is restored");
    until_prints(&cluster, "replace etcd3", "").await;
    let replaced = host.data_dir().join(".requorum/old/inc-2-1/member/wal");
    let is_aside = async |_: &Cluster| replaced.exists().then_some(());
    cluster.until("its member is set aside", is_aside).await.expect("in time");
    let said = exits(host, "restore --undo --dry-run", 12).await;
    let (newer, older) = said.split_once("old/inc-2-1").expect(&said);
    assert!(!newer.contains("old/inc-1-") && older.contains("old/inc-1-"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_undo_names_the_member_from_before_an_earlier_restore() {
    let cluster = started().await;
    let host = &cluster.hosts[2];
    for inc in [2, 3] {
        put(host, "any").await;
        exits(host, "restore --rollback --because test", 0).await;
        cluster.healed(inc).await.expect("it is restored");
    }
    let said = exits(host, "restore --undo --dry-run", 12).await;
    let old = said.split_whitespace().find(|it| it.contains("old/inc-1-")).expect(&said);
    exits(host, &format!("restore --rollback --from {old} --dry-run"), 0).await;
}
