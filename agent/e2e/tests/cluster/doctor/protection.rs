//! Breaks the protection of a real cluster, and repairs it with the commands that `status` suggests.

use crate::{cluster, doctor::run_doctor};
use agent_aws::{
    aws::{AwsOverrides, clients},
    dynamodb::DynamoTable,
};
use agent_ports::registry::{Registry as _, RowWrite};
use protocol::registry::Guard;
use serde_json::{Value, json};
use sim_drill::{cluster::Cluster, host::Host, status::says};
use sim_stores::{
    front::{Front, Message},
    stores::Client,
};
use std::fs;

/// Two clusters of one process would choose the same addresses.
pub(crate) static ADDRESSES: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

async fn printed(host: &Host, words: &[&str]) -> String {
    String::from_utf8_lossy(&host.run(words).await.expect("it runs").stdout).into_owned()
}

/// Waits until all agents give this reason why the cluster is not protected, or none. Returns one of the statuses.
pub(crate) async fn all_report(cluster: &Cluster, code: Option<&str>) -> Value {
    let what = format!("the gap in the protection is {code:?}");
    let reported = cluster.until(&what, async |cluster| {
        let mut statuses = cluster.statuses().await?;
        let agree = statuses.iter().map(|status| &status.0["overview"]).all(|overview| {
            overview["protection"]["protected"] == code.is_none()
                && overview["protection"]["reasons"][0]["code"].as_str() == code
                && overview["actions"][0]["code"].as_str() == code
        });
        agree.then(|| statuses.swap_remove(0).0)
    });
    reported.await.expect("they do")
}

/// Runs the first suggested command on its node, and returns its exit code.
async fn follow(cluster: &Cluster, status: &Value) -> Option<i32> {
    let action = &status["overview"]["actions"][0];
    let argv: Vec<&str> =
        action["argv"].as_array().expect("argv").iter().filter_map(Value::as_str).collect();
    let host =
        cluster.hosts.iter().find(|host| action["node"].is_null() || action["node"] == host.name);
    assert_eq!(argv[0], "requorum");
    host.expect("a node").run(&argv[1..]).await.expect("it runs").status.code()
}

pub(crate) async fn write(cluster: &Cluster) {
    let put = cluster.until("a key is written", async |cluster| {
        let mut etcd =
            etcd_client::Client::connect([&cluster.hosts[0].client_url.url], None).await.ok()?;
        etcd.put("key", "value", None).await.ok()
    });
    put.await.expect("etcd has quorum");
}

pub(crate) async fn shows(cluster: &Cluster, words: &[&str], texts: &[&str]) {
    let what = format!("{words:?} shows {texts:?}");
    let shown = cluster.until(&what, async |cluster| {
        let text = printed(&cluster.hosts[0], words).await;
        texts.iter().all(|it| says(&text, it)).then_some(())
    });
    shown.await.expect("it does");
}

#[tokio::test(flavor = "multi_thread")]
async fn status_names_each_gap_and_its_command_closes_it() {
    let _alone = ADDRESSES.lock().await;
    let mut cluster = cluster::cluster().await;
    let bucket = Front::start(cluster.stores.objects.url()).await;
    let file = cluster.dir().join("environment");
    fs::write(&file, "REQUORUM_SNAPSHOT_INTERVAL=1s\nREQUORUM_KEEP_OLD=1d\n").expect("written");
    for host in cluster.hosts.iter_mut().rev() {
        host.kill_agent();
        host.set("AWS_ENDPOINT_URL_S3", &bucket.url);
        host.set("REQUORUM_ENV_FILE", &file.display().to_string());
        host.start_agent().expect("started");
    }
    let first = cluster.until("the agent answers", async |cluster| {
        let socket = cluster.hosts[0].socket();
        agent::local::client::ask(&socket, &agent::local::AgentRequest::Status).await.ok()
    });
    let first =
        agent::render::status_text(&first.await.expect("it does"), agent::render::Colours::Off);
    assert!(first.starts_with("STARTING") || first.starts_with("HEALTHY"), "{first}");
    all_report(&cluster, None).await;
    shows(&cluster, &["status"], &["HEALTHY:", "all writes are backed up"]).await;

    refused_uploads(&cluster, &bucket).await;
    undecodable_rows(&cluster).await;

    fs::write(&file, "REQUORUM_SNAPSHOT_INTERVAL=2s\nREQUORUM_MODE=ask\n").expect("written");
    let (outcome, text) = &run_doctor(&cluster.hosts[0]).await.1["agent"];
    let names = ": REQUORUM_KEEP_OLD, REQUORUM_MODE, REQUORUM_SNAPSHOT_INTERVAL |";
    assert!(outcome == "warning" && text.contains(names), "{text}");

    for _ in 0..3 {
        cluster.hosts[1].kill_etcd().expect("killed");
        let is_back = async |cluster: &Cluster| cluster.serves(1).await.then_some(());
        cluster.until("etcd is restarted", is_back).await.expect("it is");
    }
    shows(&cluster, &["history"], &["etcd crashed 3 times"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_cluster_is_protected_only_while_its_nodes_are_ready() {
    let _alone = ADDRESSES.lock().await;
    let mut cluster = cluster::cluster().await;
    let bucket = Front::start(cluster.stores.objects.url()).await;
    // etcd runs without TLS, so only its next start would read this file
    let authorities = cluster.dir().join("authorities.pem");
    let pem = rcgen::generate_simple_self_signed(["ca".into()]).expect("made").cert.pem();
    fs::write(&authorities, &pem).expect("written");
    let host = &mut cluster.hosts[1];
    host.kill_agent();
    host.set("AWS_ENDPOINT_URL_S3", &bucket.url);
    host.set("ETCD_TRUSTED_CA_FILE", &authorities.display().to_string());
    host.start_agent().expect("started");
    all_report(&cluster, None).await;

    fs::remove_file(&authorities).expect("removed");
    shows(&cluster, &["status"], &["NOT PROTECTED", "etcd2 is not ready", "authorities.pem"]).await;
    assert_eq!(run_doctor(&cluster.hosts[1]).await.1["tls files"].0, "failure");
    fs::write(&authorities, &pem).expect("written");
    all_report(&cluster, None).await;

    let refusals: [fn(&Message, &Message) -> bool; 4] = [
        |request, _| request.is("PUT", "/data/"),
        |request, _| request.body.len() > 1 << 20,
        |_, answer| answer.body.len() > 1 << 20,
        |request, _| request.is("GET", "list-type=2"),
    ];
    let findings = ["snapshots", "snapshots", "snapshots", "listing"];
    for (is_refused, finding) in refusals.into_iter().zip(findings) {
        bucket.answer(move |request, pass| match pass() {
            answer if is_refused(request, &answer) => Message::error(403, "AccessDenied"),
            answer => answer,
        });
        assert_eq!(run_doctor(&cluster.hosts[1]).await.1[finding].0, "failure");
        cluster.hosts[1].kill_agent(); // the next regular check may be far off
        cluster.hosts[1].start_agent().expect("started");
        shows(&cluster, &["status"], &["NOT PROTECTED", "etcd2 is not ready", "AccessDenied"])
            .await;
        bucket.answer(|_, pass| pass());
        all_report(&cluster, None).await;
    }
}

async fn refused_uploads(cluster: &Cluster, bucket: &Front) {
    bucket.answer(|request, pass| {
        if request.is("PUT", "/inc/") {
            return Message::error(403, "AccessDenied");
        }
        pass()
    });
    write(cluster).await;
    let status = all_report(cluster, Some("SAVE_FAILED")).await;
    shows(cluster, &["status"], &["HEALTHY, NOT PROTECTED", "AccessDenied", "are not backed up"])
        .await;
    shows(cluster, &["metrics"], &["requorum_protected 0", "requorum_operator_needed 1"]).await;
    let (outcome, text) = &run_doctor(&cluster.hosts[0]).await.1["protected"];
    assert!(outcome == "warning" && text.contains("requorum save"), "{text}");
    bucket.answer(|_, pass| pass());
    assert_eq!(follow(cluster, &status).await, Some(0));
    all_report(cluster, None).await;
}

async fn undecodable_rows(cluster: &Cluster) {
    let env = cluster.stores.env(Client::Owner);
    let settings = AwsOverrides {
        region: Some(env["AWS_REGION"].clone()),
        dynamodb_endpoint: Some(cluster.stores.tables.url()),
        credentials: Some((env["AWS_ACCESS_KEY_ID"].clone(), env["AWS_SECRET_ACCESS_KEY"].clone())),
        ..AwsOverrides::default()
    };
    let table = DynamoTable::new(clients(&settings).await.expect("a client").dynamodb, "requorum");
    let status = all_report(cluster, None).await;
    let damage = async |row: &str, mut set: Value| {
        set["op_id"] = set.to_string().into();
        let (set, guard) = (set.as_object().expect("attributes").clone(), Guard::All(Vec::new()));
        let write =
            RowWrite { row: row.into(), guard, set, remove: Vec::new(), checks: Vec::new() };
        table.write(status["uid"].as_str().expect("a uid"), &write).await.expect("written");
        all_report(cluster, Some("RECORD_UNREADABLE")).await
    };
    let later = damage("save", json!({"layout": 2})).await;
    assert_ne!(follow(cluster, &later).await, Some(0), "a later release's row is kept");
    let damaged = damage("save", json!({"layout": "x", "rvn": 7, "passed": true})).await;
    write(cluster).await;
    shows(cluster, &["status"], &["are not backed up"]).await;
    assert_eq!(follow(cluster, &damaged).await, Some(0));
    shows(cluster, &["status"], &["HEALTHY:", "all writes are backed up"]).await;

    let backup = cluster.dir().join("table-backup");
    for row in ["slot#1", "ctrl"] {
        cluster.stores.tables.copy_to(&backup).expect("copied");
        let damaged = damage(row, json!({"layout": "x"})).await;
        assert_eq!(damaged["overview"]["actions"][0]["precondition"]["kind"], "table-restored");
        assert_ne!(follow(cluster, &damaged).await, Some(0), "{row} must not be guessed");
        cluster.stores.tables.put_back(&backup).expect("restored");
        assert_eq!(follow(cluster, &damaged).await, Some(0));
        all_report(cluster, None).await;
        fs::remove_file(&backup).expect("removed");
    }
}
