//! `restore --dry-run`: shows what a restore would do now, and changes nothing.
//!
//! It downloads and checks the snapshot as the leader would. The time that this takes is the measure for the rest.

use crate::{
    cli::{
        Context,
        cluster_client::{ClusterClient, WatchTime},
    },
    local::{
        AgentRequest,
        documents::{MemberDocument, StatusDocument},
        preview::{DryRunDocument, NodeSteps, PreviewAnswer},
    },
    render,
};
use agent_runtime::{
    commands::{catalog::LazyCatalog, restore::plan::RestorePlan},
    driver::snapshot::space,
    exit::{Code, Problem},
    report::node::ReasonDocument,
};
use protocol::reason::{Reason, ReasonCode};

/// Asks the agent how it would handle the request, and prints the result.
pub(super) async fn show(
    context: &Context<'_>,
    lazy: &LazyCatalog<'_>,
    plan: &RestorePlan,
    rollback: bool,
) -> Result<(), Problem> {
    let catalog = lazy.get().await?;
    let source = plan.try_out(catalog).await?;
    let client = ClusterClient::find(context, WatchTime::FreshVotes).await?;
    let min_etcd = source.min_etcd.map(|version| version.to_string());
    let named = plan.preview_key(lazy).await?;
    let request = AgentRequest::Preview { rollback, source: named, min_etcd };
    let preview: PreviewAnswer = client.ask(&request).await?;
    let status: StatusDocument = client.ask(&AgentRequest::Status).await?;
    let survivors = status.members.iter().filter(|it| has_data(it));
    let survivors = Vec::from_iter(survivors.map(|it| (it.name.as_str(), it.revision)));
    let forecast =
        plan.forecast(lazy, &source, rollback, preview.highest_revision, &survivors).await?;
    let mut obstacles = preview.obstacles;
    obstacles.extend(forecast.obstacles.iter().map(ReasonDocument::from));
    obstacles.extend(too_full(&status, source.size));
    let nodes = preview.nodes.into_iter().map(|(name, left_out)| {
        let saves = forecast.with_data.contains(&name);
        let has_data = saves || survivors.iter().any(|(it, _)| *it == name);
        steps(saves, has_data, name, left_out)
    });
    let document = DryRunDocument {
        schema: "requorum.dry-run/1",
        estimate: source.outage_seconds(&context.settings()?.timers),
        measured_ms: source.measured().map(|span| span.0),
        source: source.name,
        revision: source.revision,
        size: source.size,
        age: forecast.age,
        revisions_lost: forecast.revisions_lost,
        loses: forecast.loses,
        nodes: nodes.collect(),
        obstacles,
        warnings: forecast.warnings,
    };
    render::dry_run(&document, context.output);
    match document.obstacles.first() {
        None => Ok(()),
        Some(first) => {
            Err(Problem::new(Code::Refused, "this restore is currently blocked")
                .because(&first.code))
        }
    }
}

fn has_data(member: &MemberDocument) -> bool {
    let vote = member.vote.as_deref().filter(|_| member.fresh);
    matches!(vote, Some("healthy" | "no-quorum" | "stopped" | "stopped-by-operator"))
}

fn steps(saves: bool, has_data: bool, name: String, left_out: Option<String>) -> NodeSteps {
    let all = [
        (saves, "save its state"),
        (saves, "stop etcd"),
        (true, "download and restore"),
        (has_data, "move its data to .requorum/old"),
        (true, "start"),
        (true, "compare"),
        (true, "let clients in"),
    ];
    let steps = all.into_iter().filter(|(applies, _)| *applies && left_out.is_none());
    NodeSteps { steps: steps.map(|(_, step)| step).collect(), name, left_out }
}

fn too_full(status: &StatusDocument, size: u64) -> Vec<ReasonDocument> {
    let needed = space::needed_to_restore(size);
    let members = status.overview.members.iter();
    let full = members.filter(|member| member.state != "unreachable").filter_map(|member| {
        let free = member.disk.as_ref()?.free.filter(|free| *free < needed)?;
        let text = format!(
            "the disk of {} is too full: {}",
            member.name,
            space::free_and_needed(free, needed)
        );
        Some(ReasonDocument::from(&Reason::new(ReasonCode::NoSpace, text)))
    });
    full.collect()
}
