//! Rebuilds, restores and forces members with etcd's own tools, and then runs the commands that `status` offers.

use crate::{
    cluster::{self, etcd_dir, program, run},
    doctor::protection::shows,
};
use etcd_client::{Compare, CompareOp, GetOptions, Txn, TxnOp};
use sim_drill::{
    cluster::{Cluster, DrillOptions},
    host::{Host, Wipe},
    process::{etcd_on, kill_and_await},
    status::{count_in, says},
    verdict::connect_patiently,
    writer::connect,
};
use sim_stores::stores::{BUCKET, PREFIX};
use std::{
    path::{Path, PathBuf},
    process::Command,
};

async fn put(cluster: &Cluster, at: usize, key: &str) {
    let url = &cluster.hosts[at].client_url;
    let write = async |_: &Cluster| connect(url).await.ok()?.put(key, "", None).await.ok();
    cluster.until("a write is accepted", write).await.expect(key);
}

async fn keys(cluster: &Cluster) -> Vec<String> {
    let read = async |cluster: &Cluster| {
        let mut client = connect(&cluster.hosts[0].client_url).await.ok()?;
        client.get("/", Some(GetOptions::new().with_prefix())).await.ok()
    };
    let found = cluster.until("the keys are read", read).await.expect("etcd serves");
    found.kvs().iter().map(|it| it.key_str().expect("text").to_owned()).collect()
}

async fn must(host: &Host, words: &[&str]) {
    let (code, text) = run(host, words).await;
    assert_eq!(code, 0, "{words:?}: {text}");
}

async fn succeeds(cluster: &Cluster, words: &[&str]) {
    let done = async |it: &Cluster| (run(&it.hosts[0], words).await.0 == 0).then_some(());
    cluster.until("the command succeeds", done).await.expect(words[0]);
}

async fn status(host: &Host) -> Option<serde_json::Value> {
    serde_json::from_slice(&host.run(&["status", "-o", "json"]).await.ok()?.stdout).ok()
}

/// Waits until `status` names `count` nodes with diverged data and offers a command with this word, and runs that.
async fn choose(cluster: &Cluster, count: usize, word: &str) {
    let host = &cluster.hosts[0];
    let offered = async |_: &Cluster| {
        let status = status(host).await?;
        let mut texts = status["reasons"].as_array()?.iter().filter_map(|it| it["text"].as_str());
        texts.find(|it| {
            it.starts_with("data has diverged") && it.matches(", revision").count() == count
        })?;
        let members = status["members"].as_array()?;
        members.iter().all(|it| it["fresh"] == true).then_some(())?;
        // The last vote of a killed agent stays fresh for a while.
        members.iter().find(|it| it["vote"] != "healthy")?;
        let actions = status["overview"]["actions"].as_array()?.iter();
        let mut all =
            actions.filter_map(|it| serde_json::from_value::<Vec<String>>(it["argv"].clone()).ok());
        all.find(|argv| argv.iter().any(|it| it == word))
    };
    let argv = cluster.until("status offers the choice", offered).await.expect(word);
    let (_, plan) = run(host, &["restore", "--rollback", "--dry-run"]).await;
    assert_eq!(plan.matches("is saved and set aside").count(), count, "{plan}");
    let words = Vec::from_iter(argv[1..].iter().map(String::as_str).chain(["--wait"]));
    let (code, text) = run(host, &words).await;
    assert!(code == 0 && !text.contains("until you choose"), "{words:?}: {text}");
}

async fn until_history_has(cluster: &Cluster, text: &str) {
    let has =
        async |it: &Cluster| run(&it.hosts[0], &["history"]).await.1.contains(text).then_some(());
    cluster.until("the history has the event", has).await.expect(text);
}

async fn until_log_has(cluster: &Cluster, text: &str) {
    let has = async |it: &Cluster| it.hosts[0].log().contains(text).then_some(());
    cluster.until("the agent logs it", has).await.expect(text);
}

async fn undo(cluster: &Cluster, inc: u64) {
    must(&cluster.hosts[0], &["restore", "--undo", "--wait", "--because", "a test"]).await;
    cluster.healed(inc).await.expect("it is undone");
}

/// Founds a cluster of one member without its agent, as `kubeadm init` does. Its ids are the same each time.
async fn build_anew(cluster: &mut Cluster, wipe: Wipe, key: &str) {
    let host = &mut cluster.hosts[0];
    host.power_off().expect("it ends");
    host.wipe(wipe).expect("it is emptied");
    host.start_etcd(&etcd_dir()).expect("etcd starts");
    put(cluster, 0, key).await;
}

/// Three members with etcd's default token, and no agents yet.
async fn founded_by_hand() -> Cluster {
    let mut cluster = cluster::cluster().await;
    cluster.hosts.iter_mut().for_each(|host| host.power_off().expect("it ends"));
    for host in &mut cluster.hosts {
        host.set("ETCDADM_CLUSTER_SNAPSHOTS_S3_URI", &format!("s3://{BUCKET}/{PREFIX}/adopted"));
        host.wipe(Wipe::DataAndState)
            .and_then(|()| host.start_etcd(&etcd_dir()))
            .expect("etcd starts");
    }
    cluster
}

async fn protect(cluster: &mut Cluster) {
    cluster.hosts.iter_mut().for_each(|host| host.start_agent().expect("it starts"));
    succeeds(cluster, &["status", "--exit-code"]).await;
}

fn save_by_hand(cluster: &Cluster) -> PathBuf {
    let file = cluster.dir().join("backup.db");
    let mut save = Command::new(etcd_dir().join("etcdctl"));
    save.args(["--endpoints", &cluster.hosts[0].env()["ETCD_ADVERTISE_CLIENT_URLS"]]);
    assert!(save.args(["snapshot", "save"]).arg(&file).output().expect("it runs").status.success());
    file
}

fn restore_by_hand(host: &Host, file: &Path) {
    host.wipe(Wipe::Data).expect("it is emptied");
    restore_into(host, file, &host.data_dir());
}

pub(crate) fn restore_into(host: &Host, file: &Path, dir: &Path) {
    let mut restore = Command::new(etcd_dir().join("etcdutl"));
    restore.args(["snapshot", "restore", "--name", &host.name]);
    restore.args(["--initial-advertise-peer-urls", &host.peer_url]);
    restore.args(["--initial-cluster", &host.env()["ETCD_INITIAL_CLUSTER"], "--data-dir"]);
    let output = restore.args([dir, file]).output().expect("etcdutl runs");
    assert!(output.status.success(), "{output:?}");
}

/// Restores all members from the present state, and starts them without their agents.
fn restart_from_snapshot(cluster: &mut Cluster) {
    let file = save_by_hand(cluster);
    let hosts = &mut cluster.hosts;
    hosts.iter_mut().for_each(|host| host.power_off().expect("it ends"));
    hosts.iter().for_each(|host| restore_by_hand(host, &file));
    hosts.iter_mut().for_each(|host| host.start_etcd(&etcd_dir()).expect("etcd starts"));
}

/// Restores the last member into its running cluster, whose leader then has it apply all writes a second time.
async fn restore_one_member(cluster: &mut Cluster) {
    for _ in 0..10 {
        put(cluster, 0, "/old").await;
    }
    let file = save_by_hand(cluster);
    // A leader that remembers the member's progress would make it panic.
    cluster.hosts.iter_mut().for_each(|host| host.power_off().expect("it ends"));
    restore_by_hand(&cluster.hosts[2], &file);
    cluster.hosts.iter_mut().for_each(|host| host.start_etcd(&etcd_dir()).expect("etcd starts"));
    put(cluster, 2, "/old").await;
}

async fn force(cluster: &mut Cluster) {
    let host = &mut cluster.hosts[0];
    host.power_off().expect("it ends");
    host.set("ETCD_FORCE_NEW_CLUSTER", "true");
    host.start_etcd(&etcd_dir()).expect("etcd starts");
    host.unset("ETCD_FORCE_NEW_CLUSTER");
    put(cluster, 0, "/forced").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rebuilt_cluster_with_the_same_ids_waits_for_a_choice_that_can_be_undone() {
    let options = DrillOptions { members: 1, ..DrillOptions::new(etcd_dir(), program()) };
    let mut cluster = Cluster::start(&options).await.expect("it starts");
    cluster.ready().await.expect("it serves");
    cluster.hosts[0]
        .set("ETCDADM_CLUSTER_SNAPSHOTS_S3_URI", &format!("s3://{BUCKET}/{PREFIX}/adopted"));
    build_anew(&mut cluster, Wipe::DataAndState, "/old").await;
    cluster.hosts[0].start_agent().expect("it starts");
    cluster.healed(1).await.expect("it is adopted");
    must(&cluster.hosts[0], &["save"]).await;

    build_anew(&mut cluster, Wipe::Data, "/new").await;
    cluster.hosts[0].start_agent().expect("it starts");
    until_history_has(&cluster, "data has diverged").await;
    choose(&cluster, 1, "--rollback").await;
    cluster.healed(2).await.expect("it is restored");
    until_history_has(&cluster, "the writes of another history are set aside").await;
    assert_eq!(keys(&cluster).await, ["/old"]);
    undo(&cluster, 3).await;
    assert_eq!(keys(&cluster).await, ["/new"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn members_that_were_restored_by_hand_can_be_kept_and_given_up_again() {
    let mut cluster = cluster::cluster().await;
    put(&cluster, 0, "/early").await;
    let file = save_by_hand(&cluster);
    put(&cluster, 0, "/late").await;
    must(&cluster.hosts[0], &["save"]).await;
    cluster.hosts.iter_mut().for_each(|host| host.power_off().expect("it ends"));
    cluster.hosts.iter().for_each(|host| restore_by_hand(host, &file));
    cluster.hosts.iter_mut().for_each(|host| host.start_agent().expect("it starts"));
    choose(&cluster, 3, "--keep").await;
    cluster.healed(2).await.expect("it is restored");
    assert_eq!(keys(&cluster).await, ["/early"]);
    undo(&cluster, 3).await;
    assert_eq!(keys(&cluster).await, ["/early", "/late"]);
}

/// Restores all members into new directories, as etcd's manual does, and writes `/new`. The old data stays in place.
async fn restore_into_new_directories(cluster: &mut Cluster) -> Vec<PathBuf> {
    put(cluster, 0, "/early").await;
    let file = save_by_hand(cluster);
    put(cluster, 0, "/late").await;
    must(&cluster.hosts[0], &["save"]).await;
    cluster.hosts.iter_mut().for_each(|host| host.power_off().expect("it ends"));
    let mut dirs = Vec::new();
    for host in &mut cluster.hosts {
        let (old, new) = (host.data_dir(), host.data_dir().with_file_name("restored"));
        restore_into(host, &file, &new);
        host.set("ETCD_DATA_DIR", &new.display().to_string());
        host.start_etcd(&etcd_dir()).expect("etcd starts");
        host.set("ETCD_DATA_DIR", &old.display().to_string());
        dirs.push(new);
    }
    put(cluster, 0, "/new").await;
    dirs
}

/// The commands that `status` offers with this program.
async fn offered(host: &Host, program: &str) -> Option<Vec<Vec<String>>> {
    let status = status(host).await?;
    let actions = status["overview"]["actions"].as_array()?.iter();
    let all =
        actions.filter_map(|it| serde_json::from_value::<Vec<String>>(it["argv"].clone()).ok());
    Some(all.filter(|argv| argv[0] == program).collect())
}

/// The same, if there is one for each of three nodes.
async fn thrice(cluster: &Cluster, program: &str) -> Option<Vec<Vec<String>>> {
    offered(&cluster.hosts[0], program).await.filter(|all| all.len() == 3)
}

async fn members_in_new_directories_are_kept(mut cluster: Cluster) {
    let dirs = restore_into_new_directories(&mut cluster).await;
    cluster.hosts.iter_mut().for_each(|host| host.start_agent().expect("it starts"));
    let moves = async |it: &Cluster| thrice(it, "mv").await;
    let moves = cluster.until("status offers to move the data", moves).await.expect("it does");
    let is_one_choice = async |it: &Cluster| {
        let text = run(&it.hosts[0], &["status"]).await.1;
        assert!(text.lines().count() <= 30, "{text}");
        (count_in(&text, "move that data") == 1 && count_in(&text, "mv --backup") == 3)
            .then_some(())
    };
    cluster.until("the text shows all moves as one choice", is_one_choice).await.expect("it does");
    assert_eq!(keys(&cluster).await, ["/early", "/new"]);
    for words in [&["restore", "--keep", "etcd1"][..], &["restore", "--rollback"], &["replace"]] {
        let (code, text) =
            run(&cluster.hosts[0], &[words, &["--because", "a test"]].concat()).await;
        assert!(code == 17 && text.contains("/restored"), "{words:?}: {code}: {text}");
    }
    cluster.hosts[2].kill_agent();
    shows(&cluster, &["explain"], &["its agent is not reporting, but its etcd"]).await;
    let (code, text) = run(&cluster.hosts[0], &["attest", "etcd3", "--because", "a test"]).await;
    assert!(code != 0 && says(&text, "still answers"), "{code}: {text}");

    // Neither a stop of that etcd nor a restart of the agents brings the old data back.
    for (host, dir) in cluster.hosts.iter_mut().zip(&dirs) {
        host.power_off().expect("it ends");
        kill_and_await(etcd_on(dir).expect("etcd still runs")).expect("it ends");
        host.start_agent().expect("it starts");
    }
    let is_noticed = async |it: &Cluster| {
        let text = run(&it.hosts[0], &["status"]).await.1;
        (text.starts_with("QUORUM LOST") && !says(&text, "serving clients")).then_some(())
    };
    cluster.until("the agents see that etcd has stopped", is_noticed).await.expect("they do");
    let (code, text) = run(&cluster.hosts[0], &["reconfigure"]).await;
    assert!(code == 1 && text.contains("/restored"), "the gate: {code}: {text}");
    // Nor does a volume that is mounted late.
    let away = dirs[0].with_file_name("unmounted");
    std::fs::rename(&dirs[0], &away).expect("it is renamed");
    let count = async |it: &Cluster, count| {
        offered(&it.hosts[0], "mv").await.filter(|all| all.len() == count)
    };
    cluster.until("the directory is missed", async |it| count(it, 2).await).await.expect("it is");
    std::fs::rename(&away, &dirs[0]).expect("it is renamed");
    cluster.until("the directory is back", async |it| count(it, 3).await).await.expect("it is");
    for argv in moves {
        assert!(Command::new(&argv[0]).args(&argv[1..]).status().expect("it runs").success());
    }
    let are_moved = async |it: &Cluster| offered(&it.hosts[0], "mv").await.filter(Vec::is_empty);
    cluster.until("the agents see the moves", are_moved).await.expect("they do");
    choose(&cluster, 3, "--keep").await;
    cluster.healed(2).await.expect("it is restored");
    assert_eq!(keys(&cluster).await, ["/early", "/new"]);
    undo(&cluster, 3).await;
    assert_eq!(keys(&cluster).await, ["/early", "/late"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn members_that_run_in_other_directories_are_not_replaced_by_the_old_data() {
    members_in_new_directories_are_kept(cluster::cluster().await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn members_with_the_recorded_ids_in_other_directories_do_not_count_as_healthy() {
    let mut cluster = founded_by_hand().await;
    protect(&mut cluster).await;
    members_in_new_directories_are_kept(cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn other_directories_that_are_missing_are_given_up_only_by_an_operator() {
    let mut cluster = cluster::cluster().await;
    let dirs = restore_into_new_directories(&mut cluster).await;
    for host in &mut cluster.hosts {
        std::fs::remove_dir_all(host.data_dir().join("member")).expect("the old data is deleted");
        host.start_agent().expect("it starts");
    }
    cluster.until("status offers moves", async |it| thrice(it, "mv").await).await.expect("it does");
    for dir in &dirs {
        kill_and_await(etcd_on(dir).expect("etcd still runs")).expect("it ends");
        std::fs::rename(dir, dir.with_file_name("unmounted")).expect("it is renamed");
    }
    cluster
        .until("status misses them", async |it| thrice(it, "mount").await)
        .await
        .expect("it does");
    let host = &cluster.hosts[0];
    let (code, text) = run(host, &["restore", "--keep", "etcd1", "--because", "a test"]).await;
    assert!(code == 1 && text.contains("no data to keep"), "{code}: {text}");
    let (code, text) = run(host, &["restore", "--rollback", "--because", "a test", "--wait"]).await;
    assert!(code == 0 && text.contains("no undo brings them back"), "{code}: {text}");
    assert_eq!(keys(&cluster).await, ["/early", "/late"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_directory_is_named_beside_an_older_restore_that_never_started() {
    let mut cluster = cluster::cluster().await;
    let file = save_by_hand(&cluster);
    let dirs = restore_into_new_directories(&mut cluster).await;
    for host in &mut cluster.hosts {
        restore_by_hand(host, &file);
        let db = std::fs::File::open(host.data_dir().join("member/snap/db")).expect("it is there");
        db.set_modified(std::time::UNIX_EPOCH).expect("it is set");
        host.start_agent().expect("it starts");
    }
    cluster.until("status offers moves", async |it| thrice(it, "mv").await).await.expect("it does");
    for dir in &dirs {
        kill_and_await(etcd_on(dir).expect("etcd still runs")).expect("it ends");
        std::fs::rename(dir, dir.with_file_name("unmounted")).expect("it is renamed");
    }
    cluster.until("they are named", async |it| thrice(it, "mount").await).await.expect("they are");
}

/// Ends each agent and its etcd, and starts the agent with the data directory of this name.
fn switch_to(cluster: &mut Cluster, name: &str) {
    stop_all(cluster);
    for host in &mut cluster.hosts {
        host.set("ETCD_DATA_DIR", &host.data_dir().with_file_name(name).display().to_string());
        host.start_agent().expect("it starts");
    }
}

fn stop_all(cluster: &mut Cluster) {
    for host in &mut cluster.hosts {
        host.kill_agent();
        let running = etcd_on(Path::new(&host.env()["ETCD_DATA_DIR"]));
        running.into_iter().try_for_each(kill_and_await).expect("it ends");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_setting_does_not_go_back_to_older_data_although_the_newer_is_missing() {
    let mut cluster = cluster::cluster().await;
    stop_all(&mut cluster);
    let dirs = Vec::from_iter(cluster.hosts.iter().map(|it| it.data_dir().with_file_name("new")));
    for (host, new) in cluster.hosts.iter().zip(&dirs) {
        let copied = Command::new("cp").arg("-a").args([&host.data_dir(), new]).status();
        assert!(copied.expect("it runs").success());
    }
    switch_to(&mut cluster, "new");
    succeeds(&cluster, &["status", "--exit-code"]).await;
    put(&cluster, 0, "/new").await;
    switch_to(&mut cluster, "mistyped");
    until_log_has(&cluster, "mistyped").await;
    dirs.iter().try_for_each(|it| std::fs::rename(it, it.with_file_name("away"))).expect("renamed");
    switch_to(&mut cluster, "data");
    cluster
        .until("status misses them", async |it| thrice(it, "mount").await)
        .await
        .expect("it does");
    assert!(cluster.hosts.iter().all(|it| it.etcd_pid().is_none()));
    dirs.iter().try_for_each(|it| std::fs::rename(it.with_file_name("away"), it)).expect("renamed");
    let moves = cluster.until("they are back", async |it| thrice(it, "mv").await).await;
    for argv in moves.expect("they are") {
        assert!(Command::new(&argv[0]).args(&argv[1..]).status().expect("it runs").success());
    }
    let are_moved = async |it: &Cluster| offered(&it.hosts[0], "mv").await.filter(Vec::is_empty);
    cluster.until("the agents see the moves", are_moved).await.expect("they do");
    choose(&cluster, 3, "--keep").await;
    assert_eq!(keys(&cluster).await, ["/new"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_setting_that_names_data_from_before_a_restore_causes_no_other_restore() {
    let mut cluster = cluster::cluster().await;
    let old = Vec::from_iter(cluster.hosts.iter().map(|it| it.data_dir().with_file_name("old")));
    stop_all(&mut cluster);
    for (host, old) in cluster.hosts.iter().zip(&old) {
        let copied = Command::new("cp").arg("-a").args([&host.data_dir(), old]).status();
        assert!(copied.expect("it runs").success());
    }
    switch_to(&mut cluster, "data");
    succeeds(&cluster, &["restore", "--rollback", "--because", "a test", "--wait"]).await;
    switch_to(&mut cluster, "old");
    let moves = async |it: &Cluster| thrice(it, "mv").await;
    cluster.until("status offers the previous directories", moves).await.expect("it does");
}

#[tokio::test(flavor = "multi_thread")]
async fn agents_whose_settings_name_the_new_directories_offer_the_choice() {
    let mut cluster = cluster::cluster().await;
    let dirs = restore_into_new_directories(&mut cluster).await;
    for (host, dir) in cluster.hosts.iter_mut().zip(dirs) {
        host.set("ETCD_DATA_DIR", &dir.display().to_string());
        host.start_agent().expect("it starts");
    }
    choose(&cluster, 3, "--keep").await;
    assert_eq!(keys(&cluster).await, ["/early", "/new"]);
    must(&cluster.hosts[0], &["restore", "--undo", "--wait", "--because", "a test"]).await;
    assert_eq!(keys(&cluster).await, ["/early", "/late"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn data_in_other_directories_is_not_moved_away_from_its_log() {
    let mut cluster = cluster::cluster().await;
    let dirs = restore_into_new_directories(&mut cluster).await;
    for (host, dir) in cluster.hosts.iter_mut().zip(&dirs) {
        kill_and_await(etcd_on(dir).expect("etcd runs")).expect("it ends");
        let (old, log) = (host.data_dir(), dir.with_file_name("log"));
        std::fs::rename(dir.join("member/wal"), &log).expect("the log is moved");
        host.set("ETCD_DATA_DIR", &dir.display().to_string());
        host.set("ETCD_WAL_DIR", &log.display().to_string());
        host.start_etcd(&etcd_dir()).expect("etcd starts");
        host.set("ETCD_DATA_DIR", &old.display().to_string());
        host.unset("ETCD_WAL_DIR");
        host.start_agent().expect("it starts");
    }
    let advises = async |it: &Cluster| {
        let text = run(&it.hosts[0], &["status"]).await.1;
        let is_named = |dir: &PathBuf| text.contains(&dir.display().to_string());
        (text.contains("ETCD_WAL_DIR") && dirs.iter().all(is_named)).then_some(text)
    };
    let text = cluster.until("status names the settings", advises).await.expect("it does");
    assert!(!text.contains("mv "), "{text}");
    for (host, dir) in cluster.hosts.iter_mut().zip(&dirs) {
        host.kill_agent();
        host.set("ETCD_DATA_DIR", &dir.display().to_string());
        host.set("ETCD_WAL_DIR", &dir.with_file_name("log").display().to_string());
        host.start_agent().expect("it starts");
    }
    choose(&cluster, 3, "--keep").await;
    assert_eq!(keys(&cluster).await, ["/early", "/new"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_database_is_not_started_with_the_old_log() {
    let mut cluster = cluster::cluster().await;
    put(&cluster, 0, "/early").await;
    let file = save_by_hand(&cluster);
    put(&cluster, 0, "/late").await;
    let logs = Vec::from_iter(cluster.hosts.iter().map(|it| it.data_dir().with_file_name("log")));
    cluster.hosts.iter_mut().for_each(|host| host.power_off().expect("it ends"));
    for (host, log) in cluster.hosts.iter_mut().zip(&logs) {
        std::fs::rename(host.data_dir().join("member/wal"), log).expect("the log is moved");
        restore_by_hand(host, &file);
        host.set("ETCD_WAL_DIR", &log.display().to_string());
        host.start_agent().expect("it starts");
    }
    let advises = async |it: &Cluster| {
        let text = run(&it.hosts[0], &["status"]).await.1;
        (count_in(&text, "still has the log of the old data") >= 3).then_some(())
    };
    cluster.until("status names both logs", advises).await.expect("it does");
    for (host, log) in cluster.hosts.iter().zip(&logs) {
        assert_eq!(host.etcd_pid(), None);
        std::fs::rename(log, log.with_file_name("old-log")).expect("the old log is moved");
        std::fs::rename(host.data_dir().join("member/wal"), log).expect("the new log is moved");
    }
    choose(&cluster, 3, "--keep").await;
    assert_eq!(keys(&cluster).await, ["/early"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_may_move_to_a_copy_of_its_data_but_not_back_to_the_original() {
    let mut cluster = cluster::cluster().await;
    let host = &mut cluster.hosts[2];
    let (old, new) = (host.data_dir(), host.data_dir().with_file_name("moved"));
    host.power_off().expect("it ends");
    assert!(Command::new("cp").arg("-a").args([&old, &new]).status().expect("it runs").success());
    host.set("ETCD_DATA_DIR", &new.display().to_string());
    host.start_agent().expect("it starts");
    put(&cluster, 2, "/moved").await;
    succeeds(&cluster, &["status", "--exit-code"]).await;

    let host = &mut cluster.hosts[2];
    host.kill_agent();
    kill_and_await(etcd_on(&new).expect("etcd runs there")).expect("it ends");
    host.set("ETCD_DATA_DIR", &old.display().to_string());
    host.start_agent().expect("it starts");
    let moves = async |it: &Cluster| offered(&it.hosts[0], "mv").await?.pop();
    let argv = cluster.until("status offers to move the data", moves).await.expect("it does");
    assert_eq!(cluster.hosts[2].etcd_pid(), None);
    assert!(Command::new(&argv[0]).args(&argv[1..]).status().expect("it runs").success());
    choose(&cluster, 1, "replace").await;
    cluster.healed(1).await.expect("the node serves again");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_copy_of_a_member_that_ran_in_two_directories_starts_without_a_choice() {
    let mut cluster = cluster::cluster().await;
    cluster.hosts.iter_mut().for_each(|host| host.power_off().expect("it ends"));
    let dirs = Vec::from_iter(cluster.hosts.iter().map(|it| it.data_dir().with_file_name("copy")));
    for (host, new) in cluster.hosts.iter_mut().zip(&dirs) {
        let old = host.data_dir();
        assert!(
            Command::new("cp").arg("-a").args([&old, new]).status().expect("it runs").success()
        );
        host.set("ETCD_DATA_DIR", &new.display().to_string());
        host.start_etcd(&etcd_dir()).expect("etcd starts");
        host.set("ETCD_DATA_DIR", &old.display().to_string());
        host.start_agent().expect("it starts");
    }
    let moves = async |it: &Cluster| thrice(it, "mv").await;
    cluster.until("status offers to move the data", moves).await.expect("it does");
    put(&cluster, 0, "/new").await;
    for dir in &dirs {
        kill_and_await(etcd_on(dir).expect("etcd still runs")).expect("it ends");
    }
    // Only the first node's copy is kept.
    for dir in &dirs[1..] {
        std::fs::rename(dir.join("member"), dir.join("unused")).expect("it is renamed");
    }
    let last = async |it: &Cluster| offered(&it.hosts[0], "mv").await.filter(|all| all.len() == 1);
    let argv = cluster.until("one move is left", last).await.expect("it is").remove(0);
    assert!(Command::new(&argv[0]).args(&argv[1..]).status().expect("it runs").success());
    choose(&cluster, 3, "--keep").await;
    assert_eq!(keys(&cluster).await, ["/new"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_longer_log_of_another_copy_does_not_take_the_place_of_the_kept_data() {
    let mut cluster = cluster::cluster().await;
    let dirs = Vec::from_iter(cluster.hosts.iter().map(|it| it.data_dir().with_file_name("copy")));
    stop_all(&mut cluster);
    for (host, new) in cluster.hosts.iter_mut().zip(&dirs) {
        assert!(
            Command::new("cp")
                .arg("-a")
                .args([&host.data_dir(), new])
                .status()
                .expect("it runs")
                .success()
        );
        host.start_etcd(&etcd_dir()).expect("etcd starts");
    }
    for _ in 0..30 {
        put(&cluster, 0, "/other").await;
    }
    save_by_hand(&cluster); // makes etcd flush its database, which is later restored without the log
    stop_all(&mut cluster);
    for (host, new) in cluster.hosts.iter_mut().zip(&dirs) {
        let old = host.data_dir();
        host.set("ETCD_DATA_DIR", &new.display().to_string());
        host.start_etcd(&etcd_dir()).expect("etcd starts");
        host.set("ETCD_DATA_DIR", &old.display().to_string());
        host.start_agent().expect("it starts");
    }
    let moves = cluster.until("status offers moves", async |it| thrice(it, "mv").await).await;
    put(&cluster, 0, "/wanted").await;
    for dir in &dirs {
        kill_and_await(etcd_on(dir).expect("etcd still runs")).expect("it ends");
    }
    for dir in &dirs[1..] {
        std::fs::rename(dir.join("member"), dir.join("unused")).expect("it is renamed");
    }
    let first = dirs[0].join("member").display().to_string();
    let argv = moves.expect("it does").into_iter().find(|it| it.contains(&first)).expect("one");
    assert!(Command::new(&argv[0]).args(&argv[1..]).status().expect("it runs").success());
    choose(&cluster, 3, "etcd1").await;
    assert_eq!(keys(&cluster).await, ["/wanted"]);
    must(&cluster.hosts[1], &["restore", "--undo", "--wait", "--because", "a test"]).await;
    assert_eq!(keys(&cluster).await, ["/other"]);
    let (_, text) = run(&cluster.hosts[0], &["restore", "--rollback", "--dry-run"]).await;
    let file = text.split_whitespace().find(|it| it.ends_with("member.~1~/snap/db")).expect(&text);
    let from = ["restore", "--rollback", "--from", file, "--wait", "--because", "a test"];
    let (code, text) = run(&cluster.hosts[0], &from).await;
    assert!(code == 0 && says(&text, "may lack the last writes"), "{text}");
    assert_eq!(keys(&cluster).await, ["/other"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forced_member_stays_out_unless_it_is_the_last_survivor() {
    let mut cluster = cluster::cluster().await;
    force(&mut cluster).await;
    cluster.hosts[0].kill_etcd().expect("it ends");
    put(&cluster, 1, "/majority").await;
    // Until the majority has recovered from the forced member's refusals, the gate may give another reason.
    let names_the_majority = async |it: &Cluster| {
        let (code, text) = run(&it.hosts[0], &["reconfigure"]).await;
        assert_eq!(code, 1, "{text}");
        text.contains("has gone on without it").then_some(())
    };
    cluster.until("the gate names the majority", names_the_majority).await.expect("it does");
    cluster.hosts[0].start_agent().expect("it starts");
    choose(&cluster, 1, "replace").await;
    cluster.healed(1).await.expect("it is replaced");
    assert_eq!(keys(&cluster).await, ["/majority"]);
    until_history_has(&cluster, "has saved its diverged data as inc/1/").await;
    undo(&cluster, 2).await;
    assert_eq!(keys(&cluster).await, ["/forced"]);
    undo(&cluster, 3).await;
    assert_eq!(keys(&cluster).await, ["/majority"]);

    // A survivor is followed without a question only if it has reported all writes.
    let has_voted = async |it: &Cluster| {
        let status = status(&it.hosts[0]).await?;
        let members = status["members"].as_array()?;
        members.iter().all(|it| it["revision"] == members[0]["revision"]).then_some(())
    };
    succeeds(&cluster, &["status", "--exit-code"]).await;
    cluster.until("all report the same revision", has_voted).await.expect("they do");
    cluster.hosts[1..].iter_mut().for_each(|host| host.power_off().expect("it ends"));
    force(&mut cluster).await;
    cluster.hosts[0].start_agent().expect("it starts");
    for gone in &cluster.hosts[1..] {
        succeeds(&cluster, &["attest", &gone.name, "--because", "a test"]).await;
    }
    succeeds(&cluster, &["status", "--exit-code"]).await;
    assert_eq!(keys(&cluster).await, ["/forced", "/majority"]);
    // what the guide advises before other nodes join
    must(&cluster.hosts[0], &["restore", "--rollback", "--because", "a test", "--wait"]).await;
    assert_eq!(keys(&cluster).await, ["/forced", "/majority"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_others_regain_quorum_once_the_forced_member_is_stopped() {
    let mut cluster = cluster::cluster().await;
    put(&cluster, 0, "/before").await;
    force(&mut cluster).await;
    cluster.hosts[0].start_agent().expect("it starts");
    let advises = async |it: &Cluster| {
        says(&run(&it.hosts[1], &["status"]).await.1, "stop it, so that they regain").then_some(())
    };
    cluster.until("status advises to stop it", advises).await.expect("it does");
    cluster.hosts[0].kill_etcd().expect("it ends");
    put(&cluster, 1, "/majority").await;
    choose(&cluster, 1, "replace").await;
    cluster.healed(1).await.expect("it is replaced");
    assert_eq!(keys(&cluster).await, ["/before", "/majority"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_agent_or_gate_starts_a_member_beside_a_rebuilt_majority_with_its_ids() {
    let mut cluster = founded_by_hand().await;
    put(&cluster, 0, "/old").await;
    // Leases add entries and no revision, so that only the raft index tells the two histories apart.
    let mut client = connect_patiently(&cluster.hosts[0].client_url).await.expect("etcd serves");
    for _ in 0..60 {
        client.lease_grant(600, None).await.expect("it is granted");
    }
    protect(&mut cluster).await;
    must(&cluster.hosts[0], &["save"]).await;
    cluster.hosts.iter_mut().for_each(|host| host.power_off().expect("it ends"));
    for host in &mut cluster.hosts[1..] {
        host.wipe(Wipe::Data).and_then(|()| host.start_etcd(&etcd_dir())).expect("etcd starts");
    }
    for _ in 0..5 {
        put(&cluster, 1, "/new").await;
    }

    let refusal = cluster::exits(&cluster.hosts[0], "reconfigure", 1).await;
    assert!(says(&refusal, "has quorum at raft index"), "{refusal}");
    assert!(!cluster.hosts[0].state_dir().join("start-held").exists(), "the command only looks");
    cluster.hosts[0].start_agent().expect("it starts");
    let refuses = async |it: &Cluster| {
        let (_, text) = run(&it.hosts[0], &["status"]).await;
        (says(&text, "has quorum at raft index") && !text.contains("no action required"))
            .then_some(())
    };
    cluster.until("status shows the refused start", refuses).await.expect("it does");
    // The answers of the peers no longer show another history.
    for _ in 0..100 {
        put(&cluster, 1, "/new").await;
    }
    let refusal = cluster::exits(&cluster.hosts[0], "reconfigure", 1).await;
    assert!(says(&refusal, "holds this member back"), "{refusal}");
    cluster.hosts[1..].iter_mut().for_each(|host| host.start_agent().expect("it starts"));
    choose(&cluster, 2, "--keep").await;
    cluster.healed(2).await.expect("it is restored");
    assert_eq!(keys(&cluster).await, ["/new"]);
}

/// A cluster that has saved `/late`, and then takes `/fork` on older copies of its data, without agents.
async fn rewound_cluster() -> Cluster {
    let mut cluster = cluster::cluster().await;
    let copy_of = |host: &Host| host.data_dir().with_extension("copy");
    cluster.hosts.iter_mut().for_each(|host| host.power_off().expect("it ends"));
    for host in &mut cluster.hosts {
        let copied = Command::new("cp").arg("-a").args([host.data_dir(), copy_of(host)]).status();
        assert!(copied.expect("cp runs").success());
        host.start_agent().expect("it starts");
    }
    for _ in 0..10 {
        put(&cluster, 0, "/late").await;
    }
    succeeds(&cluster, &["save"]).await;
    cluster.hosts.iter_mut().for_each(|host| host.power_off().expect("it ends"));
    for host in &mut cluster.hosts {
        std::fs::remove_dir_all(host.data_dir()).expect("it is deleted");
        std::fs::rename(copy_of(host), host.data_dir()).expect("it is put back");
        host.start_etcd(&etcd_dir()).expect("etcd starts");
    }
    put(&cluster, 0, "/fork").await;
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn recent_copies_that_serve_below_a_snapshot_wait_for_a_choice() {
    let mut cluster = rewound_cluster().await;
    cluster.hosts.iter_mut().for_each(|host| host.start_agent().expect("it starts"));
    choose(&cluster, 3, "--keep").await;
    cluster.healed(2).await.expect("it is restored");
    assert_eq!(keys(&cluster).await, ["/fork"]);
    undo(&cluster, 3).await;
    assert_eq!(keys(&cluster).await, ["/late"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_snapshot_of_a_rewound_cluster_can_be_chosen_and_given_up_again() {
    let mut cluster = rewound_cluster().await;
    // Without a later term its snapshot could be that of a member that lags.
    for _ in 0..3 {
        cluster.hosts.iter_mut().for_each(|host| host.power_off().expect("it ends"));
        cluster.hosts.iter_mut().for_each(|it| it.start_etcd(&etcd_dir()).expect("etcd starts"));
        assert_eq!(keys(&cluster).await, ["/fork"]);
    }
    let (_, saved) = run(&cluster.hosts[0], &["save"]).await;
    assert!(saved.contains("rewound"), "{saved}");
    for host in &mut cluster.hosts {
        host.power_off().and_then(|()| host.wipe(Wipe::Data)).expect("it is emptied");
    }
    cluster.hosts.iter_mut().for_each(|host| host.start_agent().expect("it starts"));
    let asked = async |it: &Cluster| {
        let text = it.explain().await;
        let line = text.lines().find(|it| it.contains("waiting: etcd was rewound"))?;
        Some(line.split_once("; otherwise ")?.1.to_owned())
    };
    let advice = cluster.until("the restore asks", asked).await.expect("it does");
    let (_, plan) = run(&cluster.hosts[0], &["restore", "--dry-run"]).await;
    assert!(plan.contains("may have other writes"), "{plan}");
    for command in advice.split('`').filter_map(|it| it.strip_prefix("requorum ")) {
        cluster::exits(&cluster.hosts[0], command, 0).await;
    }
    cluster.healed(2).await.expect("it is restored");
    assert_eq!(keys(&cluster).await, ["/fork"]);
    undo(&cluster, 3).await;
    assert_eq!(keys(&cluster).await, ["/late"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_was_restored_into_its_cluster_has_diverged() {
    let mut cluster = founded_by_hand().await;
    protect(&mut cluster).await;
    restore_one_member(&mut cluster).await;
    cluster.hosts.iter_mut().for_each(|host| host.start_agent().expect("it starts"));
    choose(&cluster, 1, "replace").await;
    succeeds(&cluster, &["status", "--exit-code"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_gate_remembers_diverged_data_while_nothing_answers() {
    let mut cluster = founded_by_hand().await;
    protect(&mut cluster).await;
    put(&cluster, 0, "/old").await;
    let (file, host) = (save_by_hand(&cluster), &mut cluster.hosts[2]);
    host.power_off().expect("it ends");
    // As in etcd's manual, only `member` is exchanged.
    let (restored, member) = (file.with_extension("etcd"), host.data_dir().join("member"));
    restore_into(host, &file, &restored);
    std::fs::remove_dir_all(&member).expect("it is removed");
    std::fs::rename(restored.join("member"), member).expect("it is moved");
    host.start_agent().expect("it starts");
    let hold = host.state_dir().join("start-held");
    cluster
        .until("starts are held", async |_| hold.exists().then_some(()))
        .await
        .expect("they are");

    cluster.hosts.iter_mut().for_each(|host| host.power_off().expect("it ends"));
    cluster.stores.tables.cut(true);
    let refusal = cluster::exits(&cluster.hosts[2], "reconfigure", 1).await;
    assert!(says(&refusal, "start-held"), "{refusal}");
    cluster::exits(&cluster.hosts[0], "reconfigure", 0).await;
    cluster.hosts[2].start_agent().expect("it starts");
    let names_it = async |it: &Cluster| {
        says(&run(&it.hosts[2], &["status"]).await.1, "start-held").then_some(())
    };
    cluster.until("status names the hold", names_it).await.expect("it does");

    cluster.stores.tables.cut(false);
    cluster.hosts[..2].iter_mut().for_each(|host| host.start_agent().expect("it starts"));
    choose(&cluster, 1, "replace").await;
    cluster
        .until("the hold ends", async |_| (!hold.exists()).then_some(()))
        .await
        .expect("it does");
}

/// A cluster whose last member lacks `/majority`, and whose rollback waits for an approval.
async fn rollback_of_differing_members() -> Cluster {
    // In a cluster that began with a restore, the member's log shows no difference.
    let mut cluster = founded_by_hand().await;
    put(&cluster, 0, "/old").await;
    restart_from_snapshot(&mut cluster);
    protect(&mut cluster).await;
    restore_one_member(&mut cluster).await;
    let serves = async |it: &Cluster| it.serves(0).await.then_some(());
    cluster.until("the first member has started", serves).await.expect("it has");
    let mut client = connect_patiently(&cluster.hosts[0].client_url).await.expect("etcd serves");
    let revision = client
        .put("/old", "", None)
        .await
        .expect("written")
        .header()
        .expect("it has one")
        .revision();
    let unchanged = Compare::mod_revision("/old", CompareOp::Equal, revision);
    let write = Txn::new().when([unchanged]).and_then([TxnOp::put("/majority", "", None)]);
    assert!(client.txn(write).await.expect("it is answered").succeeded());
    for host in [&cluster.hosts[2], &cluster.hosts[0]] {
        let (_, saved) = run(host, &["save"]).await;
        assert!(saved.contains("differs"), "{saved}");
    }
    // The rollback's own snapshots are not compared, unless one with the same content exists.
    put(&cluster, 2, "/old").await;
    for host in &mut cluster.hosts {
        host.set("REQUORUM_SNAPSHOT_INTERVAL", "0s");
        host.start_agent().expect("it starts");
    }
    cluster.healed(1).await.expect("all members serve");
    succeeds(&cluster, &["restore", "--rollback", "--because", "a test"]).await;
    let asks =
        async |it: &Cluster| it.explain().await.contains("is doubtful (differs)").then_some(());
    cluster.until("the restore asks", asks).await.expect("it does");
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn an_undo_brings_back_the_data_of_a_member_that_differs_from_the_restored_one() {
    let cluster = rollback_of_differing_members().await;
    cluster::approve(&cluster).await;
    cluster.healed(2).await.expect("it is restored");
    // The approved restore may take any member's data. That member has nothing to undo, unless the bucket has a
    // higher revision of the one that differs.
    let mut codes = Vec::new();
    for host in &cluster.hosts {
        codes.push(run(host, &["restore", "--undo", "--dry-run"]).await.0);
    }
    let (source, other) = match codes[..] {
        [0, 0, 12] => (2, 0),
        [12, 0, 0] | [0, 12, 0] | [0, 0, 0] => (0, 2),
        _ => panic!("{codes:?}"),
    };
    let keys_of = |at| if at == 2 { vec!["/old"] } else { vec!["/majority", "/old"] };
    assert_eq!(keys(&cluster).await, keys_of(source));
    must(&cluster.hosts[other], &["restore", "--undo", "--wait", "--because", "a test"]).await;
    assert_eq!(keys(&cluster).await, keys_of(other));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_majority_can_be_kept_instead_of_a_member_that_differs() {
    let cluster = rollback_of_differing_members().await;
    let advises = async |it: &Cluster| {
        it.explain().await.contains("`etcdctl endpoint hashkv --cluster`").then_some(())
    };
    cluster.until("a comparison is advised", advises).await.expect("it is");
    must(&cluster.hosts[0], &["abort"]).await;
    let is_last_different = async |it: &Cluster| {
        let mut compare = Command::new(etcd_dir().join("etcdctl"));
        compare.env("ETCDCTL_ENDPOINTS", &it.hosts[0].env()["ETCD_ADVERTISE_CLIENT_URLS"]);
        let output = compare.args(["endpoint", "hashkv", "--cluster"]).output().ok()?;
        let text = String::from_utf8(output.stdout).ok()?;
        let hash_of = |host: &Host| {
            let url = &host.env()["ETCD_ADVERTISE_CLIENT_URLS"];
            text.lines().find(|it| it.starts_with(url.as_str()))?.split(", ").nth(1)
        };
        // The last member stays stopped if the others count as diverged before it has started.
        let hashes = Vec::from_iter(it.hosts.iter().map(hash_of));
        (hashes[0]? == hashes[1]? && hashes[1] != hashes[2]).then_some(())
    };
    cluster
        .until("the hashes show which member differs", is_last_different)
        .await
        .expect("they do");
    // Which of the two commands applies depends on whether the last member has saved its higher revision.
    let is_repaired = async |it: &Cluster| {
        let [first, _, last] = &it.hosts[..] else { return None };
        let (_, text) = run(first, &["status"]).await;
        if text.contains("--keep") {
            run(first, &["restore", "--keep", &first.name, "--because", "a test"]).await;
        }
        let found = connect(&last.client_url).await.ok()?.get("/majority", None).await.ok()?;
        if found.count() == 0 {
            run(first, &["replace", &last.name]).await;
        }
        (text.starts_with("HEALTHY") && found.count() == 1).then_some(())
    };
    cluster.until("all members have the majority's data", is_repaired).await.expect("they do");
    let (code, saved) = run(&cluster.hosts[0], &["save"]).await;
    assert!(code == 0 && !saved.contains("doubtful"), "{saved}");
    assert_eq!(keys(&cluster).await, ["/majority", "/old"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_member_leaves_a_majority_that_was_restored_with_its_ids() {
    let mut cluster = founded_by_hand().await;
    put(&cluster, 0, "/old").await;
    protect(&mut cluster).await;
    // If it led, or ran before the others have a leader, raft could make any of the three panic.
    let leader = cluster.leader_first().await[0];
    cluster.hosts.swap(leader, 2);
    let file = save_by_hand(&cluster);
    cluster.hosts[0].pause_etcd().expect("it pauses");
    for host in &mut cluster.hosts[1..] {
        host.power_off().expect("it ends");
        restore_by_hand(host, &file);
    }
    cluster.hosts[1..].iter_mut().for_each(|it| it.start_etcd(&etcd_dir()).expect("etcd starts"));
    put(&cluster, 1, "/old").await;
    cluster.hosts[1..].iter_mut().for_each(|host| host.start_agent().expect("it starts"));
    until_log_has(&cluster, "stops etcd, because the diverged members").await;
    drop(cluster.hosts[0].resume_etcd()); // it may have been killed already
    until_log_has(&cluster, "etcd stays stopped").await;
    for _ in 0..30 {
        put(&cluster, 1, "/new").await;
    }
    choose(&cluster, 2, "--rollback").await;
    cluster.healed(2).await.expect("it is restored");
    assert_eq!(keys(&cluster).await, ["/old"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_undo_on_a_node_with_a_third_history_brings_that_back() {
    let mut cluster = cluster::cluster().await;
    cluster.hosts.iter_mut().for_each(|host| host.power_off().expect("it ends"));
    // A write may be repeated. The third history stays ahead, so that no revision counts as lost.
    for (key, writes) in [("/kept", 1), ("/third", 10)] {
        cluster.hosts.swap(0, 1);
        force(&mut cluster).await;
        for _ in 0..writes {
            put(&cluster, 0, key).await;
        }
        cluster.hosts[0].kill_etcd().expect("it ends");
    }
    cluster.hosts.iter_mut().for_each(|host| host.start_agent().expect("it starts"));
    choose(&cluster, 2, &cluster.hosts[1].name).await;
    cluster.healed(2).await.expect("it is restored");
    assert_eq!(keys(&cluster).await, ["/forced", "/kept"]);
    undo(&cluster, 3).await;
    assert_eq!(keys(&cluster).await, ["/forced", "/third"]);
    until_history_has(&cluster, "any writes that this snapshot lacks").await;
}
