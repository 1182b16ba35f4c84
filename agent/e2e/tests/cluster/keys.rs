//! Tests `keys` and `restore --revision` against what a real etcd returned at those revisions.

mod limits;
mod objects;
mod other_clusters;

use crate::cluster::{self, etcd_dir, program, run};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use etcd_client::{
    AlarmAction, AlarmType, Client, CompactionOptions, DeleteOptions, GetOptions, PutOptions, Txn,
    TxnOp,
};
use fastrand::Rng;
use serde_json::Value;
use sim_drill::{
    cluster::{Cluster, DrillOptions},
    host::Host,
    verdict::connect_patiently,
};
use std::{collections::BTreeMap, process::Stdio};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};

/// Keys with their values and the revisions that wrote these.
type State = BTreeMap<Vec<u8>, (Vec<u8>, i64)>;

async fn client(cluster: &Cluster) -> Client {
    connect_patiently(&cluster.hosts[0].client_url).await.expect("etcd answers")
}

/// The present revision and state.
async fn read(etcd: &mut Client) -> (i64, State) {
    let mut kv = etcd.kv_client().max_decoding_message_size(usize::MAX);
    let all = kv.get("", Some(GetOptions::new().with_all_keys())).await.expect("read");
    let state =
        all.kvs().iter().map(|it| (it.key().into(), (it.value().into(), it.mod_revision())));
    (all.header().expect("a header").revision(), state.collect())
}

/// Runs a command that must succeed. Its words are separated by spaces.
async fn ok(host: &Host, line: &str) -> String {
    let (code, text) = run(host, &Vec::from_iter(line.split(' '))).await;
    assert_eq!(code, 0, "{line}: {text}");
    text
}

async fn json(host: &Host, line: &str) -> Value {
    serde_json::from_str(&ok(host, &format!("-o json {line}")).await).expect("JSON")
}

fn state_in(document: &Value) -> State {
    let bytes = |text: &Value| STANDARD.decode(text.as_str().expect("text")).expect("base64");
    let key = |it: &Value| {
        let modified = it["modified"].as_i64().expect("a number");
        (bytes(&it["key_base64"]), (bytes(&it["value_base64"]), modified))
    };
    document["keys"].as_array().expect("a list").iter().map(key).collect()
}

/// Runs a command on a terminal, and answers its question once `meanwhile` is done. Returns the exit code.
async fn confirm_after(
    host: &Host,
    line: &str,
    meanwhile: impl Future<Output = ()>,
) -> Option<i32> {
    let mut terminal = tokio::process::Command::new("script");
    terminal.args(["-qec", &format!("{} {line}", program().display()), "/dev/null"]);
    terminal.envs(host.env()).stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
    let mut terminal = terminal.spawn().expect("util-linux has `script`");
    let mut lines = BufReader::new(terminal.stdout.take().expect("a pipe")).lines();
    while !lines.next_line().await.expect("text").expect("a question").contains("[y/N]") {}
    meanwhile.await;
    terminal.stdin.as_mut().expect("a pipe").write_all(b"y\n").await.expect("typed");
    while lines.next_line().await.expect("text").is_some() {}
    terminal.wait().await.expect("it ends").code()
}

async fn compact(etcd: &mut Client, revision: i64) {
    etcd.compact(revision, Some(CompactionOptions::new().with_physical()))
        .await
        .expect("compacted");
}

/// One write, deletion of a range, or transaction. Keys and values are any bytes, and some fill several pages.
async fn change(etcd: &mut Client, rng: &mut Rng) {
    let mut key = || [b"/k/", &[rng.choice(*b"a/\xff").expect("one"), rng.u8(..6)][..]].concat();
    let (one, other) = (key(), key());
    let length = rng.choice([0, 9, 700, 9000]).expect("one");
    let value = Vec::from_iter((0..length).map(|_| rng.u8(..)));
    let mut steps = match rng.u8(..8) {
        0 => vec![TxnOp::delete(&one[..4], Some(DeleteOptions::new().with_prefix()))],
        1 => vec![TxnOp::delete(&*one, None)],
        _ => vec![TxnOp::put(&*one, value, None)],
    };
    steps.extend((rng.bool() && one[3] != other[3]).then(|| TxnOp::put(other, "both", None)));
    etcd.txn(Txn::new().and_then(steps)).await.expect("written");
}

#[tokio::test(flavor = "multi_thread")]
async fn past_states_are_those_that_etcd_had() {
    let seed = std::env::var("KEYS_SEED").map_or(46, |text| text.parse().expect("a number"));
    let (cluster, mut rng) = (cluster::cluster().await, Rng::with_seed(seed));
    let (host, mut etcd, mut states) = (&cluster.hosts[0], client(&cluster).await, BTreeMap::new());
    let mut compacted = 1;
    for round in 0..4 {
        for _ in 0..40 {
            change(&mut etcd, &mut rng).await;
            states.extend([read(&mut etcd).await]);
        }
        if round < 3 {
            ok(host, "save").await;
            compacted = rng.i64(compacted + 1..=read(&mut etcd).await.0);
            compact(&mut etcd, compacted).await;
        }
    }
    let mut from_etcd = [0, 0];
    for revision in rng.choose_multiple(states.keys(), 24).into_iter().chain([&compacted]) {
        let listed = json(host, &format!("keys ls --values --revision {revision}")).await;
        assert!(state_in(&listed) == states[revision], "seed {seed}, revision {revision}");
        assert_eq!(listed["source"] == "etcd", *revision >= compacted, "revision {revision}");
        from_etcd[usize::from(listed["source"] == "etcd")] += 1;
    }
    assert!(from_etcd.iter().all(|count| *count > 0), "{from_etcd:?}");

    let log = json(host, "keys log --prefix /k/ --since 1h").await;
    let mut logged = log["revisions"].as_array().expect("a list").iter();
    let mut before = &State::new();
    for (revision, state) in states.iter().filter(|(revision, _)| **revision > 1) {
        let written = state.values().filter(|(_, modified)| modified == revision).count();
        let deleted = before.keys().filter(|key| !state.contains_key(*key)).count();
        let it = logged.next().expect("each revision is logged");
        let seen = serde_json::json!([it["revision"], it["written"], it["deleted"]]);
        assert_eq!(seen, serde_json::json!([revision, written, deleted]), "seed {seed}");
        before = state;
    }
    assert_eq!((logged.next(), &log["missing"]), (None, &serde_json::json!([])));

    // the second rollback goes further back than the first, into the incarnation that this has ended
    let revisions = Vec::from_iter(states.keys());
    for (inc, at) in [(2, revisions.len() - 9), (3, rng.usize(5..30))] {
        let line = format!("restore --rollback --revision {} --because test", revisions[at]);
        ok(host, &line).await;
        cluster.healed(inc).await.expect("it is restored");
        assert!(
            read(&mut client(&cluster).await).await.1 == states[revisions[at]],
            "seed {seed}: {line}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_keys_come_back_and_others_stay() {
    // A regular save might have the very revision that is restored, and then nothing would be rewound.
    let settings = &[("ETCD_MAX_REQUEST_BYTES", "262144"), ("REQUORUM_SNAPSHOT_INTERVAL", "0s")];
    let options =
        DrillOptions { settings, sealed: true, ..DrillOptions::new(etcd_dir(), program()) };
    let cluster = Cluster::start(&options).await.expect("it starts");
    cluster.ready().await.expect("it serves");
    let (host, mut etcd) = (&cluster.hosts[0], client(&cluster).await);
    // more keys and bytes than one transaction may have
    for batch in 0..30 {
        let puts =
            (0..10).map(|at| TxnOp::put(format!("/app/{batch}/{at}"), vec![7; 14_000], None));
        etcd.txn(Txn::new().and_then(Vec::from_iter(puts))).await.expect("written");
    }
    let lease = etcd.lease_grant(3600, None).await.expect("granted").id();
    etcd.put("/app/lock", "", Some(PutOptions::new().with_lease(lease))).await.expect("written");
    etcd.put("/app/mode", "old\n\u{1b}", None).await.expect("written");
    let (revision, mut wanted) = read(&mut etcd).await;
    etcd.delete("/app/", Some(DeleteOptions::new().with_prefix())).await.expect("deleted");
    etcd.lease_revoke(lease).await.expect("revoked");
    etcd.put("/app/mode", "new", None).await.expect("written");
    ok(host, "save").await;
    compact(&mut etcd, revision + 2).await;

    assert!(
        ok(host, "keys log --prefix /app/ --since 1h")
            .await
            .contains("deleted 302 keys under /app/")
    );
    assert_eq!(cluster::value_at(host, "/app/mode", revision).await, "old\n\u{1b}");
    let diff = ok(host, &format!("keys diff --prefix /app/m --revision {revision}")).await;
    assert!(diff.contains("changed  /app/mode") && !diff.contains("old"), "{diff}");
    let restore = format!("keys restore --prefix /app/ --revision {revision} --because oops");
    ok(host, &format!("{restore} --dry-run")).await;
    ok(host, &format!("{restore} --dry-run --overwrite")).await;
    assert_eq!(run(host, &Vec::from_iter(restore.split(' '))).await.0, 2, "it has to ask");
    assert_eq!(read(&mut etcd).await.0, revision + 2, "nothing was written");

    for (flags, written, exists) in
        [("", 300, Some(1)), ("", 0, Some(1)), (" --overwrite", 1, None)]
    {
        let done = json(host, &format!("{restore} --yes{flags}")).await;
        assert_eq!(
            (done["written"].as_u64(), done["skipped"]["exists"].as_u64()),
            (Some(written), exists)
        );
        assert!(
            done["skipped"]["leased"] == 1 && done["saved"].is_string() == exists.is_none(),
            "{done}"
        );
    }
    wanted.remove(&b"/app/lock"[..]);
    let values =
        |state: State| Vec::from_iter(state.into_iter().map(|(key, (value, _))| (key, value)));
    assert!(values(read(&mut etcd).await.1) == values(wanted.clone()));
    let history = ok(host, "history").await;
    assert!(
        history
            .contains(&format!("restores 300 keys under \"/app/\" from revision {revision}: oops"))
    );

    // the key of a lease that has ended would never expire
    let said = ok(host, &format!("restore --rollback --revision {revision} --because test")).await;
    assert!(said.contains("their lease had ended by then: 1"), "{said}");
    cluster.healed(2).await.expect("it is restored");
    assert!(read(&mut client(&cluster).await).await.1 == wanted);
    assert!(ok(host, "keys log --since 1h").await.contains("a restore skips this many"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rollback_to_a_revision_that_no_snapshot_has_needs_no_quorum() {
    let mut cluster = cluster::cluster().await;
    cluster::put(&cluster.hosts[0], "saved").await;
    ok(&cluster.hosts[0], "save").await;
    for host in &mut cluster.hosts {
        host.kill_agent();
        host.set("REQUORUM_SNAPSHOT_INTERVAL", "0s");
        host.set("ETCDADM_CLUSTER_FAILURE_PERIOD_LIMIT", "600"); // only the request begins an attempt
        host.start_agent().expect("it starts");
    }
    cluster.healed(1).await.expect("the agents run");
    let mut etcd = client(&cluster).await;
    etcd.put("key", "wanted", None).await.expect("written");
    let (revision, wanted) = read(&mut etcd).await;
    etcd.put("key", "later", None).await.expect("written");
    let rollback = format!("restore --rollback --revision {revision}");
    let is_planned = async |it: &Cluster| {
        let words = Vec::from_iter(rollback.split(' ').chain(["--dry-run"]));
        Some(run(&it.hosts[0], &words).await).filter(|(code, _)| *code == 0)
    };
    let (_, plan) =
        cluster.until("the new agents have voted", is_planned).await.expect("they have");
    assert!(plan.contains(&format!("{revision}, from a snapshot that is saved first")), "{plan}");
    for written in 2..5 {
        etcd.put("key", "later", None).await.expect("written");
        let plan = json(&cluster.hosts[0], "restore --rollback --from latest --dry-run").await;
        let reached = plan["revision"].as_i64().zip(plan["revisions_lost"].as_i64());
        assert_eq!(reached.map(|(saved, lost)| saved + lost), Some(revision + written), "{plan}");
    }

    cluster.hosts[1..].iter().try_for_each(Host::pause_etcd).expect("they pause");
    ok(&cluster.hosts[0], &format!("{rollback} --because test --wait")).await;
    cluster.healed(2).await.expect("the last member has left its quarantine");
    assert!(read(&mut client(&cluster).await).await.1 == wanted);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revision_that_no_source_has_is_not_replaced_by_another() {
    let mut cluster = cluster::cluster().await;
    let mut etcd = client(&cluster).await;
    etcd.put("key", "first", None).await.expect("written");
    ok(&cluster.hosts[0], "save").await;
    // without agents no snapshot is saved meanwhile
    cluster.hosts.iter_mut().for_each(Host::kill_agent);
    let (host, (saved, _)) = (&cluster.hosts[0], read(&mut etcd).await);
    for value in ["second", "third", "fourth"] {
        etcd.put("key", value, None).await.expect("written");
    }
    compact(&mut etcd, saved + 3).await;
    let (code, said) =
        run(host, &["keys", "get", "key", "--revision", &(saved + 1).to_string()]).await;
    let nearest = format!("are {saved} before it and {} after it", saved + 3);
    assert!(code == 10 && said.contains(&nearest), "{code}: {said}");
    let said = ok(host, "keys get key --at 0s").await;
    assert!(said.starts_with("first") && said.contains(&format!("is {saved},")), "{said}");
    assert_eq!(
        json(host, "keys log").await["missing"],
        serde_json::json!([[saved + 1, saved + 3]])
    );
    assert_eq!(run(host, &["keys", "ls", "--at", "2001-01-01T00:00:00Z"]).await.0, 10);
    for verb in ["keys ls", "restore --rollback --dry-run", "restore --rollback --because test"] {
        let said = cluster::exits(host, &format!("{verb} --from 2026-01-31T12:00:00Z"), 10).await;
        assert!(said.contains("use --at"), "{said}");
    }

    // each compaction causes another snapshot of the last revision, and only the first has the one before it
    for round in 0..4 {
        etcd.put("key", format!("round {round}"), None).await.expect("written");
        let (before, _) = read(&mut etcd).await;
        etcd.delete("key", None).await.expect("deleted");
        ok(host, "save").await;
        compact(&mut etcd, before + 1).await;
        ok(host, "save").await;
        assert_eq!(cluster::value_at(host, "key", before).await, format!("round {round}"));
    }
    for other in ["--without etcd2 --because x", "--new-cluster --from file"] {
        let line = format!("restore --revision {saved} {other}");
        assert_eq!(run(host, &Vec::from_iter(line.split(' '))).await.0, 2, "{line}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_changes_after_the_question_is_kept_and_a_stopped_run_can_be_repeated() {
    let cluster = cluster::cluster().await;
    let (host, mut etcd) = (&cluster.hosts[0], client(&cluster).await);
    for key in ["/app/a", "/app/b", "/app/c"] {
        etcd.put(key, "old", None).await.expect("written");
    }
    let (revision, _) = read(&mut etcd).await;
    etcd.delete("/app/", Some(DeleteOptions::new().with_prefix())).await.expect("deleted");
    let restore = format!("keys restore --prefix /app/ --revision {revision} --because oops");

    // etcd accepts no writes while it has this alarm
    cluster.hosts.iter().try_for_each(Host::pause_agent).expect("they would disarm it");
    etcd.alarm(AlarmAction::Activate, AlarmType::Nospace, None).await.expect("raised");
    let (code, said) = run(host, &Vec::from_iter(restore.split(' ').chain(["--yes"]))).await;
    assert!(code == 19 && said.contains("writing stopped at /app/a"), "{code}: {said}");
    etcd.alarm(AlarmAction::Deactivate, AlarmType::Nospace, None).await.expect("disarmed");

    let meanwhile = async { drop(etcd.put("/app/b", "new", None).await.expect("written")) };
    assert_eq!(confirm_after(host, &restore, meanwhile).await, Some(0));
    let values = read(&mut etcd).await.1.into_values().map(|(value, _)| value);
    assert_eq!(Vec::from_iter(values), [b"old", b"new", b"old"]);
}
