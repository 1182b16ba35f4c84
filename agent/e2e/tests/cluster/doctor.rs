//! Runs `requorum doctor` on a machine of a real cluster: with its agent, without it, and with one fault at a
//! time.

use crate::cluster;
use sim_stores::{front, moto, stores::Client, trouble::until};
pub(crate) mod protection;
mod unlisted;

use agent_aws::aws::{AwsOverrides, clients};
use aws_sdk_s3::types::{
    BucketLifecycleConfiguration, BucketVersioningStatus, ExpirationStatus, LifecycleExpiration,
    LifecycleRule, LifecycleRuleFilter, NoncurrentVersionExpiration, Tag, Transition,
    TransitionStorageClass, VersioningConfiguration,
};
use etcd_client::{AlarmAction, AlarmType, Client as Etcd};
use front::{Front, Message};
use serde_json::{Value, json};
use sim_drill::{
    cluster::{Cluster, free_ips},
    host::Host,
};
use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::{PermissionsExt as _, chown},
    path::{Path, PathBuf},
    time::Duration,
};

/// For each check: the outcome and the text.
type Findings = BTreeMap<String, (String, String)>;

async fn run_doctor(host: &Host) -> (i32, Findings) {
    let output = host.run(&["doctor", "-o", "json"]).await.expect("the program runs");
    let document: Value = serde_json::from_slice(&output.stdout).expect("a document");
    assert_eq!(document["schema"], "requorum.doctor/1");
    let text = |finding: &Value, field: &str| finding[field].as_str().unwrap_or("-").to_owned();
    let findings = document["findings"].as_array().expect("findings").iter().map(|finding| {
        let message = ["says", "because", "next"].map(|field| text(finding, field)).join(" | ");
        (text(finding, "what"), (text(finding, "outcome"), message))
    });
    (output.status.code().expect("it ended by itself"), findings.collect())
}

/// The checks whose outcome is not `ok`.
fn not_ok(findings: &Findings) -> Vec<(&str, &str)> {
    let not_ok = findings.iter().filter(|(_, (outcome, _))| outcome != "ok");
    not_ok.map(|(what, (outcome, _))| (what.as_str(), outcome.as_str())).collect()
}

/// The hosts of a drill have only one disk, and its bucket has no versions.
const EXPECTED_WARNINGS: [(&str, &str); 2] = [("memory", "warning"), ("versions", "warning")];

const WITHOUT_AGENT: [(&str, &str); 3] =
    [("agent", "warning"), EXPECTED_WARNINGS[0], EXPECTED_WARNINGS[1]];

/// The checks that the first release's policy does not allow, and what they need.
const OPTIONAL: [(&str, &str); 2] =
    [("lifecycle", "s3:GetLifecycleConfiguration"), ("table", "dynamodb:DescribeTable")];

fn files(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).expect("a directory").map(|entry| entry.expect("one").path());
    let mut all: Vec<PathBuf> = entries.collect();
    all.sort();
    all
}

async fn leaves_nothing_without_an_agent(cluster: &mut Cluster) {
    cluster.hosts[0].kill_agent();
    let before = (files(&cluster.hosts[0].data_dir()), files(&cluster.hosts[0].state_dir()));
    let of_killed_agent = cluster.stores.objects.uploads("requorum");
    let (code, findings) = run_doctor(&cluster.hosts[0]).await;
    assert_eq!(
        (code, not_ok(&findings)),
        (22, WITHOUT_AGENT.to_vec()),
        "without an agent: {findings:#?}"
    );
    let after = (files(&cluster.hosts[0].data_dir()), files(&cluster.hosts[0].state_dir()));
    assert_eq!(before, after, "doctor changed files of this machine");
    // The other agents begin and end uploads of their own.
    let have_ended = async |it: &Cluster| {
        it.stores
            .objects
            .uploads("requorum")
            .iter()
            .all(|key| of_killed_agent.contains(key))
            .then_some(())
    };
    cluster.until("doctor has left no upload", have_ended).await.expect("in time");
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_each_fault() {
    let _alone = protection::ADDRESSES.lock().await;
    let mut cluster = cluster::cluster().await;
    protection::all_report(&cluster, None).await;
    let (code, findings) = run_doctor(&cluster.hosts[0]).await;
    assert_eq!(
        (code, not_ok(&findings)),
        (22, EXPECTED_WARNINGS.to_vec()),
        "beside an agent: {findings:#?}"
    );

    for (what, action) in OPTIONAL {
        assert!(findings[what].1.contains(action), "{findings:#?}");
    }

    leaves_nothing_without_an_agent(&mut cluster).await;

    let empty = tempfile::tempdir().expect("a directory that etcd does not use");
    let empty = empty.path().to_str().expect("a plain path");
    for (name, value, what, word) in [
        ("ETCD_DATA_DIR", empty, "etcd", "set ETCD_DATA_DIR"),
        ("REQUORUM_TABLE", "another", "table", "requorum create-table"),
        ("ETCDADM_CLUSTER_SNAPSHOTS_S3_URI", "s3://another/drill", "bucket", "does not exist"),
        ("AWS_SECRET_ACCESS_KEY", "wrong", "listing", "s3:ListBucket"),
        ("AWS_REGION", "", "aws", "AWS_REGION"),
        ("REQUORUM_ETCD_DIR", "/nonexistent", "tools", "3.5.13"),
        ("REQUORUM_HOLD", "fencing", "settings", "would hang"),
        ("REQUORUM_TABEL", "x", "settings", "REQUORUM_TABLE"),
    ] {
        // a role for one table and one bucket gets the same error whether others exist or not
        let who = if matches!(what, "table" | "bucket") { Client::Owner } else { Client::Node };
        let keys = cluster.stores.env(who);
        let host = &mut cluster.hosts[0];
        for key in ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"] {
            host.set(key, &keys[key]);
        }
        let usual = host.env().get(name).cloned();
        host.set(name, value);
        if value.is_empty() {
            host.unset(name);
        }
        let (code, findings) = run_doctor(host).await;
        let (outcome, text) = &findings[what];
        assert_eq!((code, outcome.as_str()), (24, "failure"), "{name}={value}: {findings:#?}");
        assert!(text.contains(word), "{name}={value}: {text}");
        match usual {
            Some(usual) => host.set(name, &usual),
            None => host.unset(name),
        }
    }
    s3_has_keys_of_its_own(&mut cluster.hosts[0]).await;
    an_old_etcd_is_refused(&mut cluster.hosts[0]).await;
    foreign_owner_of_the_data_is_reported(&cluster.hosts[0]).await;
    an_alarm_is_reported(&mut cluster.hosts).await;

    cluster.stores.objects.cut(true);
    cluster.hosts[0].kill_etcd().expect("killed");
    let (code, findings) = run_doctor(&cluster.hosts[0]).await;
    let unseen: Vec<&str> = not_ok(&findings)
        .iter()
        .filter(|(_, it)| *it == "unknown")
        .map(|(what, _)| *what)
        .collect();
    assert_eq!(code, 23, "no answer is neither a failure nor ok: {findings:#?}");
    assert_eq!(
        unseen,
        ["bucket", "etcd", "listing", "snapshots", "transfers", "uploads", "versions"]
    );
}

/// A slow disk stalls etcd. An agent asks again, but a command has one answer to go by.
#[tokio::test(flavor = "multi_thread")]
async fn commands_wait_for_an_etcd_that_stalls() {
    const STALL: Duration = Duration::from_secs(1);
    let _alone = protection::ADDRESSES.lock().await;
    let cluster = cluster::cluster().await;
    let host = &cluster.hosts[0];
    for verb in ["doctor", "check"] {
        host.pause_etcd().expect("paused");
        let stall = async {
            tokio::time::sleep(STALL).await;
            host.resume_etcd().expect("resumed");
        };
        let words = [verb, "-o", "json"];
        let ((_, printed), ()) = tokio::join!(cluster::run(host, &words), stall);
        let document = serde_json::Deserializer::from_str(&printed).into_iter::<Value>().next();
        let document = document.expect("a document").expect("valid JSON");
        let answered = match verb {
            "doctor" => document["verdict"] == "warning",
            _ => document["members"][0]["answers"] == true,
        };
        assert!(answered, "{verb}: {printed}");
    }
}

async fn an_alarm_is_reported(hosts: &mut [Host]) {
    hosts.iter_mut().for_each(Host::kill_agent); // they would disarm it
    let mut etcd = Etcd::connect([&hosts[0].client_url.url], None).await.expect("a client");
    let raise = async || Ok(etcd.alarm(AlarmAction::Activate, AlarmType::Nospace, None).await.ok());
    until("the alarm is raised", Duration::from_secs(120), raise).await.expect("etcd has a quorum");
    let (code, findings) = run_doctor(&hosts[0]).await;
    let (outcome, text) = &findings["etcd"];
    assert_eq!((code, outcome.as_str()), (22, "warning"), "{findings:#?}");
    assert!(text.contains("NOSPACE") && text.contains("requorum compact"), "{text}");
}

/// DynamoDB gets the keys of the operator, whose policy is the present one. S3 would refuse them with this secret.
async fn s3_has_keys_of_its_own(host: &mut Host) {
    let usual = host.env().clone();
    for name in ["ACCESS_KEY_ID", "SECRET_ACCESS_KEY"] {
        host.set(&format!("REQUORUM_S3_{name}"), &usual[&format!("AWS_{name}")]);
    }
    host.set("AWS_ACCESS_KEY_ID", "operator");
    let (code, findings) = run_doctor(host).await;
    assert_eq!((code, not_ok(&findings)), (22, WITHOUT_AGENT.to_vec()), "{findings:#?}");
    assert!(!findings["table"].1.contains("not checked"), "{findings:#?}");
    let shown = host.run(&["config", "show"]).await.expect("the program runs").stdout;
    let shown = String::from_utf8_lossy(&shown);
    assert!(shown.contains("REQUORUM_S3_SECRET") && !shown.contains("-secret"), "{shown}");
    host.set("AWS_ACCESS_KEY_ID", &usual["AWS_ACCESS_KEY_ID"]);
}

/// A machine without etcd, whose stores are moto's.
fn host_of_moto(dir: &Path, url: &str) -> Host {
    let ip = free_ips(1).expect("an address")[0].to_string();
    let env = [
        ("AWS_ENDPOINT_URL", url),
        ("AWS_REGION", "us-east-1"),
        ("AWS_ACCESS_KEY_ID", "any"),
        ("AWS_SECRET_ACCESS_KEY", "any"),
        ("AWS_EC2_METADATA_DISABLED", "true"),
        ("ETCD_INITIAL_CLUSTER", &format!("a=http://{ip}:2380")),
        ("ETCDADM_CLUSTER_SNAPSHOTS_S3_URI", "s3://bucket/etcd/one"),
    ];
    let env = env.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    Host::new("a".into(), &ip, dir.to_owned(), cluster::program(), env).expect("its directories")
}

/// moto has no global tables.
fn add_replicas(tables: &Front, regions: &'static [&str]) {
    tables.answer(move |request, pass| {
        let answer = pass();
        let mut body: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
        let describes =
            request.header("x-amz-target").is_some_and(|it| it.ends_with("DescribeTable"));
        let Some(table) = body.get_mut("Table").filter(|_| describes) else { return answer };
        table["GlobalTableVersion"] = "2019.11.21".into();
        table["Replicas"] = regions.iter().map(|region| json!({"RegionName": region})).collect();
        Message::answer(200, &body.to_string())
    });
}

fn lifecycle_rules() -> BucketLifecycleConfiguration {
    let rule = |id: &str, prefix: &str| {
        let filter = LifecycleRuleFilter::builder().prefix(prefix).build();
        LifecycleRule::builder().id(id).status(ExpirationStatus::Enabled).filter(filter)
    };
    let expires =
        |id, prefix| rule(id, prefix).expiration(LifecycleExpiration::builder().days(30).build());
    let moves = |id, class| {
        rule(id, "").transitions(Transition::builder().days(90).storage_class(class).build())
    };
    let tag = Tag::builder().key("kind").value("log").build().expect("a tag");
    let markers = LifecycleExpiration::builder().expired_object_delete_marker(true).build();
    let rules = [
        expires("above", "etcd/"),
        expires("below", "etcd/one/requorum/u/inc"),
        moves("cold", TransitionStorageClass::Glacier),
        expires("harmless beside", "etcd/two"),
        expires("harmless off", "").status(ExpirationStatus::Disabled),
        expires("harmless tagged", "").filter(LifecycleRuleFilter::builder().tag(tag).build()),
        rule("harmless markers", "").expiration(markers),
        moves("harmless cheaper", TransitionStorageClass::StandardIa),
    ];
    let rules = rules.map(|rule| rule.build().expect("a rule")).into();
    BucketLifecycleConfiguration::builder().set_rules(Some(rules)).build().expect("rules")
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs moto"]
async fn lifecycle_rules_are_named_and_a_global_table_is_refused() {
    let (_moto, url) = moto::Moto::start();
    let settings = AwsOverrides {
        region: Some("us-east-1".into()),
        s3_endpoint: Some(url.clone()),
        credentials: Some(("any".into(), "any".into())),
        ..AwsOverrides::default()
    };
    let owner = clients(&settings).await.expect("a region is set");
    owner.s3.create_bucket().bucket("bucket").send().await.expect("a bucket");
    let dir = tempfile::tempdir().expect("a scratch directory");
    let mut host = host_of_moto(dir.path(), &url);
    let code = async |host: &Host, verb| {
        let words = [verb];
        let ended = tokio::time::timeout(Duration::from_secs(120), host.run(&words)).await;
        ended.expect("it ends").expect("it runs").status.code()
    };

    // an earlier cluster of this machine had its lock table in DynamoDB
    let copy = r#"{"v": 1, "uid": "earlier", "seats": 1}"#;
    fs::write(host.state_dir().join("cluster.json"), copy).expect("written");
    let printed = host.run(&["create-table"]).await.expect("it runs").stdout;
    assert!(String::from_utf8_lossy(&printed).contains("no table is needed"));

    let tables = Front::start(url).await;
    add_replicas(&tables, &["us-east-1"]);
    host.set("AWS_ENDPOINT_URL_DYNAMODB", &tables.url);
    assert_eq!(code(&host, "create-table").await, Some(0));
    let (_, findings) = run_doctor(&host).await;
    assert!(findings["agent"].1.contains("no agent is running"), "{findings:#?}");
    for what in ["agent", "transfers", "lifecycle", "table"] {
        let (outcome, text) = &findings[what];
        assert!(outcome == "ok" && !text.contains("not checked"), "{findings:#?}");
    }

    old_versions_must_expire(&owner.s3, &host).await;

    let rules = owner.s3.put_bucket_lifecycle_configuration().bucket("bucket");
    rules.lifecycle_configuration(lifecycle_rules()).send().await.expect("rules");
    add_replicas(&tables, &["us-east-1", "eu-west-1"]);
    let (_, findings) = run_doctor(&host).await;
    let (outcome, text) = &findings["lifecycle"];
    for part in ["`above` deletes objects after 30 days", "`below`", "`cold` archives"] {
        assert!(
            outcome == "warning" && text.contains(part) && !text.contains("harmless"),
            "{text}"
        );
    }
    let (outcome, text) = &findings["table"];
    assert!(outcome == "failure" && text.contains("eu-west-1"), "{text}");
    host.set("REQUORUM_ETCD_DIR", &cluster::etcd_dir().display().to_string());
    assert_eq!(
        (code(&host, "create-table").await, code(&host, "agent").await),
        (Some(16), Some(16))
    );
}

async fn old_versions_must_expire(s3: &aws_sdk_s3::Client, host: &Host) {
    let on = VersioningConfiguration::builder().status(BucketVersioningStatus::Enabled).build();
    let versioning = s3.put_bucket_versioning().bucket("bucket").versioning_configuration(on);
    versioning.send().await.expect("versioning");
    for (prefix, outcome) in
        [(None, "warning"), (Some("etcd/one/snapshot.db"), "warning"), (Some("etcd/"), "ok")]
    {
        if let Some(prefix) = prefix {
            let rule = LifecycleRule::builder()
                .status(ExpirationStatus::Enabled)
                .filter(LifecycleRuleFilter::builder().prefix(prefix).build())
                .noncurrent_version_expiration(
                    NoncurrentVersionExpiration::builder().noncurrent_days(7).build(),
                );
            let rules =
                BucketLifecycleConfiguration::builder().rules(rule.build().expect("a rule"));
            let put = s3.put_bucket_lifecycle_configuration().bucket("bucket");
            put.lifecycle_configuration(rules.build().expect("rules")).send().await.expect("rules");
        }
        let (_, findings) = run_doctor(host).await;
        let (found, text) = &findings["versions"];
        assert!(found == outcome && text.contains("keeps old versions"), "{prefix:?}: {text}");
    }
}

async fn an_old_etcd_is_refused(host: &mut Host) {
    let old = tempfile::tempdir().expect("a scratch directory");
    for tool in ["etcd", "etcdctl", "etcdutl"] {
        let path = old.path().join(tool);
        fs::write(&path, format!("#!/bin/sh\necho '{tool} version: 3.4.23'\n")).expect("a tool");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).expect("made executable");
    }
    let usual = host.env()["REQUORUM_ETCD_DIR"].clone();
    host.set("REQUORUM_ETCD_DIR", old.path().to_str().expect("a plain path"));
    let (code, findings) = run_doctor(host).await;
    host.set("REQUORUM_ETCD_DIR", &usual);
    let (outcome, text) = &findings["tools"];
    assert_eq!((code, outcome.as_str()), (24, "failure"), "{findings:#?}");
    assert!(text.contains("3.4.23; install 3.5.13 or later"), "{text}");
}

/// Only root can change the owner of a directory.
async fn foreign_owner_of_the_data_is_reported(host: &Host) {
    let member = host.data_dir().join("member");
    if chown(&member, Some(4242), None).is_err() {
        return eprintln!("skipped: only root can give etcd's data to another user");
    }
    let (code, findings) = run_doctor(host).await;
    chown(&member, Some(0), None).expect("given back");
    let (outcome, text) = &findings["data dir"];
    assert_eq!((code, outcome.as_str()), (24, "failure"), "{findings:#?}");
    assert!(text.contains("chown 4242"), "{text}");
}
