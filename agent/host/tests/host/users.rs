//! Tests the client of etcd with authentication by password: what the user may do, how often the password is
//! checked, and what happens when tokens are lost or there is no quorum.

use crate::common;
use agent_host::etcd::client::{EtcdClient, User};
use agent_ports::{
    etcd::{Etcd as _, MemberEndpoint},
    keys::{KeySelection, KeyWrite},
};
use common::{Cluster, http_get, serves, wait_until};
use etcd_client::{Client, ConnectOptions};
use protocol::observation::{EtcdStatus, ProbeResult, probes::MemberHeader};
use std::{path::Path, time::Duration};

/// A login waits for a synced write, which takes seconds on a busy machine.
fn client_for(name: &str, password: &str) -> EtcdClient {
    client_with_timeout(name, password, Duration::from_secs(20))
}

fn client_with_timeout(name: &str, password: &str, timeout: Duration) -> EtcdClient {
    let user = User { name: name.to_owned(), password: password.to_owned() };
    EtcdClient::new(timeout, timeout).with_user(Some(user))
}

async fn status(client: &EtcdClient, endpoint: &MemberEndpoint) -> Option<EtcdStatus> {
    match client.probe(endpoint).await {
        ProbeResult::Status(status) => Some(status),
        ProbeResult::Refused { .. } | ProbeResult::NoAnswer => None,
    }
}

/// How many passwords this member has checked, by its own metrics.
fn passwords_seen(url: &str) -> u32 {
    let text = http_get(url, "/metrics");
    assert!(text.contains("grpc_server_handled_total{"), "it counts calls: {text}");
    let counts = text.lines().filter(|line| {
        line.starts_with("grpc_server_handled_total{") && line.contains("\"Authenticate\"")
    });
    counts.filter_map(|line| line.rsplit(' ').next()?.parse::<u32>().ok()).sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_password_permits_all_requests_and_is_checked_once() {
    // Without a quorum, requests end only with their timeout.
    let client_for = |name, password| client_with_timeout(name, password, Duration::from_secs(2));
    let mut cluster = Cluster::start(3, &[]);
    let url = cluster.members[0].client.clone();
    let (endpoint, root) = (cluster.members[0].endpoint(), client_for("root", "secret"));
    assert!(status(&root, &endpoint).await.expect("no user is needed yet").linearizable);
    assert_eq!(passwords_seen(&url), 0, "authentication is disabled");

    cluster.members[0].put("a", "b");
    cluster.members[0].enable_authentication();
    for _ in 0..5 {
        assert!(status(&root, &endpoint).await.expect("root may ask").linearizable);
    }
    let head = status(&root, &endpoint).await.expect("root may ask").revision;
    assert_eq!(root.live_keys(&endpoint, head).await, Ok(1));
    root.hash_kv(&endpoint, head).await.expect("root may ask for it");
    assert_eq!(root.members(&endpoint).await.expect("root may ask for them").len(), 3);
    let snapshot = async || {
        let mut snapshot = root.snapshot(&endpoint).await.expect("root may take one");
        let mut bytes = Vec::new();
        while snapshot.next(&mut bytes).await.expect("a complete snapshot") {}
        snapshot.stream_facts().expect("a complete snapshot").revision
    };
    assert_eq!(snapshot().await, head);
    assert_eq!(passwords_seen(&url), 1, "the token is reused");

    cluster.members[0].start();
    serves(&root, &endpoint).await;
    let before = passwords_seen(&url);
    assert!(status(&root, &endpoint).await.is_some());
    assert_eq!(passwords_seen(&url), before);

    cluster.members[1].kill();
    cluster.members[2].kill();
    let alone = status(&root, &endpoint).await.expect("the token is valid without a quorum");
    assert!(!alone.linearizable);
    assert_eq!(snapshot().await, head);
    // etcd gives no new token without a quorum. That must not look as if a quorum existed
    let answer = client_for("root", "secret").probe(&endpoint).await;
    let ProbeResult::Refused { why, quorum: Some(false) } = answer else { panic!("{answer:?}") };
    let late = client_for("root", "secret");
    let header = MemberHeader::new(alone.cluster_id, alone.member_id, head);
    assert_eq!(late.header(&endpoint).await, Some(header), "it still tells who it is");
    let (keys, count) = tokio::join!(late.keys(&endpoint), late.live_keys(&endpoint, head));
    for why in [why, keys.err().expect("it has no token").0, count.expect_err("no token").0] {
        assert!(why.contains("login of ETCDCTL_USER root was not completed"), "{why}");
    }
    assert!(root.keys(&endpoint).await.is_ok());
}

/// The flag with which etcd signs its tokens (JWT) with this key. By default tokens are random letters.
fn signed(dir: &Path, key: &str) -> String {
    let file = dir.join(key);
    std::fs::write(&file, key.repeat(8)).expect("a key");
    format!("--auth-token=jwt,sign-method=HS256,ttl=1h,priv-key={}", file.display())
}

/// A member with authentication, and a client that has a token. There were many writes before.
async fn logged_in(flags: &[String]) -> (Cluster, MemberEndpoint, EtcdClient) {
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let cluster = Cluster::start(1, &flags);
    let member = &cluster.members[0];
    let mut writer = Client::connect([&member.client], None).await.expect("a client");
    for _ in 0..100 {
        writer.put("a", "b", None).await.expect("a put");
    }
    member.enable_authentication();
    let (endpoint, root) = (member.endpoint(), client_for("root", "secret"));
    assert!(status(&root, &endpoint).await.expect("root may ask").linearizable);
    (cluster, endpoint, root)
}

/// A command keeps its connection while it waits for an operator's answer.
#[tokio::test(flavor = "multi_thread")]
async fn an_open_connection_logs_in_again() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    for flags in [Vec::new(), vec![signed(dir.path(), "first")]] {
        let (cluster, endpoint, root) = logged_in(&flags).await;
        let url = &cluster.members[0].client;
        // etcd forgets a simple token as at its expiry, and refuses a signed one as too old
        let end_tokens = || {
            for change in ["disable", "enable"] {
                // The login counts as dialing, and checking a password is slow on a busy machine.
                let words = ["--dial-timeout=20s", "--user=root:secret", "auth", change];
                common::etcdctl_ok(url, &words);
            }
        };
        let (keys, all) = (root.keys(&endpoint).await.expect("root may"), KeySelection::below(b""));
        end_tokens();
        assert_eq!(keys.revisions(&all).await.expect("read"), 1..=101);
        end_tokens();
        let write = KeyWrite { key: b"new".into(), value: b"1".into(), over: 0 };
        assert!(keys.write(&[write]).await.expect("written"));
        end_tokens();
        assert_eq!(keys.changes(&all, 102..=102).await.expect("watched").len(), 1);
        let before = passwords_seen(url);
        keys.revisions(&all).await.expect("read");
        assert_eq!(passwords_seen(url), before, "the new token is kept");
    }
}

async fn snapshot_to(file: &Path, client: &EtcdClient, endpoint: &MemberEndpoint) {
    let mut snapshot = client.snapshot(endpoint).await.expect("root may take one");
    let mut bytes = Vec::new();
    while snapshot.next(&mut bytes).await.expect("a complete snapshot") {}
    std::fs::write(file, bytes).expect("a snapshot file");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_tells_who_could_log_in_after_its_restore() {
    let (cluster, endpoint, root) = logged_in(&[]).await;
    let options = ConnectOptions::new().with_user("root", "secret");
    let mut admin =
        Client::connect([&cluster.members[0].client], Some(options)).await.expect("root");
    admin.user_add("reader", "secret", None).await.expect("a user");
    let file = cluster.root.path().join("snapshot.db");
    snapshot_to(&file, &root, &endpoint).await;
    assert_eq!(root.refusal_after_restore(&file).await, Ok(None));
    let others = [
        (client_for("root", "changed"), "a different password"),
        (client_for("reader", "secret"), "no user reader with the role root"),
        (client_for("later", "secret"), "no user later"),
        (client_for("", "").with_user(None), "authentication enabled"),
    ];
    for (client, cause) in &others {
        let refusal = client.refusal_after_restore(&file).await.expect("it is read");
        assert!(refusal.is_some_and(|why| why.contains(cause)), "{cause}");
    }
    admin.auth_disable().await.expect("root may");
    snapshot_to(&file, &root, &endpoint).await;
    for (client, _) in &others {
        assert_eq!(client.refusal_after_restore(&file).await, Ok(None));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refusal_by_another_cluster_does_not_end_the_login() {
    let (_own, endpoint, root) = logged_in(&[]).await;
    let other = Cluster::start(1, &[]);
    let other = &other.members[0];
    other.enable_authentication();
    let options = ConnectOptions::new().with_user("root", "secret");
    let mut admin = Client::connect([&other.client], Some(options)).await.expect("root");
    admin.user_change_password("root", "another").await.expect("changed");
    assert!(root.live_keys(&other.endpoint(), 1).await.is_err());
    assert_eq!(root.live_keys(&endpoint, 2).await, Ok(1));
}

/// After a restore the old token is refused. The error depends on the kind of token and on whether users were
/// changed since the snapshot was taken.
#[tokio::test(flavor = "multi_thread")]
async fn a_client_logs_in_again_after_a_restore() {
    let keys = tempfile::tempdir().expect("a temporary directory");
    for flags in [Vec::new(), vec![signed(keys.path(), "first")]] {
        for users_change in [false, true] {
            let (mut cluster, endpoint, root) = logged_in(&flags).await;
            let file = cluster.root.path().join("snapshot.db");
            snapshot_to(&file, &root, &endpoint).await;
            if users_change {
                let url = &cluster.members[0].client;
                let options = ConnectOptions::new().with_user("root", "secret");
                let mut admin = Client::connect([url], Some(options)).await.expect("root");
                admin.user_add("another", "secret", None).await.expect("a user");
                assert!(status(&root, &endpoint).await.expect("root may ask").linearizable);
            }
            cluster.restore(&[&file]);
            serves(&root, &endpoint).await;
            snapshot_to(&file, &root, &endpoint).await;
        }
    }
}

/// If a password was changed after the snapshot was taken, its user gets no token after the restore. The old
/// token must not make the restored cluster look like one without a quorum.
#[tokio::test(flavor = "multi_thread")]
async fn an_old_token_does_not_hide_a_quorum() {
    let keys = tempfile::tempdir().expect("a temporary directory");
    for flags in [Vec::new(), vec![signed(keys.path(), "first")]] {
        let (mut cluster, endpoint, root) = logged_in(&flags).await;
        let file = cluster.root.path().join("snapshot.db");
        snapshot_to(&file, &root, &endpoint).await;
        let url = &cluster.members[0].client;
        let options = ConnectOptions::new().with_user("root", "secret");
        let mut admin = Client::connect([url], Some(options)).await.expect("root");
        admin.user_change_password("root", "renewed").await.expect("another password");
        let renewed = client_for("root", "renewed");
        assert!(status(&renewed, &endpoint).await.expect("root may ask").linearizable);
        cluster.restore(&[&file]);
        serves(&root, &endpoint).await;
        let answer = renewed.probe(&endpoint).await;
        assert!(matches!(answer, ProbeResult::Refused { quorum: Some(true), .. }), "{answer:?}");
    }
}

/// The token was given by a cluster with another signing key or none.
#[tokio::test(flavor = "multi_thread")]
async fn a_client_logs_in_again_if_another_cluster_answers() {
    let keys = tempfile::tempdir().expect("a temporary directory");
    let kinds =
        [Vec::new(), vec![signed(keys.path(), "first")], vec![signed(keys.path(), "second")]];
    let mut clusters = Vec::new();
    for flags in &kinds {
        clusters.push(logged_in(flags).await);
    }
    for (_, _, client) in &clusters {
        for (_, endpoint, _) in &clusters {
            serves(client, endpoint).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_password_is_refused_and_checked_once() {
    let cluster = Cluster::start(1, &[]);
    let member = &cluster.members[0];
    member.enable_authentication();
    let (endpoint, wrong) = (member.endpoint(), client_for("root", "mistyped"));
    for _ in 0..5 {
        let answer = wrong.probe(&endpoint).await;
        let ProbeResult::Refused { why, quorum: Some(true) } = &answer else {
            panic!("it does not show that there is a quorum: {answer:?}");
        };
        assert!(why.contains("invalid user ID or password") && why.contains("root"), "{why}");
        assert!(!format!("{answer:?}{wrong:?}").contains("mistyped"), "{answer:?}");
    }
    assert!(wrong.live_keys(&endpoint, 1).await.is_err());
    assert_eq!(passwords_seen(&member.client), 1, "each check of a password costs etcd much time");
    assert!(status(&client_for("root", "secret"), &endpoint).await.is_some());
}

/// A learner checks no passwords. This must not count as a hidden quorum, because then the learner would not
/// count as running, and only a running one is promoted (`protocol/src/coordinator/replace`).
#[tokio::test(flavor = "multi_thread")]
async fn a_member_is_replaced_with_authentication_enabled() {
    let mut cluster = Cluster::start(3, &[]);
    cluster.members[0].enable_authentication();
    let (endpoint, root) = (cluster.members[0].endpoint(), client_for("root", "secret"));
    let replaced = cluster.members[2].endpoint();
    let dead = status(&root, &replaced).await.expect("root may ask").member_id;
    let id = cluster.replace(2, dead, &root, &endpoint).await;
    let of_learner = client_for("root", "secret");
    let answer = wait_until("the learner asks for users", async || {
        let answer = of_learner.probe(&replaced).await;
        Some(answer).filter(|answer| matches!(answer, ProbeResult::Refused { .. }))
    })
    .await;
    assert_eq!(answer.why_quorum_is_unknown(), None, "{answer:?}");
    wait_until("the learner is promoted", async || root.promote(&endpoint, id).await.ok()).await;
    serves(&of_learner, &replaced).await;
}
