//! Tests the client of etcd with real etcd processes.
//!
//! Needs etcd >= 3.5.10 in `REQUORUM_ETCD_DIR` (default `target/tools/etcd/bin`).

use crate::common;
use agent_host::etcd::client::EtcdClient;
use agent_ports::{
    chunk_source::SizeAndDigest,
    etcd::{Etcd as _, MemberEndpoint, StreamFacts},
};
use agent_runtime::driver::alarms::disarm;
use common::{Cluster, Member, number, run, serves, tool, wait_until};
use etcd_client::{
    AlarmAction, AlarmOptions, AlarmType, Client, GetOptions, PutOptions, Txn, TxnOp,
};
use protocol::{
    cluster::{Digest, MemberId},
    observation::{Alarm, AlarmKind, EtcdStatus, ProbeResult},
    turn::FailureKind,
};
use std::{path::Path, time::Duration};

fn adapter() -> EtcdClient {
    EtcdClient::new(Duration::from_secs(2), Duration::from_secs(2))
}

async fn status(endpoint: &MemberEndpoint) -> EtcdStatus {
    match adapter().probe(endpoint).await {
        ProbeResult::Status(status) => status,
        ProbeResult::Refused { .. } | ProbeResult::NoAnswer => {
            panic!("{endpoint:?} does not answer")
        }
    }
}

/// Takes a snapshot and writes it to a file.
async fn save_snapshot(endpoint: &MemberEndpoint, file: &Path) -> Result<StreamFacts, String> {
    let mut snapshot = adapter().snapshot(endpoint).await.map_err(|error| error.0)?;
    let mut bytes = Vec::new();
    while snapshot.next(&mut bytes).await? {}
    let whole = SizeAndDigest { size: bytes.len() as u64, sha256: Digest::of(&bytes) };
    assert_eq!(snapshot.size_and_digest(), whole);
    std::fs::write(file, bytes).expect("a snapshot file");
    Ok(snapshot.stream_facts().expect("a complete snapshot"))
}

/// The revision of a snapshot file as `etcdutl` reports it.
fn snapshot_revision(file: &Path) -> u64 {
    let status = run(tool("etcdutl").args(["snapshot", "status", "-w", "json"]).arg(file));
    number(&serde_json::from_str(&status).expect("JSON"), &["revision"])
}

async fn put(url: &str, keys: u32) -> u64 {
    let mut client = Client::connect([url], None).await.expect("a client of a running member");
    let mut revision = 0;
    for key in 0..keys {
        let answer = client.put(format!("key/{key}"), "value", None).await.expect("a put");
        revision = answer.header().expect("a header").revision();
    }
    u64::try_from(revision).expect("a revision")
}

#[tokio::test(flavor = "multi_thread")]
async fn members_serve_linearizable_reads_and_have_equal_hashes() {
    let cluster = Cluster::start(3, &[]);
    let head = put(&cluster.members[0].client, 20).await;
    let mut hashes = Vec::new();
    for member in &cluster.members {
        let endpoint = member.endpoint();
        let seen = wait_until("the member has applied all", async || {
            Some(status(&endpoint).await).filter(|seen| seen.revision == head)
        })
        .await;
        assert!(seen.linearizable, "{}", member.name);
        assert!(seen.leader.is_some() && !seen.learner && seen.alarms.is_empty());
        assert!(seen.term > 0 && seen.applied > 0);
        assert!(seen.version.starts_with("3."), "{}", seen.version);
        let check = adapter().check(&endpoint, head).await.expect("a check at the head");
        assert_eq!((check.revision, check.live_keys), (head, 20));
        assert_eq!(adapter().live_keys(&endpoint, head).await, Ok(20));
        let (revision, _, hash) = adapter().hash_kv(&endpoint, 0).await.expect("a hash");
        assert_eq!((revision, hash), (head, check.hash_kv));
        hashes.push(hash);
        assert!(
            adapter().check(&endpoint, head + 1).await.is_err(),
            "a future revision has no hash"
        );
        assert!(adapter().live_keys(&endpoint, head + 1).await.is_err(), "nor a number of keys");
    }
    assert!(hashes.windows(2).all(|pair| pair[0] == pair[1]), "{hashes:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_answers_and_gives_a_snapshot_without_a_quorum() {
    let mut cluster = Cluster::start(3, &[]);
    let head = put(&cluster.members[0].client, 5).await;
    let endpoint = cluster.members[0].endpoint();
    wait_until("the survivor has all writes", async || {
        Some(status(&endpoint).await).filter(|seen| seen.revision == head)
    })
    .await;
    cluster.members[1].kill();
    cluster.members[2].kill();

    let seen = status(&endpoint).await;
    assert!(!seen.linearizable);
    assert_eq!(seen.revision, head);
    let check = adapter().check(&endpoint, head).await.expect("its own content is readable");
    assert_eq!(check.live_keys, 5);
    assert!(
        adapter().members(&endpoint).await.is_err(),
        "without a quorum there is no member list"
    );
    assert!(adapter().compact(&endpoint, 0).await.is_err());

    let file = cluster.root.path().join("snapshot.db");
    let streamed = save_snapshot(&endpoint, &file).await.expect("a snapshot");
    assert!(streamed.applied > 0 && streamed.term > 0);
    assert_eq!((snapshot_revision(&file), streamed.revision), (head, head));
}

/// From an empty and an inline bucket to a tree with overflow pages, tombstones and reused free pages.
#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_counts_the_same_keys_as_etcd() {
    let cluster = Cluster::start(1, &[]);
    let (endpoint, file) = (cluster.members[0].endpoint(), cluster.root.path().join("snapshot.db"));
    let mut client = Client::connect([&cluster.members[0].client], None).await.expect("a client");
    let (mut random, mut most) = (fastrand::Rng::with_seed(1), 0);
    for (round, writes) in (1..).zip([0, 3, 150, 150, 150, 150, 150, 150]) {
        let lease = client.lease_grant(3600, None).await.expect("a lease").id();
        for _ in 0..writes {
            let key = format!("key/{}", random.u32(..200));
            let size = if round > 2 && random.u8(..8) == 0 { random.usize(..40_000) } else { 9 };
            let options =
                (round == 2 || random.bool()).then(|| PutOptions::new().with_lease(lease));
            client.put(key, vec![7; size], options).await.expect("a put");
            if round > 2 && random.u8(..5) == 0 {
                client.delete(format!("key/{}", random.u32(..200)), None).await.expect("a delete");
            }
        }
        if round % 3 == 0 {
            client.lease_revoke(lease).await.expect("it is revoked");
        }
        if round % 2 == 0 && round > 2 {
            adapter().compact(&endpoint, 20).await.expect("a compaction");
        }
        let all = client.get("", Some(GetOptions::new().with_all_keys())).await.expect("all keys");
        let leased = all.kvs().iter().filter(|key| key.lease() != 0).count() as u64;
        let streamed = save_snapshot(&endpoint, &file).await.expect("a snapshot");
        let counted = streamed.keys.map(|keys| (keys.live, keys.leased));
        assert_eq!(counted, Some((all.kvs().len() as u64, leased)), "round {round}");
        most = most.max(leased);
    }
    assert!(most > 50, "only {most} keys were leased");
}

/// If authentication is enabled, etcd refuses requests without a user. The answer also shows whether there is
/// a quorum, because a linearizable read is refused for the missing user only if there is one.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_needs_a_login_is_refused_and_not_silent() {
    let mut cluster = Cluster::start(3, &[]);
    cluster.members[0].enable_authentication();
    let endpoint = cluster.members[0].endpoint();
    let answer = adapter().probe(&endpoint).await;
    assert!(
        matches!(&answer, ProbeResult::Refused { why, quorum: Some(true) } if why.contains("user name")),
        "{answer:?}"
    );
    assert!(adapter().members(&endpoint).await.is_err(), "the client has no user");
    cluster.members[1].kill();
    cluster.members[2].kill();
    let answer = adapter().probe(&endpoint).await;
    assert!(matches!(answer, ProbeResult::Refused { quorum: Some(false), .. }), "{answer:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_and_a_paused_member_are_silent() {
    let mut cluster = Cluster::start(3, &[]);
    let paused = cluster.members[1].endpoint();
    cluster.members[1].pause();
    assert_eq!(adapter().probe(&paused).await, ProbeResult::NoAnswer);
    let error = adapter().members(&paused).await.expect_err("a paused process can't answer");
    assert!(error.0.contains("no answer within"), "{error}");
    cluster.members[1].kill();
    assert_eq!(adapter().probe(&paused).await, ProbeResult::NoAnswer);
    let file = cluster.root.path().join("snapshot.db");
    save_snapshot(&paused, &file).await.expect_err("the process was killed");
    assert_eq!(
        adapter().probe(&MemberEndpoint::Client("no url".into())).await,
        ProbeResult::NoAnswer
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_is_replaced_and_each_step_may_be_repeated() {
    let mut cluster = Cluster::start(3, &[]);
    let endpoint = cluster.members[0].endpoint();
    let victim = status(&cluster.members[2].endpoint()).await;
    cluster.members[2].kill();
    for _ in 0..2 {
        wait_until("the dead voter is removed", async || {
            adapter().remove(&endpoint, victim.member_id).await.ok()
        })
        .await;
    }
    assert_eq!(adapter().members(&endpoint).await.expect("a list").len(), 2);

    let voter_url = cluster.members[1].peer.clone();
    let refused = adapter().add_learner(&endpoint, &voter_url).await.expect_err("a voter is there");
    assert!(refused.0.contains("remove it first"), "{refused}");
    let peer_url = cluster.members[2].peer.clone();
    // etcd 3.5.10 to 3.5.29 refuse this until all voters have been connected for five seconds
    let id = wait_until("the learner is added", async || {
        adapter().add_learner(&endpoint, &peer_url).await.ok()
    })
    .await;
    assert_eq!(adapter().add_learner(&endpoint, &peer_url).await, Ok(id));
    let listed = adapter().members(&endpoint).await.expect("a list");
    let learner = listed.iter().find(|member| member.id == id).expect("it is listed");
    assert!(learner.learner && !learner.started && learner.peer_url == peer_url);
    assert!(listed.iter().filter(|member| member.id != id).all(|member| member.started));

    cluster.rejoin(2);
    let learner = cluster.members[2].endpoint();
    let before = wait_until("the learner has all entries", async || {
        let ProbeResult::Status(its) = adapter().probe(&learner).await else { return None };
        let has_started = adapter().members(&endpoint).await.ok()?.iter().all(|it| it.started);
        (has_started && its.applied == status(&endpoint).await.applied).then_some(its)
    })
    .await;
    adapter().commit_empty_entry(&endpoint).await.expect("etcd has a quorum");
    let after = wait_until("the learner applies the empty entry", async || {
        Some(status(&learner).await).filter(|its| its.applied > before.applied)
    })
    .await;
    assert_eq!(after.revision, before.revision);
    for _ in 0..2 {
        wait_until("the learner is promoted", async || adapter().promote(&endpoint, id).await.ok())
            .await;
    }
    let listed = adapter().members(&endpoint).await.expect("a list");
    assert!(listed.iter().all(|member| !member.learner && member.started), "{listed:?}");
    assert!(adapter().promote(&endpoint, victim.member_id).await.is_err(), "no member has this id");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_given_alarm_is_disarmed() {
    let cluster = Cluster::start(1, &[]);
    let url = cluster.members[0].client.clone();
    let endpoint = MemberEndpoint::Client(url.clone());
    let own = status(&endpoint).await.member_id;
    let mut client = Client::connect([url], None).await.expect("a client");
    for (kind, id) in
        [(AlarmType::Nospace, own.0), (AlarmType::Nospace, 7), (AlarmType::Corrupt, 0)]
    {
        let mut options = AlarmOptions::new();
        options.with_member(id);
        client.alarm(AlarmAction::Activate, kind, Some(options)).await.expect("an alarm");
    }
    let full = |id| Alarm { kind: AlarmKind::NoSpace, member: Some(id) };
    let corrupt = Alarm { kind: AlarmKind::Corrupt, member: None };
    let before = status(&endpoint).await.applied;
    adapter().commit_empty_entry(&endpoint).await.expect("alarms do not prevent it");
    let applies = async || (status(&endpoint).await.applied > before).then_some(());
    wait_until("the empty entry is applied", applies).await;
    assert_eq!(status(&endpoint).await.alarms, [full(MemberId(7)), full(own), corrupt]);
    for _ in 0..2 {
        adapter().disarm(&endpoint, &full(own)).await.expect("disarmed");
        assert_eq!(status(&endpoint).await.alarms, [full(MemberId(7)), corrupt]);
    }
    adapter().disarm(&endpoint, &corrupt).await.expect("disarmed");
    assert_eq!(status(&endpoint).await.alarms, [full(MemberId(7))]);
}

/// etcd compares its quota with the size of the file, free pages included, so a compaction alone does not
/// help.
#[tokio::test(flavor = "multi_thread")]
async fn a_full_member_accepts_writes_once_it_is_defragmented() {
    let quota = 4 << 20;
    let cluster = Cluster::start(1, &[&format!("--quota-backend-bytes={quota}")]);
    let url = cluster.members[0].client.clone();
    let endpoint = MemberEndpoint::Client(url.clone());
    let mut client = Client::connect([url], None).await.expect("a client");
    let mut writes = async || client.put("a", vec![b'v'; 100 << 10], None).await.is_ok();
    let seen = async || EtcdStatus { quota: Some(quota), ..status(&endpoint).await }; // etcd 3.5 does not report its quota
    while writes().await {}
    let full = seen().await;
    let alarm = Alarm { kind: AlarmKind::NoSpace, member: Some(full.member_id) };
    assert_eq!((full.alarms.as_slice(), full.has_room()), (&[alarm][..], Some(false)));

    adapter().compact(&endpoint, 0).await.expect("compacted");
    assert_eq!(seen().await.has_room(), Some(false));
    adapter().disarm(&endpoint, &alarm).await.expect("disarmed");
    assert!(!writes().await, "the alarm is raised again at once");
    assert_eq!(seen().await.alarms, [alarm]);

    adapter().defragment(&endpoint).await.expect("defragmented");
    assert_eq!(seen().await.has_room(), Some(true));
    adapter().disarm(&endpoint, &alarm).await.expect("disarmed");
    assert!(writes().await);
    assert!(seen().await.alarms.is_empty());
}

/// Two of three members are restored from one snapshot, and the third from another one with the same
/// revision.
#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_alarm_stays_until_all_members_hold_the_same_data() {
    let mut cluster = Cluster::start(3, &[]);
    let endpoints: Vec<MemberEndpoint> = cluster.members.iter().map(Member::endpoint).collect();
    let files = ["one", "other"].map(|name| cluster.root.path().join(name));
    for file in &files {
        let single = Cluster::start(1, &[]);
        single.members[0].put("a", &file.display().to_string());
        single.members[0].save(file);
    }
    let [one, other] = &files;
    cluster.restore(&[one, one, other]);
    for endpoint in &endpoints {
        serves(&adapter(), endpoint).await;
    }
    let bad = status(&endpoints[2]).await.member_id;
    let [first, others @ ..] = &cluster.members[..] else { panic!("three members") };
    let others: Vec<String> = others.iter().map(|member| member.client.clone()).collect();
    let mut client = Client::connect([&first.client], None).await.expect("a client");
    let mut options = AlarmOptions::new();
    options.with_member(bad.0);
    let raising = client.alarm(AlarmAction::Activate, AlarmType::Corrupt, Some(options));
    raising.await.expect("an alarm");
    let alarm = Alarm { kind: AlarmKind::Corrupt, member: Some(bad) };
    let failure =
        disarm(&adapter(), &endpoints[0], &[alarm], &others).await.expect_err("they differ");
    assert!(failure.text.contains("differs from this member's"), "{}", failure.text);
    assert_eq!(status(&endpoints[0]).await.alarms, [alarm]);
    client.put("a", "b", None).await.expect_err("no client can write");
    assert!(status(&endpoints[0]).await.linearizable, "a linearizable read still succeeds");

    let mut clone = Cluster::start(1, &[]);
    clone.restore(&[one]);
    serves(&adapter(), &clone.members[0].endpoint()).await;
    let reused = [clone.members[0].client.clone()];
    let failure = disarm(&adapter(), &endpoints[0], &[alarm], &reused)
        .await
        .expect_err("only the data is equal");
    assert!(failure.text.contains("no member of this cluster"), "{}", failure.text);

    cluster.members[2].kill();
    let failure =
        disarm(&adapter(), &endpoints[0], &[alarm], &others).await.expect_err("one is stopped");
    assert_eq!(failure.kind, FailureKind::Unavailable);
    let id = cluster.replace(2, bad, &adapter(), &endpoints[0]).await;
    wait_until("the learner is promoted", async || adapter().promote(&endpoints[0], id).await.ok())
        .await;
    wait_until("all members hold the same data", async || {
        disarm(&adapter(), &endpoints[0], &[alarm], &others).await.ok()
    })
    .await;
    assert!(status(&endpoints[0]).await.alarms.is_empty());
    client.put("a", "b", None).await.expect("clients write again");
}

#[tokio::test(flavor = "multi_thread")]
async fn history_is_compacted_and_the_file_defragmented() {
    let cluster = Cluster::start(1, &[]);
    let endpoint = cluster.members[0].endpoint();
    let head = put(&cluster.members[0].client, 30).await;
    assert_eq!(adapter().compact(&endpoint, head + 5).await, Ok(0), "there are fewer revisions");
    for _ in 0..2 {
        assert_eq!(adapter().compact(&endpoint, 10).await, Ok(head - 10));
    }
    assert!(adapter().live_keys(&endpoint, head - 11).await.is_err(), "the revision was compacted");
    assert_eq!(adapter().live_keys(&endpoint, head).await, Ok(30));
    let (_, compacted, _) = adapter().hash_kv(&endpoint, head).await.expect("a hash");
    assert_eq!(compacted, head - 10);
    adapter().defragment(&endpoint).await.expect("defragmented");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quarantined_member_is_reached_only_by_its_socket() {
    let dir = tempfile::tempdir().expect("a scratch directory");
    let socket = dir.path().join("quarantine.sock");
    let mut member = Member::new(dir.path(), "a");
    member.flags = vec![format!("--listen-client-urls=unix://{}", socket.display())];
    member.start();
    let endpoint = MemberEndpoint::Socket(socket);
    let seen = serves(&adapter(), &endpoint).await;
    let listed = adapter().members(&endpoint).await.expect("a list");
    assert_eq!(listed[0].id, seen.member_id);
    let (revision, _, _) = adapter().hash_kv(&endpoint, 0).await.expect("a hash");
    assert_eq!(revision, seen.revision);
    let file = dir.path().join("snapshot.db");
    let streamed = save_snapshot(&endpoint, &file).await.expect("a snapshot");
    assert_eq!(streamed.revision, snapshot_revision(&file));
    member.kill();
    assert_eq!(
        adapter().probe(&endpoint).await,
        ProbeResult::NoAnswer,
        "no old connection is used"
    );
}

/// `etcdutl` reads the revision from the whole file. The agent reads it from the stream, page by page.
#[tokio::test(flavor = "multi_thread")]
async fn the_revision_is_read_from_the_stream_as_etcdutl_reads_it_from_the_file() {
    let cluster = Cluster::start(1, &[]);
    let url = cluster.members[0].client.clone();
    let endpoint = MemberEndpoint::Client(url.clone());
    let mut client = Client::connect([&url], None).await.expect("a client of a running member");
    let file = cluster.root.path().join("shape.db");
    let same = async |shape: &str| {
        let streamed = save_snapshot(&endpoint, &file).await.expect("a snapshot");
        assert_eq!(streamed.revision, snapshot_revision(&file), "{shape}");
        streamed.revision
    };
    same("empty").await;
    put(&url, 3).await;
    same("a bucket that is stored inline in its parent's page").await;
    for round in 0..40_u32 {
        let puts = (0..100).map(|key| TxnOp::put(format!("{round}/{key}"), "v", None));
        client.txn(Txn::new().and_then(puts.collect::<Vec<_>>())).await.expect("a txn");
    }
    same("branches; many keys at one revision").await;
    client.delete("key/1", None).await.expect("a delete");
    let before = same("a tombstone at the end").await;
    for kilobytes in [3, 5, 70, 1_000] {
        client.put("large", vec![b'v'; kilobytes << 10], None).await.expect("a put");
        same("a last key many pages after the beginning of its leaf").await;
    }
    assert!(same("again").await > before);
    for name in (0..12).map(|n| format!("{n}-{}", "n".repeat(90))) {
        client.role_add(name.clone()).await.expect("a role");
        client.user_add(name, "secret", None).await.expect("a user");
        client.lease_grant(600, None).await.expect("a lease");
    }
    same("a root of several pages").await;
    adapter().compact(&endpoint, 0).await.expect("compacted");
    for round in 0..50_u32 {
        put(&url, 20).await;
        if round % 10 == 0 {
            same("free pages with old content").await;
        }
    }
    adapter().defragment(&endpoint).await.expect("defragmented");
    same("defragmented").await;
}
