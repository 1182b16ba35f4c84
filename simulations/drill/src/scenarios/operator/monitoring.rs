//! A real Prometheus scrapes the agents through a failure, with the rules of `deploy/monitoring`. Then it is asked
//! each query of the dashboard.

use super::{
    commands::{address, items},
    http::request,
};
use crate::{
    host::Wipe,
    scenarios::test_cluster::{LOAD, Loss, TestCluster},
};
use serde_json::{Value, json};
use sim_stores::trouble::Trouble;
use std::{collections::BTreeSet, fs, process::Stdio};
use tokio::process::{Child, Command};

const ALERTS: &str = include_str!("../../../../../deploy/monitoring/alerts.yaml");
const DASHBOARD: &str = include_str!("../../../../../deploy/monitoring/dashboard.json");

pub(super) async fn run(test: &mut TestCluster) -> Result<(), Trouble> {
    let settings = [("REQUORUM_LISTEN", "{}:9479"), ("ETCDADM_CLUSTER_FAILURE_PERIOD_LIMIT", "6s")];
    test.restart_agents(&settings).await?;
    let server = format!("{}:9090", address(&test.cluster.hosts[0]));
    let _prometheus = start(test, &server)?;
    let is_seen = async |test: &TestCluster, query: &str| {
        let what = format!("Prometheus has {query}");
        test.cluster.until(&what, async |_| has_samples(&server, query).await.then_some(())).await
    };
    test.load(LOAD).await?;
    test.save_on(0).await?;
    test.check_command(1, "snapshot rehearse", 0, "passed").await?;
    test.check_command(0, "pause --for 1h --because maintenance", 0, "paused").await?;
    for metric in
        ["pause_end_timestamp_seconds", "unsaved_since_timestamp_seconds", "rehearsal_passed"]
    {
        is_seen(test, &format!("requorum_{metric}")).await?;
    }
    test.check_command(0, "resume", 0, "automation is on").await?;
    is_seen(test, "requorum_restore_test_timestamp_seconds").await?;
    test.settle().await?;
    let (victims, _) = test.majority_and_rest().await;
    test.lose_disks(&victims, Wipe::Data)?;
    test.restored().await?;
    is_seen(test, "requorum_old_members_bytes > 0").await?;
    let pending = has_samples(&server, "ALERTS{alertname=\"RequorumQuorumLost\"}").await;
    test.checks.note("the rule for a lost quorum has seen it", pending, "ALERTS");
    let dashboard: Value =
        serde_json::from_str(DASHBOARD).map_err(|error| Trouble::of("dashboard.json", error))?;
    let targets = items(&dashboard["panels"]).iter().flat_map(|panel| items(&panel["targets"]));
    let of_panels: Vec<String> =
        targets.filter_map(|it| Some(it["expr"].as_str()?.replace("$job", "requorum"))).collect();
    let words = ALERTS.split(|sign: char| !sign.is_ascii_alphanumeric() && sign != '_');
    let of_alerts: BTreeSet<String> =
        words.filter(|word| word.starts_with("requorum_")).map(Into::into).collect();
    for (what, queries) in
        [("query of the dashboard", of_panels), ("metric of the alerts", Vec::from_iter(of_alerts))]
    {
        let mut empty = Vec::new();
        for query in &queries {
            if !has_samples(&server, query).await {
                empty.push(query);
            }
        }
        let seen = format!("{} asked, empty: {empty:?}", queries.len());
        test.checks.note(
            format!("each {what} has samples"),
            empty.is_empty() && queries.len() > 5,
            seen,
        );
    }
    test.check_writes(Loss::Nothing).await
}

/// It is killed when the result is dropped.
fn start(test: &TestCluster, server: &str) -> Result<Child, Trouble> {
    let program =
        test.prometheus_dir.as_ref().ok_or_else(|| Trouble("there is no --prometheus".into()))?;
    let targets: Vec<String> =
        test.cluster.hosts.iter().map(|host| format!("{}:9479", address(host))).collect();
    let config = json!({
        "global": { "scrape_interval": "500ms", "evaluation_interval": "500ms" },
        "rule_files": ["alerts.yaml"],
        "scrape_configs": [{ "job_name": "requorum", "static_configs": [{ "targets": targets }] }],
    });
    let dir = test.cluster.dir();
    let written = fs::write(dir.join("prometheus.yml"), config.to_string())
        .and_then(|()| fs::write(dir.join("alerts.yaml"), ALERTS));
    let started = written.and_then(|()| {
        let mut command = Command::new(std::path::absolute(program.join("usr/bin/prometheus"))?);
        command.args([
            "--config.file=prometheus.yml",
            "--storage.tsdb.path=prometheus",
            "--web.listen-address",
            server,
        ]);
        command
            .env_clear()
            .current_dir(dir)
            .stdin(Stdio::null())
            .stderr(Stdio::null())
            .kill_on_drop(true)
            .spawn()
    });
    started.map_err(|error| Trouble::of("Prometheus can't be started", error))
}

/// Whether a query had a result at any time of the drill.
async fn has_samples(server: &str, query: &str) -> bool {
    let encoded: String =
        format!("({query})[10m:500ms]").bytes().map(|byte| format!("%{byte:02x}")).collect();
    let Ok((_, body)) = request(server, &format!("GET /api/v1/query?query={encoded}")).await else {
        return false;
    };
    serde_json::from_str::<Value>(&body)
        .is_ok_and(|answer| !items(&answer["data"]["result"]).is_empty())
}
