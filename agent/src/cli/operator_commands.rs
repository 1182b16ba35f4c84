//! Verbs that show the state of the cluster (`status`, `explain`, `metrics`), and operators' commands such as
//! `restore` and `pause`. All of them go through [`ClusterClient`].

use super::{
    Context,
    direct::{alarm_problem, connection},
};
use crate::{
    bundle::kubeadm::Begun,
    cli::cluster_client::{ClusterClient, WatchTime},
    interrupted::unless_interrupted,
    local::{
        AgentRequest, ReplyDocument,
        documents::StatusDocument,
        server::{BAD_REQUEST, BUSY, ENDING},
    },
    render::{self, OutputFormat},
};
use agent_runtime::exit::{Code, Problem};
use protocol::{coordinator::ClusterState, observation::probes::TWO_CLUSTERS, reason::ReasonCode};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a command waits for slow agents: twice what a wake-up and the silence after it take.
const WAKING_TIMEOUT: Duration = Duration::from_secs(130);
const ASK_AGAIN: Duration = Duration::from_secs(1);

pub(super) async fn status(
    context: &Context<'_>,
    exit_code: bool,
    watch: Option<u64>,
) -> Result<(), Problem> {
    let status = show(context, watch, !exit_code, render::status).await?;
    if exit_code { check_health(&status) } else { Ok(()) }
}

/// Prints the status once and returns it. With `watch` it repeats that until SIGINT, or until the agent ends.
pub(super) async fn show(
    context: &Context<'_>,
    watch: Option<u64>,
    reads_bucket: bool,
    print: impl Fn(&StatusDocument, OutputFormat),
) -> Result<StatusDocument, Problem> {
    let client = ClusterClient::find(context, WatchTime::FreshVotes).await?;
    let mut is_first = true;
    loop {
        let mut status = client.status(reads_bucket).await?;
        if let Some(begun) = Begun::read() {
            begun.advise(&mut status.overview);
        }
        if watch.is_some() {
            render::next_round(std::mem::take(&mut is_first), context.output);
        }
        print(&status, context.output);
        let Some(seconds) = watch else { return Ok(status) };
        sleep(Duration::from_secs(seconds)).await;
    }
}

fn check_health(status: &StatusDocument) -> Result<(), Problem> {
    let healthy = status
        .members
        .iter()
        .all(|member| member.fresh && member.vote.as_deref() == Some("healthy"));
    if let Some(problem) = blocking_problem(status) {
        return Err(problem);
    }
    let alarm = status.alarms.first().filter(|_| status.verdict == "quorum-alive");
    if let Some(alarm) = alarm {
        return Err(alarm_problem(alarm));
    }
    let unattended = status.reasons.iter().find(|reason| reason.code == "UNATTENDED_MEMBER");
    let degraded = Some(&status.overview).filter(|it| it.state == ClusterState::Degraded.name());
    match (status.verdict.as_str(), healthy) {
        ("quorum-alive", true) => unattended
            .map(|it| Problem::new(Code::Degraded, it.text.clone()).because(it.code.clone()))
            .or_else(|| degraded.map(|it| Problem::new(Code::Degraded, it.summary.clone())))
            .map_or(Ok(()), Err),
        ("quorum-alive", false) => {
            Err(Problem::new(Code::Degraded, "etcd has a quorum, but not every member is healthy"))
        }
        (_, _) => Err(Problem::new(Code::QuorumLost, "there is no proof that etcd has a quorum")
            .next("requorum explain")),
    }
}

/// What keeps the agent from acting, or from finding out whether there is a quorum.
fn blocking_problem(status: &StatusDocument) -> Option<Problem> {
    // a pause is reported even if there is nothing to do at the moment
    let paused = status.paused.as_ref().map(|why| {
        let sentence = format!("an operator paused automation: {why}");
        Problem::new(Code::Paused, sentence).next("requorum resume")
    });
    let shared = status.overview.reasons.iter().map(|it| &it.reason);
    let split = shared.filter(|reason| reason.code == TWO_CLUSTERS);
    let reason = split.chain(&status.reasons).find_map(|reason| {
        // the code `Refused` tells scripts that there is a quorum
        let is_true = |code: &Code| *code != Code::Refused || status.verdict == "quorum-alive";
        let code = exit_code_of(&reason.code).filter(is_true)?;
        let problem = Problem::new(code, reason.text.clone()).because(reason.code.clone());
        Some(problem.next("requorum explain"))
    });
    reason.or(paused)
}

/// The exit code for a reason code that says what keeps the agent from acting; `None` for all others.
fn exit_code_of(reason: &str) -> Option<Code> {
    Some(match reason {
        "STORE_UNREACHABLE" | "RECORD_UNREADABLE" | "REGISTRY_LOST" | "REGISTRY_OUTDATED"
        | "BUCKET_LOST" => Code::StoreUnreachable,
        "STORES_UNPROVEN" => Code::StoreUnconditional,
        "FOREIGN" | "NO_SEAT" | "SEATS_DIFFER" | TWO_CLUSTERS => Code::Foreign,
        "SEAT_TAKEN" => Code::Held,
        "PAUSED" => Code::Paused,
        "AGENT_TOO_OLD" | "SETTINGS_CONFLICT" => Code::Refused,
        "NO_SNAPSHOT" => Code::NoSnapshot,
        _ => return None,
    })
}

pub(super) async fn explain(context: &Context<'_>, watch: Option<u64>) -> Result<(), Problem> {
    show(context, watch, true, render::explain).await.map(drop)
}

pub(super) async fn metrics(context: &Context<'_>) -> Result<(), Problem> {
    show(context, None, false, render::metrics).await.map(drop)
}

/// [`send`] as a whole verb.
pub(super) async fn send_unless_interrupted(
    context: &Context<'_>,
    request: AgentRequest,
) -> Result<(), Problem> {
    let done = "the command may have been recorded; `requorum history` shows whether it was";
    unless_interrupted(send(context, &request), done).await
}

pub(super) fn check_texts(request: &AgentRequest) -> Result<(), Problem> {
    let too_long =
        |why| Problem::new(Code::Usage, why).next("shorten it and run the command again");
    request.check_texts().map_err(too_long)
}

/// Sends an operator's command and prints the reply.
pub(super) async fn send(context: &Context<'_>, request: &AgentRequest) -> Result<(), Problem> {
    let mut reply = command(context, request).await?;
    if request.is_dry_run() {
        reply.sentence.insert_str(0, "dry run, nothing was changed. Otherwise: ");
    }
    show_reply(context, reply)
}

/// Sends an operator's command, and returns the reply if it was accepted.
pub(super) async fn command(
    context: &Context<'_>,
    request: &AgentRequest,
) -> Result<ReplyDocument, Problem> {
    check_texts(request)?;
    let watch = if !request.names().is_empty() {
        WatchTime::MissingVotes
    } else if matches!(request, AgentRequest::Restore { .. }) {
        WatchTime::AfterWaking
    } else {
        WatchTime::FreshVotes
    };
    let client = ClusterClient::find(context, watch).await?;
    let reply = ask_when_awake(context, &client, request).await?;
    if reply.accepted {
        client.write_history(context).await;
        return Ok(reply);
    }
    if reply.code == ReasonCode::NoSeat.name() && names_no_member(context, &client, request).await {
        return Err(Problem::new(Code::Usage, reply.sentence)
            .because(reply.code)
            .next("requorum status"));
    }
    Err(refusal(reply))
}

/// Whether the request has a name that no seat has. `NO_SEAT` may also be about this node.
async fn names_no_member(
    context: &Context<'_>,
    client: &ClusterClient,
    request: &AgentRequest,
) -> bool {
    let status = client.ask::<StatusDocument>(&AgentRequest::Status).await;
    let mut seats = Vec::from_iter(status.into_iter().flat_map(|it| it.members).map(|it| it.name));
    let mut names = request.names();
    if let AgentRequest::Replace { name, .. } = request {
        names = std::slice::from_ref(name);
    } else if seats.is_empty() && !names.is_empty() {
        // The status of a node without a seat lists no members.
        let ctrl = connection::cluster_record(context).await;
        seats.extend(ctrl.into_iter().flat_map(|it| it.seats).map(|it| it.name));
    }
    !seats.is_empty() && names.iter().any(|name| !seats.contains(name))
}

/// A command that depends on missing votes wakes slow agents, and is refused until they are fast. Nothing is recorded then, so
/// it can be given again.
async fn ask_when_awake(
    context: &Context<'_>,
    client: &ClusterClient,
    request: &AgentRequest,
) -> Result<ReplyDocument, Problem> {
    let mut reply: ReplyDocument = client.ask(request).await?;
    let is_early = |reply: &ReplyDocument| reply.code == "PACE";
    if is_early(&reply) {
        render::notice(
            "waiting until the votes show which agents and members run; at the slow pace this takes about a minute",
            context.output,
        );
    }
    let deadline = Instant::now() + WAKING_TIMEOUT;
    while is_early(&reply) && Instant::now() < deadline {
        sleep(ASK_AGAIN).await;
        reply = client.ask(request).await?;
    }
    Ok(reply)
}

/// Prints the reply to a command. A refusal becomes the verb's failure.
pub(super) fn show_reply(context: &Context<'_>, reply: ReplyDocument) -> Result<(), Problem> {
    match &reply.saved {
        Some(saved) => render::saved(saved, context.output),
        None if reply.accepted => render::reply(&reply, context.output),
        None => return Err(refusal(reply)),
    }
    Ok(())
}

pub(super) fn refusal(reply: ReplyDocument) -> Problem {
    let code = match reply.code.as_str() {
        "LEASE_HELD" => Code::Held,
        "OBSERVING" => Code::NoAgent,
        BUSY | ENDING | BAD_REQUEST | "RETRYING" | "PACE" | "UNABLE" | "BLIND" => Code::Failed,
        reason => exit_code_of(reason).unwrap_or(Code::Refused),
    };
    Problem::new(code, reply.sentence).because(reply.code).next("requorum explain")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn lost_quorum() -> StatusDocument {
        serde_json::from_str(include_str!("../../tests/golden/status_lost.json")).expect("a status")
    }

    #[test]
    fn a_refusal_does_not_hide_a_lost_quorum() {
        let code = |reason: &str, verdict: &str| {
            let reasons = json!([{ "code": reason, "text": "take it out" }]);
            let reasons = serde_json::from_value(reasons).expect("reasons");
            let status = StatusDocument { verdict: verdict.into(), reasons, ..lost_quorum() };
            check_health(&status).expect_err("not all is well").code
        };
        for reason in ["SETTINGS_CONFLICT", "AGENT_TOO_OLD"] {
            assert_eq!(code(reason, "quorum-lost"), Code::QuorumLost, "{reason}");
            assert_eq!(code(reason, "quorum-alive"), Code::Refused, "{reason}");
        }
    }

    #[test]
    fn a_degraded_cluster_fails_although_all_agents_vote_healthy() {
        let code = |state: ClusterState| {
            let mut status = lost_quorum();
            status.verdict = "quorum-alive".into();
            status.members.clear();
            status.overview.state = state.name().into();
            check_health(&status).map_err(|it| it.code)
        };
        assert_eq!(code(ClusterState::Healthy), Ok(()));
        assert_eq!(code(ClusterState::Degraded), Err(Code::Degraded));
    }
}
