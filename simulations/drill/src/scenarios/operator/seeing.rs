//! A cluster loses its quorum while it is paused and must ask before a restore. At each step all nodes tell the same.

use super::{
    commands::{address, items, printed},
    http::{SlowReceiver, request},
};
use crate::{
    host::Wipe,
    scenarios::test_cluster::{LOAD, Loss, TestCluster},
};
use serde_json::Value;
use sim_stores::trouble::Trouble;

pub(super) async fn run(test: &mut TestCluster) -> Result<(), Trouble> {
    let receiver = SlowReceiver::start().await?;
    let settings = [
        ("REQUORUM_MODE", "Ask"),
        ("ETCDADM_CLUSTER_FAILURE_PERIOD_LIMIT", "8s"),
        ("REQUORUM_WEBHOOK_URL", &receiver.url),
        ("REQUORUM_LISTEN", "{}:9479"),
        ("USER", "ada"),
    ];
    test.restart_agents(&settings).await?;
    test.load(LOAD).await?;
    cost(test).await?;
    without_agent(test).await?;
    test.settle().await?;
    let (victims, _) = test.majority_and_rest().await;
    test.lose_disks(&victims, Wipe::Data)?;
    let quorum = format!("unless {} members answer", test.majority());
    test.all_show("status", &["QUORUM LOST", "from its newest data within ", &quorum, "dead"])
        .await?;
    same_overview(test).await?;
    // within one second the history has events in the order in which they reach the bucket
    until_outage_is_recorded(test).await?;
    test.all_show("history", &["quorum-lost"]).await?;
    test.check_command(0, "pause --for 4s --because looking", 0, "paused").await?;
    test.all_show("status", &["for another", "looking (until 20"]).await?;
    test.all_show("status", &["wait for you", "requorum approve 1", "fenced"]).await?;
    test.all_show("explain", &["APPROVAL_NEEDED", "begins restore attempt 1"]).await?;
    pages(test).await?;
    let called = |event: &'static str| receiver.bodies().iter().any(|body| body["event"] == event);
    test.cluster
        .until("the webhook asks for approval", async |_| called("approval-needed").then_some(()))
        .await?;
    test.print("an operator approves the restore");
    test.check_command(1, "approve 1", 0, "approved").await?;
    test.restored().await?;
    test.all_show(
        "history --last",
        &[
            "approves attempt 1",
            "commits restore attempt 1",
            "and opened to clients",
            "clients with all",
        ],
    )
    .await?;
    test.cluster
        .until("the webhook tells of the restore", async |_| called("restored").then_some(()))
        .await?;
    history(test, &receiver.bodies()).await?;
    resolving(test, &receiver).await?;
    test.check_writes(Loss::Nothing).await
}

/// A disk that has stalled may have caused an earlier outage, which must not count.
async fn until_outage_is_recorded(test: &TestCluster) -> Result<(), Trouble> {
    let recorded = test.cluster.until("the history has the outage", async |cluster| {
        let json = printed(&cluster.hosts[0], "history -o json").await.ok()?;
        let history: Value = serde_json::from_str(&json).ok()?;
        let kinds = items(&history["events"]).iter().rev().filter_map(|it| it["kind"].as_str());
        let mut kinds = kinds.take_while(|it| *it != "command");
        kinds.any(|it| it == "quorum-lost").then_some(())
    });
    recorded.await
}

/// With a template that has the topic, restarted agents resolve the incident that is still open.
async fn resolving(test: &mut TestCluster, receiver: &SlowReceiver) -> Result<(), Trouble> {
    let failed = |error| Trouble::of("the webhook's template", error);
    let file = tempfile::NamedTempFile::new().map_err(failed)?;
    std::fs::write(&file, include_str!("../../../../../deploy/monitoring/pagerduty.json"))
        .map_err(failed)?;
    let (path, before) = (file.path().display().to_string(), receiver.bodies().len());
    test.restart_agents(&[
        ("REQUORUM_WEBHOOK_URL", &receiver.url),
        ("REQUORUM_WEBHOOK_TEMPLATE", &path),
    ])
    .await?;
    let check = "the webhook resolves the request for approval";
    let resolves = |body: &Value| {
        body["event_action"] == "resolve"
            && body["dedup_key"].as_str().is_some_and(|key| key.ends_with("-approval"))
    };
    let body = test
        .cluster
        .until(check, async |_| receiver.bodies().into_iter().skip(before).find(resolves))
        .await?;
    test.checks.note(check, true, body.to_string());
    Ok(())
}

/// One node knows the requests of all agents. None of them keeps asking for the votes of seats that do not exist.
async fn cost(test: &mut TestCluster) -> Result<(), Trouble> {
    test.all_show("status --cost", &["USD a month", "BUCKET READS", "etcd3"]).await?;
    // an exchange writes one vote and reads each member's; the bucket may hold the lock table too
    let most = test.cluster.hosts.len() as u64 + 4;
    let is_counted = |member: &Value| {
        let count = |kind: &str| member["per_hour"][kind].as_u64().unwrap_or(0);
        (1..most * count("s3_writes")).contains(&count("s3_reads"))
    };
    let check = "`status --cost` counts a few reads for each vote of each agent";
    let text = test.cluster.until(check, async |cluster| {
        let json = printed(&cluster.hosts[0], "status --cost -o json").await.ok()?;
        let cost: Value = serde_json::from_str(&json).ok()?;
        let counted = items(&cost["members"]).iter().filter(|it| is_counted(it)).count();
        (counted == cluster.hosts.len()).then_some(())?;
        printed(&cluster.hosts[0], "status --cost").await.ok()
    });
    let text = text.await?;
    test.checks.note(check, true, text);
    Ok(())
}

/// The agent of one machine ends. Commands there tell what the others do.
async fn without_agent(test: &mut TestCluster) -> Result<(), Trouble> {
    test.cluster.hosts[2].kill_agent();
    test.print("the agent of etcd3 is killed");
    test.all_show("status", &["DEGRADED", "unreachable", "start the agent on etcd3"]).await?;
    test.all_show("status", &["found running on etcd3"]).await?;
    test.check_command(2, "resume", 0, "automation is on").await?;
    test.check_command(0, "history", 0, "resumes automation").await?;
    test.check_command(0, "replace etcd9", 2, "no member has that name").await?;
    test.cluster.hosts[2].start_agent()?;
    test.all_show("status", &["HEALTHY", "no action required"]).await
}

/// The nodes agree on the second at which the restore begins.
async fn same_overview(test: &mut TestCluster) -> Result<(), Trouble> {
    let same = test.cluster.until("all nodes show the same next step", async |cluster| {
        let statuses = cluster.statuses().await?;
        let told = |at: usize| {
            ["state", "summary", "next", "asked"]
                .map(|field| statuses[at].0["overview"][field].clone())
        };
        (1..statuses.len()).all(|at| told(at) == told(0)).then(|| told(0)[2].clone())
    });
    let next = same.await?;
    test.checks.note(
        "all nodes name the same step and time",
        next["due"].is_u64(),
        next.to_string(),
    );
    Ok(())
}

async fn pages(test: &mut TestCluster) -> Result<(), Trouble> {
    let listens = format!("{}:9479", address(&test.cluster.hosts[0]));
    let (_, metrics) = request(&listens, "GET /metrics").await?;
    let wanted = [
        "requorum_quorum 0",
        "requorum_verdict{verdict=\"quorum-lost\"} 1",
        "requorum_operator_needed 1",
    ];
    let missing: Vec<&str> = wanted.into_iter().filter(|line| !metrics.contains(line)).collect();
    test.checks.equal("/metrics says that the quorum is lost", &missing, &Vec::new());
    let mut codes = Vec::new();
    for line in
        ["GET /healthz", "GET /", "GET /metrics/../status", "POST /metrics", "DELETE /healthz"]
    {
        codes.push(request(&listens, line).await?.0);
    }
    test.checks.equal(
        "only two pages are served, and only read",
        &codes,
        &vec![200, 404, 404, 405, 405],
    );
    Ok(())
}

async fn history(test: &mut TestCluster, calls: &[Value]) -> Result<(), Trouble> {
    let host = &test.cluster.hosts[0];
    let whole: Value =
        serde_json::from_str(&printed(host, "history -o json").await?).unwrap_or_default();
    let announced = items(&whole["events"]).iter().filter_map(|it| it["webhook"]["event"].as_str());
    let announced = Vec::from_iter(announced.filter(|it| *it != "approval-over")); // needs a template with the topic
    // A disk that stalled before the drill's failure is an outage too, with calls of its own.
    let is_complete = announced.ends_with(&["quorum-lost", "approval-needed", "restored"]);
    test.checks.note("the webhook announces each step", is_complete, announced.join(", "));
    let wanted = Vec::from_iter(announced.first().into_iter().chain(&announced).copied());
    let events: Vec<&str> = calls.iter().filter_map(|body| body["event"].as_str()).collect();
    test.checks.equal("each call is made once, and the unanswered one again", &events, &wanted);
    let last: Value =
        serde_json::from_str(&printed(host, "history --last -o json").await?).unwrap_or_default();
    let all = printed(host, "history").await?;
    let steps = items(&last["events"]);
    let kinds: Vec<&str> =
        steps.iter().filter_map(|it| it["kind"].as_str()).filter(|kind| *kind != "step").collect();
    let wanted = [
        "quorum-lost",
        "command",
        "expiry",
        "attempt",
        "approval-needed",
        "command",
        "attempt",
        "restored",
        "healthy",
    ];
    let mut rest = kinds.iter();
    let in_order = wanted.iter().all(|wanted| rest.any(|kind| kind == wanted));
    test.checks.note("`history --last` has the recovery in its order", in_order, kinds.join(", "));
    let fences = steps.iter().filter(|it| it["code"] == "FENCING").count();
    test.checks.equal("it has the fence of each member", &fences, &test.cluster.hosts.len());
    let restored = steps.iter().find(|it| it["kind"] == "restored").unwrap_or(&Value::Null);
    test.checks.equal("it has the revisions lost", &restored["revisions_lost"], &Value::from(0));
    let is_signed = all.lines().any(|line| line.contains("ada") && line.contains("approves"));
    test.checks.note("`history` says who approved", is_signed, all);
    Ok(())
}
