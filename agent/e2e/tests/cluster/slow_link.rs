//! Saves and restores with a slow link between each node and the bucket.

use crate::cluster::{approve, bucket, etcd_dir, exits, get, program, put, until_prints};
use agent_ports::{
    local_file::LocalFile,
    object_store::{ObjectStore as _, PutOutcome},
};
use sim_drill::{
    cluster::{Cluster, DrillOptions},
    host::{Host, Wipe},
    status::says,
    verdict::connect_patiently,
};
use sim_stores::{
    link::Link,
    stores::{PREFIX, Stores},
};

const NO_SAVES: (&str, &str) = ("REQUORUM_SNAPSHOT_INTERVAL", "0s");
const NO_TESTS: (&str, &str) = ("REQUORUM_REHEARSAL_INTERVAL", "0s");
const FIRST: (&str, &str) = ("REQUORUM_RESTORE", "survivor-first");
const MB: usize = 1 << 20;

/// A cluster with 20 MB, of which `random` do not compress, and links of this rate. No agent has saved that yet.
async fn filled(
    members: usize,
    settings: &'static [(&str, &str)],
    random: usize,
    megabits: u64,
) -> (Cluster, Vec<Link>) {
    let options = DrillOptions { members, settings, ..DrillOptions::new(etcd_dir(), program()) };
    let mut cluster = Cluster::start(&options).await.expect("it starts");
    cluster.ready().await.expect("it serves");
    put(&cluster.hosts[0], "saved").await;
    exits(&cluster.hosts[0], "save", 0).await;
    cluster.hosts.iter_mut().for_each(Host::kill_agent);
    let mut etcd = connect_patiently(&cluster.hosts[0].client_url).await.expect("etcd answers");
    for at in 0..20 {
        let mut value = vec![0; MB];
        fastrand::Rng::with_seed(at).fill(&mut value[..MB * random / 20]);
        etcd.put(at.to_string(), value, None).await.expect("written");
    }
    let links = cluster.link_to_bucket().await.expect("they start");
    links.iter().for_each(|it| it.set_megabits(megabits));
    until_prints(&cluster, "status", "HEALTHY").await;
    put(&cluster.hosts[members - 1], "unsaved").await;
    (cluster, links)
}

fn wipe(hosts: &[Host]) {
    hosts.iter().try_for_each(|it| it.wipe(Wipe::Data)).expect("wiped");
}

/// Votes and the lease are such requests, with the same client and time limits.
#[tokio::test(flavor = "multi_thread")]
async fn small_requests_pass_two_uploads_and_a_download_on_the_slowest_link() {
    let cluster = crate::cluster::cluster().await;
    let link = Link::to(&cluster.stores.objects.direct_url()).await.expect("it starts");
    let store = Stores::bucket_at(link.url()).await.expect("a client");
    let [file, copy] = ["file", "copy"].map(|it| cluster.dir().join(it));
    std::fs::write(&file, vec![0; 40 * MB]).expect("written");
    let upload =
        async |key| store.upload(key, &mut LocalFile::open(&file).await.expect("opened")).await;
    upload("source").await.expect("stored");
    link.set_megabits(8);
    let small = async {
        while link.uploaded() < 48 * MB as u64 {
            let key = link.uploaded().to_string();
            let put = store.put_if_absent(&key, vec![0; 4000]).await;
            assert!(matches!(put, Ok(PutOutcome::Done { .. })), "{put:?}");
            assert!(store.get(&key, MB).await.expect("read").is_some());
        }
    };
    tokio::select! {
        () = small => {}
        ended = upload("save") => panic!("{ended:?}"),
        ended = upload("export") => panic!("{ended:?}"),
        ended = store.download("source", &copy) => panic!("{ended:?}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn saves_go_on_during_an_export() {
    let (cluster, links) = filled(3, &[NO_TESTS], 0, 2).await;
    let most = || links.iter().map(Link::uploaded).max();
    // Each agent's check of large transfers sends 2 MB.
    let is_exporting = async |_: &Cluster| most().filter(|it| *it > 4 * MB as u64);
    cluster.until("an export runs", is_exporting).await.expect("in time");
    let mut etcd = connect_patiently(&cluster.hosts[0].client_url).await.expect("etcd answers");
    for _ in 0..2 {
        let done = etcd.put("next", "", None).await.expect("written");
        let revision = done.header().expect("a header").revision();
        until_prints(&cluster, "snapshot ls -o json", &format!("{revision:020}")).await;
    }
    let export = bucket(&cluster).await.tail(&format!("{PREFIX}/snapshot.db"), 1).await;
    assert!(export.expect("read").is_some_and(|it| it.size < MB as u64), "it is still the old one");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_survivor_goes_first_and_uploads_after_a_power_cut() {
    let (mut cluster, links) = filled(3, &[FIRST, NO_SAVES, NO_TESTS], 8, 1).await;
    wipe(&cluster.hosts[..2]);
    cluster
        .until("all serve", async |it| it.all_serve().await.then_some(()))
        .await
        .expect("in time");
    assert_eq!(get(&cluster.hosts[0]).await, "unsaved");
    until_prints(&cluster, "status", "etcd3 has not uploaded").await;
    // The members' data is saved for a rollback, so that does not need the upload.
    let said = until_prints(&cluster, "restore --rollback --dry-run", "no write that is on").await;
    assert!(said.contains("inc/1/data") && !said.contains("verified"), "{said}");
    cluster.hosts[2].power_off().and_then(|()| cluster.hosts[2].start_agent()).expect("restarted");
    links.iter().for_each(|it| it.set_megabits(Link::FAST));
    cluster.healed(2).await.expect("it is restored");
    let stored = bucket(&cluster).await.list_stored(PREFIX).await.expect("listed");
    assert!(
        stored.iter().any(|it| it.key.contains("inc/1/data") && it.size > MB as u64),
        "{stored:?}"
    );
    let local = cluster.hosts[2].data_dir().join(".requorum/local");
    cluster
        .until("the file is deleted", async |_| (!local.exists()).then_some(()))
        .await
        .expect("in time");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_uses_the_members_if_the_source_is_lost_before_its_upload() {
    let (mut cluster, _links) = filled(3, &[FIRST, NO_SAVES, NO_TESTS], 20, 1).await;
    wipe(&cluster.hosts[..2]);
    until_prints(&cluster, "status", "etcd3 has not uploaded").await;
    cluster.hosts[2].kill_agent(); // it has the file open
    std::fs::remove_dir_all(cluster.hosts[2].data_dir().join(".requorum/local")).expect("deleted");
    cluster.hosts[2].start_agent().expect("started");
    let said = until_prints(&cluster, "restore --rollback --dry-run", "has lost this data").await;
    assert!(says(&said, "no write that is on"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_is_asked_if_all_disks_are_lost_before_the_upload() {
    let (mut cluster, links) = filled(3, &[FIRST, NO_SAVES, NO_TESTS], 8, 1).await;
    wipe(&cluster.hosts[..2]);
    until_prints(&cluster, "status", "etcd3 has not uploaded").await;
    cluster.hosts[2].kill_agent(); // it has the file open
    wipe(&cluster.hosts);
    cluster.hosts[2].start_agent().expect("started");
    links.iter().for_each(|it| it.set_megabits(Link::FAST));
    until_prints(&cluster, "status", "etcd3, the only survivor").await;
    approve(&cluster).await;
    cluster.healed(3).await.expect("it is restored");
    assert_eq!(get(&cluster.hosts[0]).await, "saved");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_question_leads_to_the_old_member_of_the_survivor() {
    let (mut cluster, _links) = failed_over().await;
    cluster.hosts[1].wipe(Wipe::Data).expect("wiped");
    let data = cluster.hosts[0].data_dir();
    for dir in ["member", ".requorum/local"] {
        std::fs::remove_dir_all(data.join(dir)).expect("deleted");
    }
    cluster.hosts.iter_mut().try_for_each(Host::start_agent).expect("started");
    until_prints(&cluster, "status", "etcd1 (if its .requorum/old is left)").await;
    let said = exits(&cluster.hosts[0], "restore --undo --dry-run", 0).await;
    let old = said.split_whitespace().find(|it| it.contains("old/inc-1-")).expect("named");
    exits(&cluster.hosts[0], &format!("restore --from {old} --because TEXT"), 0).await;
    cluster.healed(3).await.expect("it is restored");
    assert_eq!(get(&cluster.hosts[0]).await, "unsaved");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_other_site_makes_up_for_a_source_that_was_never_uploaded() {
    tokio::join!(undo_on_the_other_site(false), undo_on_the_other_site(true));
}

/// The incarnation that is set aside has no snapshot of its own.
#[tokio::test(flavor = "multi_thread")]
async fn an_undo_returns_to_the_source_if_the_survivor_was_restored_by_hand() {
    let (mut cluster, _links) = failed_over().await;
    let (first, [file, dir]) =
        (&cluster.hosts[0], ["old.db", "old"].map(|it| cluster.dir().join(it)));
    let listed = exits(first, "snapshot ls --all", 0).await;
    let key = listed.split_whitespace().find(|it| it.starts_with("inc/1/")).expect("a snapshot");
    exits(first, &format!("snapshot get {key} {}", file.display()), 0).await;
    crate::diverged::restore_into(first, &file, &dir);
    let member = first.data_dir().join("member");
    std::fs::remove_dir_all(&member).expect("deleted");
    std::fs::rename(dir.join("member"), member).expect("moved");
    cluster.hosts.iter_mut().try_for_each(Host::start_agent).expect("started");
    until_prints(&cluster, "snapshot ls --all", "salvage").await;
    until_prints(&cluster, "restore --keep etcd1 --because TEXT", "the restore is requested").await;
    cluster.healed(3).await.expect("it is restored");
    assert_eq!(get(&cluster.hosts[0]).await, "saved");
    exits(&cluster.hosts[0], "restore --undo --because TEXT", 0).await;
    cluster.healed(4).await.expect("it is undone");
    assert_eq!(get(&cluster.hosts[0]).await, "unsaved");
}

/// Leaves both nodes off. The first has gone first, and the second has all writes from before that.
async fn failed_over() -> (Cluster, Vec<Link>) {
    let (mut cluster, links) = filled(2, &[FIRST, NO_SAVES, NO_TESTS], 8, 1).await;
    until_prints(&cluster, "witness on --prefer etcd1 --same-store", "witness mode is on").await;
    cluster.until_any_site_may_fail().await.expect("in time");
    cluster.hosts[1].power_off().expect("it is off");
    until_prints(&cluster, "status", "new writes are on one disk").await;
    cluster.hosts[0].power_off().expect("it is off");
    links.iter().for_each(|it| it.set_megabits(Link::FAST));
    (cluster, links)
}

async fn undo_on_the_other_site(approves_first: bool) {
    let (mut cluster, _links) = failed_over().await;
    wipe(&cluster.hosts[..1]);
    cluster.hosts.iter_mut().try_for_each(Host::start_agent).expect("started");
    until_prints(&cluster, "status", "etcd1, the only survivor").await;
    until_prints(&cluster, "status", "etcd2 may have newer data").await;
    if approves_first {
        approve(&cluster).await;
        cluster.healed(3).await.expect("it is restored");
        assert_eq!(get(&cluster.hosts[0]).await, "saved");
    }
    exits(&cluster.hosts[1], "restore --undo --dry-run", 0).await;
    exits(&cluster.hosts[1], "restore --undo --because TEXT", 0).await;
    cluster.healed(3 + u64::from(approves_first)).await.expect("it is restored");
    assert_eq!(get(&cluster.hosts[0]).await, "unsaved");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_undo_replaces_a_request_to_restore_without_the_survivor() {
    let (mut cluster, _links) = failed_over().await;
    cluster.hosts.remove(0);
    cluster.hosts[0].start_agent().expect("started");
    until_prints(&cluster, "restore --without etcd1 --because gone --yes", "will be restored")
        .await;
    until_prints(&cluster, "status", "etcd2 may have newer data").await;
    let said = exits(&cluster.hosts[0], "restore --dry-run", 12).await;
    assert!(said.contains("APPROVAL_NEEDED") && !said.contains("NO_SNAPSHOT"), "{said}");
    assert!(said.contains("inc/1/snap/") && said.contains("at least"), "{said}");
    exits(&cluster.hosts[0], "restore --undo --dry-run", 0).await;
    exits(&cluster.hosts[0], "restore --undo --because TEXT --wait --timeout 90s", 0).await;
    assert_eq!(get(&cluster.hosts[0]).await, "unsaved");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_shows_the_local_salvage_of_a_waiting_attempt() {
    let settings = &[FIRST, NO_SAVES, NO_TESTS, ("REQUORUM_MODE", "ask")];
    let (cluster, _links) = filled(3, settings, 8, 1).await;
    wipe(&cluster.hosts[..2]);
    until_prints(&cluster, "status", "revision 23 is restored").await;
    let said = exits(&cluster.hosts[0], "restore --dry-run", 0).await;
    assert!(said.contains(&format!("{:020}", 23)) && !said.contains("verified"), "{said}");
    let said = exits(&cluster.hosts[0], "restore --from latest --because test", 0).await;
    assert!(says(&said, "the waiting restore has revision 23"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_sees_an_attestation_during_its_download() {
    let settings = &[("REQUORUM_MODE", "ask"), NO_SAVES, NO_TESTS];
    let (cluster, links) = filled(3, settings, 20, Link::FAST).await;
    exits(&cluster.hosts[0], "save", 0).await;
    links[1].set_megabits(1);
    let before = links[1].downloaded();
    let attest = async {
        let has_begun =
            async |_: &Cluster| (links[1].downloaded() > before + MB as u64 / 2).then_some(());
        cluster.until("the download has begun", has_begun).await.expect("in time");
        let gone = &cluster.hosts[2];
        gone.pause_agent().and_then(|()| gone.kill_etcd()).expect("stopped");
        wipe(&cluster.hosts[..1]);
        until_prints(&cluster, "attest etcd3 --because gone", "").await;
        gone.continue_agent().expect("continued");
        until_prints(&cluster, "restore --dry-run", "does not use the data of etcd3").await;
        links[1].set_megabits(Link::FAST);
    };
    let (said, ()) = tokio::join!(exits(&cluster.hosts[1], "restore --dry-run", 0), attest);
    assert!(says(&said, "no write that is on etcd2:"), "{said}");
    // The download may have kept this node from reading the new vote of etcd3.
    let fates =
        ["does not use the data of etcd3", "etcd3 is left out: its machine was declared gone"];
    assert!(fates.iter().any(|it| says(&said, it)), "{said}");
}
