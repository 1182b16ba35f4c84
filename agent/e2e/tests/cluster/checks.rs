//! Harms snapshots, keys and tools, and tests that the agents notice it and repair what they can.

use crate::cluster::{self, bucket, etcd_dir, exits, get, program, put, run};
use age::{secrecy::ExposeSecret as _, x25519::Identity};
use agent_ports::object_store::ObjectStore as _;
use protocol::{manifest::Manifest, wire::parse_manifest};
use serde_json::Value;
use sim_drill::{
    cluster::{Cluster, DrillOptions, IDENTITY_FILE, RECIPIENTS},
    host::{Host, Wipe},
    status::{self, says},
};
use sim_stores::stores::PREFIX;
use std::{fs, os::unix::fs::PermissionsExt as _, path::PathBuf, process::Command, time::Instant};

type Settings = &'static [(&'static str, &'static str)];

const OFTEN: (&str, &str) = ("REQUORUM_SNAPSHOT_INTERVAL", "1s");
const NO_SAVES: (&str, &str) = ("REQUORUM_SNAPSHOT_INTERVAL", "0s");
const NO_ATTEMPTS: (&str, &str) = ("ETCDADM_CLUSTER_FAILURE_PERIOD_LIMIT", "600");
const NO_TESTS: (&str, &str) = ("REQUORUM_REHEARSAL_INTERVAL", "off");

async fn start(members: usize, settings: Settings) -> Cluster {
    let options = DrillOptions { members, settings, ..DrillOptions::new(etcd_dir(), program()) };
    let cluster = Cluster::start(&options).await.expect("it starts");
    cluster.ready().await.expect("it serves");
    cluster
}

/// Waits until the status of each agent satisfies `holds`, and returns the first.
async fn until_all(cluster: &Cluster, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
    let all = async |it: &Cluster| {
        let mut all = it.statuses().await?;
        all.iter().all(|it| holds(&it.0)).then(|| all.remove(0).0)
    };
    cluster.until(what, all).await.expect(what)
}

fn is_protected(status: &Value) -> bool {
    status["overview"]["protection"]["protected"] == true
}

/// Writes a value, and waits until `status` says that it is backed up.
async fn put_and_save(cluster: &Cluster, value: &str) {
    let saved = |it: &Value| it["overview"]["snapshot"]["revision"].as_u64();
    let before = until_all(cluster, "all writes are backed up", is_backed_up).await;
    put(&cluster.hosts[0], value).await;
    until_all(cluster, "the write is backed up", |it| {
        saved(it) > saved(&before) && is_backed_up(it)
    })
    .await;
}

/// Writes a value, saves a snapshot by hand, and returns its key.
async fn save(host: &Host, value: &str) -> String {
    put(host, value).await;
    let printed = exits(host, "save -o json", 0).await;
    printed.split('"').find(|it| it.contains("/snap/")).expect("its key").to_owned()
}

fn advises_save(status: &Value) -> bool {
    let has_failed = status["checks"]["failures"][0].is_object();
    has_failed && !is_protected(status) && status["overview"]["actions"][0]["argv"][1] == "save"
}

fn is_backed_up(status: &Value) -> bool {
    is_protected(status) && status["overview"]["protection"]["unsaved_seconds"] == 0
}

async fn until_history_has(cluster: &Cluster, text: &str) {
    let has =
        async |it: &Cluster| run(&it.hosts[0], &["history"]).await.1.contains(text).then_some(());
    cluster.until("the history has the event", has).await.expect(text);
}

/// Changes a bit in one object of the newest snapshot.
async fn damage_newest(cluster: &Cluster, object_of: fn(&Manifest) -> &String) {
    let store = bucket(cluster).await;
    let all = store.list(PREFIX).await.expect("listed");
    let newest = all.iter().rfind(|key| key.contains("/snap/")).expect("a manifest");
    let newest = store.get(newest, usize::MAX).await.expect("read").expect("it exists");
    let newest = parse_manifest(&newest.bytes).expect("valid");
    let key = all.iter().find(|key| key.ends_with(object_of(&newest))).expect("it is listed");
    let mut object = store.get(key, usize::MAX).await.expect("read").expect("it exists");
    object.bytes[20] ^= 1;
    store.put_if_match(key, object.bytes, &object.etag).await.expect("written");
}

async fn delete_snapshots_and_await_repair(cluster: &Cluster) {
    let store = bucket(cluster).await;
    for key in store.list(PREFIX).await.expect("listed") {
        if key.contains("/snap/") || cluster::is_snapshot_data(&key) {
            store.delete(&key).await.expect("deleted");
        }
    }
    until_history_has(cluster, "is not in the bucket").await;
    let is_saved = async |it: &Cluster| {
        (run(&it.hosts[0], &["snapshot", "verify"]).await.0 == 0).then_some(())
    };
    cluster.until("a snapshot is saved again", is_saved).await.expect("it is");
}

async fn lose_all_disks(cluster: &Cluster) -> String {
    until_all(cluster, "all writes are backed up", is_backed_up).await;
    cluster.hosts.iter().try_for_each(Host::pause_agent).expect("they pause");
    cluster.hosts.iter().try_for_each(Host::kill_etcd).expect("they end");
    cluster.hosts.iter().try_for_each(|host| host.wipe(Wipe::Data)).expect("they are emptied");
    cluster.healed(2).await.expect("it is restored");
    get(&cluster.hosts[0]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_cluster_exports_its_last_write_and_replaces_deleted_snapshots() {
    let cluster = start(3, &[OFTEN, NO_TESTS, ("REQUORUM_SNAPSHOT_EXPORT_INTERVAL", "10s")]).await;
    let store = bucket(&cluster).await;
    put_and_save(&cluster, "the first value").await;
    put_and_save(&cluster, "the last value").await;
    let is_exported = async |_: &Cluster| {
        let file = store.get(&format!("{PREFIX}/snapshot.db"), usize::MAX).await.ok()??;
        file.bytes.windows(14).any(|it| it == b"the last value").then_some(())
    };
    cluster.until("snapshot.db has the last write", is_exported).await.expect("it has");

    delete_snapshots_and_await_repair(&cluster).await;
    assert_eq!(lose_all_disks(&cluster).await, "the last value");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rehearsal_of_another_snapshot_does_not_excuse_a_damaged_chain() {
    let cluster = start(3, &[OFTEN, NO_TESTS]).await;
    let host = &cluster.hosts[2];
    put_and_save(&cluster, "first").await;
    damage_newest(&cluster, |it| it.needs.first().unwrap_or(&it.data)).await;

    exits(host, "snapshot rehearse", 1).await;
    until_all(&cluster, "the failure is known", |it| !is_protected(it)).await;
    let intact = save(host, "by hand").await;
    exits(host, &format!("snapshot rehearse {intact}"), 0).await;
    until_history_has(&cluster, "are damaged").await;
    put_and_save(&cluster, "last").await;
    assert_eq!(lose_all_disks(&cluster).await, "last");
}

#[tokio::test(flavor = "multi_thread")]
async fn without_regular_saves_a_missing_snapshot_is_reported_until_an_operator_saves() {
    let cluster = start(1, &[NO_SAVES, NO_TESTS]).await;
    let (store, host) = (bucket(&cluster).await, &cluster.hosts[0]);
    put(host, "value").await;
    exits(host, "save", 0).await;
    until_all(&cluster, "it is protected", is_protected).await;
    assert!(says(&exits(host, "status", 0).await, "one voter has no redundancy"));
    for key in store.list(PREFIX).await.expect("listed").iter().filter(|it| it.contains("/snap/")) {
        store.delete(key).await.expect("deleted");
    }
    exits(host, "snapshot rehearse", 10).await;
    let status = until_all(&cluster, "a save is advised", advises_save).await;
    assert_eq!(status["rehearsed"]["passed"], false);
    exits(host, "save", 0).await;
    assert_eq!(lose_all_disks(&cluster).await, "value");
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_stays_reported_after_the_node_that_found_it_is_removed() {
    let mut cluster = start(3, &[NO_SAVES, NO_TESTS]).await;
    put(&cluster.hosts[0], "value").await;
    exits(&cluster.hosts[0], "save", 0).await;
    until_all(&cluster, "all writes are backed up", is_backed_up).await;
    let store = bucket(&cluster).await;
    for key in
        store.list(PREFIX).await.expect("listed").iter().filter(|it| cluster::is_snapshot_data(it))
    {
        let mut object = store.get(key, usize::MAX).await.expect("read").expect("it exists");
        object.bytes[20] ^= 1;
        store.put_if_match(key, object.bytes, &object.etag).await.expect("written");
    }
    exits(&cluster.hosts[2], "snapshot verify", 1).await;
    let is_broken =
        |it: &Value| !is_protected(it) && it["overview"]["protection"]["unsaved_seconds"].is_null();
    until_all(&cluster, "no write counts as backed up", is_broken).await;
    exits(&cluster.hosts[0], "remove etcd3 --wait", 0).await;
    drop(cluster.hosts.pop());
    cluster.voters = 2;
    let is_taken_over =
        |it: &Value| is_broken(it) && it["checks"]["failures"][0]["node"] == "etcd1";
    until_all(&cluster, "the others report the damage", is_taken_over).await;
    exits(&cluster.hosts[0], "save", 0).await;
    assert_eq!(lose_all_disks(&cluster).await, "value");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_restore_is_committed_to_nodes_that_lack_the_key() {
    let mut cluster = cluster::cluster().await;
    let file = |host: &Host| host.data_dir().with_file_name("identity.age");
    let mut all = String::new();
    for host in &mut cluster.hosts {
        let identity = Identity::generate();
        let line = format!("{}\n", identity.to_string().expose_secret());
        fs::write(file(host), &line).expect("written");
        all += &line;
        host.kill_agent();
        host.set(RECIPIENTS, &identity.to_public().to_string());
        host.set(IDENTITY_FILE, &file(host).display().to_string());
        host.start_agent().expect("it starts");
    }
    let names_keys =
        |it: &Value| it["overview"]["asked"].to_string().matches("can't decrypt the").count() == 3;
    until_all(&cluster, "the keys are named", |it| names_keys(it) && !is_protected(it)).await;
    let (code, text) = run(&cluster.hosts[0], &["restore", "--rollback", "--dry-run"]).await;
    assert!(code != 0 && text.contains("can't decrypt"), "{code}: {text}");

    put(&cluster.hosts[0], "value").await;
    cluster.hosts[1..].iter().try_for_each(|host| host.wipe(Wipe::Data)).expect("they are emptied");
    let waits = |it: &Value| it["parked"] == "min-members" && names_keys(it);
    assert_eq!(until_all(&cluster, "the restore waits", waits).await["inc"], 1);
    cluster.hosts.iter().try_for_each(|host| fs::write(file(host), &all)).expect("written");
    cluster.healed(2).await.expect("it is restored");
    assert_eq!(get(&cluster.hosts[1]).await, "value");
    until_all(&cluster, "it is protected", is_protected).await;

    fs::remove_file(file(&cluster.hosts[1])).expect("removed");
    let removed = Instant::now();
    let names_file = |it: &Value| it["checks"]["failures"].to_string().contains("identity.age");
    until_all(&cluster, "the file is missed", |it| names_file(it) && !is_protected(it)).await;
    assert!(removed.elapsed().as_secs() < 60, "only the next regular look has noticed it");
}

/// Restarts the agents with an etcdutl that runs `command` in place of a restore while the returned file exists. It
/// appends its pid to that file.
fn instead_of_restores(cluster: &mut Cluster, command: &str) -> PathBuf {
    let (tools, hold) = (cluster.dir().join("tools"), cluster.dir().join("hold"));
    let real = etcd_dir().canonicalize().expect("it exists");
    fs::create_dir(&tools).expect("made");
    for tool in ["etcd", "etcdctl"] {
        std::os::unix::fs::symlink(real.join(tool), tools.join(tool)).expect("linked");
    }
    let instead = format!(
        "[ \"$2\" = restore -a -e {0} ] && echo $$ >>{0} && exec {command}",
        hold.display()
    );
    fs::write(
        tools.join("etcdutl"),
        format!("#!/bin/sh\n{instead}\nexec {}/etcdutl \"$@\"\n", real.display()),
    )
    .expect("written");
    fs::set_permissions(tools.join("etcdutl"), fs::Permissions::from_mode(0o755)).expect("set");
    for host in &mut cluster.hosts {
        host.kill_agent();
        host.set("REQUORUM_ETCD_DIR", &tools.display().to_string());
        host.start_agent().expect("it starts");
    }
    hold
}

#[tokio::test(flavor = "multi_thread")]
async fn followers_take_turns_in_tests_which_yield_and_end_when_a_member_fails() {
    let settings = &[
        ("REQUORUM_REHEARSAL_INTERVAL", "1s"),
        ("REQUORUM_PACE", "fast"),
        ("ETCD_ELECTION_TIMEOUT", "3000"), // the leader must stay the same
        NO_ATTEMPTS,
    ];
    let mut cluster = start(3, settings).await;
    let hold = instead_of_restores(&mut cluster, "sleep 600");
    let order = cluster.leader_first().await;
    for follower in order[1..].iter().map(|at| &cluster.hosts[*at]) {
        let has_tested = |it: &Value| it["checks"]["tested"]["node"] == follower.name.as_str();
        until_all(&cluster, "it has tested a restore", has_tested).await;
    }
    let leader = &cluster.hosts[order[0]];
    assert!(says(&exits(leader, "status", 0).await, "a snapshot was restored in"));
    assert!(
        exits(leader, "metrics", 0)
            .await
            .contains("requorum_restore_test_duration_seconds{member=")
    );
    assert!(status::ask(&leader.socket()).await.expect("it answers").0["rehearsed"].is_null());

    fs::write(&hold, "").expect("written");
    let pid =
        async |_: &Cluster| fs::read_to_string(&hold).ok()?.lines().last()?.parse::<u32>().ok();
    let stat =
        format!("/proc/{}/stat", cluster.until("a restore waits", pid).await.expect("it does"));
    assert_eq!(
        fs::read_to_string(&stat).expect("it runs").split(' ').nth(18),
        Some("19"),
        "its nice value"
    );
    leader.pause_agent().and_then(|()| leader.kill_etcd()).expect("it fails");
    let is_clean = async |it: &Cluster| {
        let is_empty = |host: &Host| {
            fs::read_dir(host.data_dir().join(".requorum/scratch"))
                .is_ok_and(|mut all| all.next().is_none())
        };
        (fs::metadata(&stat).is_err() && order[1..].iter().all(|at| is_empty(&it.hosts[*at])))
            .then_some(())
    };
    cluster.until("the test has ended", is_clean).await.expect("it has");
    let only_verifies = async |it: &Cluster| {
        let text = run(&it.hosts[order[1]], &["status"]).await.1;
        (says(&text, "only verified") && says(&text, "no further failure")).then_some(())
    };
    cluster.until("the next test only verifies", only_verifies).await.expect("it does");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_restore_stays_reported_while_a_member_is_down() {
    let mut cluster = start(3, &[OFTEN, NO_TESTS]).await;
    let broken = instead_of_restores(&mut cluster, "false");
    put_and_save(&cluster, "value").await;
    let mut down = cluster.hosts.pop().expect("there are three");
    down.kill_agent();
    down.kill_etcd().expect("it ends");
    until_all(&cluster, "a member is down", |it| it["checks"]["spare_voters"] == 0).await;

    fs::write(&broken, "").expect("written");
    exits(&cluster.hosts[0], "snapshot rehearse", 1).await;
    let is_tested = |it: &Value| it["checks"]["tested"].is_object();
    let is_repeated = || fs::read_to_string(&broken).is_ok_and(|pids| pids.lines().count() > 1);
    let status = until_all(&cluster, "the agent tests", |it| is_repeated() || is_tested(it)).await;
    assert_eq!(status["checks"]["failures"][0]["node"], "etcd1", "{}", status["checks"]);

    fs::remove_file(&broken).expect("removed");
    let status = until_all(&cluster, "a test passes", is_tested).await;
    assert_eq!(status["checks"]["failures"][0], Value::Null);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_save_waits_for_an_etcd_that_was_slow_a_moment_ago() {
    let cluster = start(1, &[NO_SAVES, NO_TESTS, NO_ATTEMPTS]).await;
    let host = &cluster.hosts[0];
    save(host, "first").await;
    host.pause_etcd().expect("it pauses");
    until_all(&cluster, "a probe has failed", |it| it["members"][0]["vote"] != "healthy").await;
    let resumes = async {
        exits(host, "history", 0).await; // it takes longer than `save` needs to reach the agent
        host.resume_etcd().expect("it resumes");
    };
    tokio::join!(exits(host, "save", 0), resumes);
}

/// At the slow pace the same holds for the regular snapshots of the last minutes.
#[tokio::test(flavor = "multi_thread")]
async fn a_failed_verification_leads_to_a_test_of_a_snapshot_that_no_vote_names() {
    let mut cluster = start(1, &[NO_SAVES, NO_TESTS]).await;
    let intact = save(&cluster.hosts[0], "first").await;
    until_all(&cluster, "all writes are backed up", is_backed_up).await;
    cluster.hosts[0].kill_agent();
    save(&cluster.hosts[0], "last").await;
    damage_newest(&cluster, |it| &it.data).await;
    exits(&cluster.hosts[0], "snapshot verify", 1).await;
    exits(&cluster.hosts[0], &format!("snapshot rehearse {intact}"), 0).await;
    cluster.hosts[0].start_agent().expect("it starts");

    until_all(&cluster, "a save is advised", advises_save).await;
    until_history_has(&cluster, "a check by an operator failed").await;
    exits(&cluster.hosts[0], "save", 0).await;
    assert_eq!(lose_all_disks(&cluster).await, "last");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_verification_restarts_a_test_and_a_killed_test_leaves_nothing() {
    let mut cluster = start(1, &[NO_SAVES]).await;
    save(&cluster.hosts[0], "first").await;
    until_all(&cluster, "all writes are backed up", is_backed_up).await;
    let hold = instead_of_restores(&mut cluster, "sleep 600");
    fs::write(&hold, "").expect("written");
    let host = &cluster.hosts[0];
    let held = async |count: usize| {
        let pid = async |_: &Cluster| {
            Some(format!("/proc/{}", fs::read_to_string(&hold).ok()?.lines().nth(count - 1)?))
        };
        PathBuf::from(cluster.until("a restore waits", pid).await.expect("it does"))
    };

    let etcdutl = held(1).await;
    let scratch = fs::read_dir(host.data_dir().join(".requorum/scratch")).expect("listed");
    let files = Vec::from_iter(scratch.flatten().map(|entry| entry.path()));
    let stat = fs::read_to_string(etcdutl.join("stat")).expect("it runs");
    let kill = format!("kill -KILL {}", stat.split(' ').nth(3).expect("its parent"));
    assert!(Command::new("sh").args(["-c", &kill]).status().expect("it runs").success());
    held(2).await;
    assert!(!etcdutl.join("exe").exists(), "etcdutl still runs");
    assert!(files.len() >= 2 && !files.iter().any(|it| it.exists()), "{files:?}");

    save(host, "last").await;
    damage_newest(&cluster, |it| &it.data).await;
    exits(host, "snapshot verify", 1).await;
    until_all(&cluster, "a save is advised", advises_save).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_copy_of_a_snapshot_that_is_damaged_after_the_commit_is_offered() {
    let mut cluster = start(3, &[NO_SAVES, NO_TESTS, ("REQUORUM_PREPARE", "off")]).await;
    save(&cluster.hosts[0], "first").await;
    save(&cluster.hosts[0], "last").await;
    cluster.hosts.iter_mut().try_for_each(Host::power_off).expect("they are off");
    for host in &mut cluster.hosts {
        host.wipe(Wipe::Data).expect("it is emptied");
        host.set("REQUORUM_HOLD", "committed");
        host.start_agent().expect("it starts");
        host.unset("REQUORUM_HOLD");
    }
    let is_held = |host: &Host| host.state_dir().join("hold").exists();
    let leader = async |it: &Cluster| it.hosts.iter().position(is_held);
    let leader = cluster.until("the restore is committed", leader).await.expect("it is");
    cluster.hosts.iter_mut().for_each(Host::kill_agent);
    cluster.hosts.swap(0, leader);
    cluster.hosts[0].start_agent().expect("it starts");
    let is_ready = async |it: &Cluster| {
        says(&run(&it.hosts[0], &["explain"]).await.1, "1 of 3 members are ready").then_some(())
    };
    cluster.until("one node has restored the snapshot", is_ready).await.expect("it has");
    damage_newest(&cluster, |it| &it.data).await;
    cluster.hosts[1..].iter_mut().try_for_each(Host::start_agent).expect("they start");

    let offered = |it: &Value| {
        let text = it["overview"].to_string();
        Some(text.split('`').find(|it| it.contains("--from DATA/"))?.to_owned())
    };
    let has_decided = |it: &Value| offered(it).is_some() || it["inc"] == 3;
    let command = offered(&until_all(&cluster, "the leader decides", has_decided).await);
    let command = command.expect("the copy is offered").replacen("requorum ", "", 1);
    let host = &cluster.hosts[0];
    exits(host, &command.replace("DATA", &host.data_dir().display().to_string()), 0).await;
    cluster.healed(3).await.expect("it is restored");
    assert_eq!(get(host).await, "last");
}

#[tokio::test(flavor = "multi_thread")]
async fn adopt_and_prune_name_an_object_that_they_cannot_read() {
    let cluster = start(1, &[NO_SAVES, NO_TESTS]).await;
    let (store, host) = (bucket(&cluster).await, &cluster.hosts[0]);
    let key = save(host, "value").await;
    let all = store.list(PREFIX).await.expect("listed");
    for data in all.iter().filter(|it| cluster::is_snapshot_data(it)) {
        store.delete(data).await.expect("deleted");
    }
    let refusal = exits(host, &format!("snapshot adopt {key} --because test"), 10).await;
    assert!(says(&refusal, "is not in the bucket"), "{refusal}");

    let manifest = all.iter().find(|it| it.ends_with(&key)).expect("it is listed");
    store.delete(manifest).await.expect("deleted");
    store.put_if_absent(manifest, b"{".to_vec()).await.expect("written");
    let printed = exits(host, "snapshot prune --dry-run", 0).await;
    assert!(says(&printed, &format!("{key} can't be read")), "{printed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_snapshots_are_replaced_while_a_test_hangs() {
    let mut cluster = start(1, &[OFTEN]).await;
    let hold = instead_of_restores(&mut cluster, "sleep 600");
    fs::write(&hold, "").expect("written");
    put_and_save(&cluster, "value").await;
    let hangs = async |_: &Cluster| fs::read(&hold).ok().filter(|pids| !pids.is_empty());
    cluster.until("a restore waits", hangs).await.expect("it does");
    delete_snapshots_and_await_repair(&cluster).await;
}
