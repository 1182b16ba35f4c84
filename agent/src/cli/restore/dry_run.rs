//! `restore --dry-run`: shows what a restore would do now, and changes nothing.
//!
//! It downloads and checks the snapshot as the leader would. The time that this takes is the measure for the rest.

use crate::{
    cli::{
        Context,
        cluster_client::{ClusterClient, WatchTime},
        keys::live_sources,
    },
    driver::snapshot::space,
    exit::{Code, Problem},
    local::{
        AgentRequest,
        documents::{MemberDocument, StatusDocument},
        preview::{DryRunDocument, NodeSteps, PreviewAnswer},
    },
    render,
    report::{node::ReasonDocument, units::duration},
};
use agent_runtime::commands::{
    catalog::LazyCatalog,
    restore::{
        plan::RestorePlan,
        trial::{diverged_data, newer_doubtful},
    },
};
use protocol::{
    limits::{Timers, time_to_start},
    reason::{Reason, ReasonCode},
    time::Span,
};

/// The snapshot is downloaded and checked by the leader, then downloaded and restored by all nodes at once. Each of
/// the three takes about as long as the check.
const PASSES: u64 = 3;
/// Reads of the lock table that the agents wait for between the first fence and the first write.
const ROUNDS: u64 = 6;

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
    let request = AgentRequest::Preview { rollback, source: named.clone(), min_etcd };
    let preview: PreviewAnswer = client.ask(&request).await?;
    let status: StatusDocument = client.ask(&AgentRequest::Status).await?;
    let age = source.taken.map(|taken| catalog.executor.ports.clock.unix().saturating_sub(taken));
    let reached =
        preview.highest_revision.max(plan.reached).max(live_revision(context, lazy, &status).await);
    let behind = source.is_comparable.then(|| reached.saturating_sub(source.revision));
    let survivors: Vec<&MemberDocument> = status.members.iter().filter(|it| has_data(it)).collect();
    // unless a snapshot is named, a newer one is made from the members' data
    let salvages = named.is_none() && source.is_comparable && !survivors.is_empty();
    let mut obstacles = preview.obstacles;
    let needs_snapshot = !salvages || source.size > 0;
    obstacles
        .extend(source.tried.as_ref().err().filter(|_| needs_snapshot).map(ReasonDocument::from));
    let refusal = source.login_refusal.filter(|_| rollback && !salvages && catalog.ctrl.opened);
    obstacles.extend(
        refusal.map(|why| ReasonDocument::from(&Reason::new(ReasonCode::EtcdRefuses, why))),
    );
    obstacles.extend(too_full(&status, source.size));
    if named.is_none() {
        obstacles.extend(
            newer_doubtful(catalog, &source.name, salvages).await?.as_ref().map(Into::into),
        );
    }
    let diverged = diverged_data(catalog).await?;
    let set_aside = diverged.iter().map(|(name, data)| data.fate(name));
    let warnings = Vec::from_iter(set_aside.chain(plan.warnings.iter().cloned()));
    let holds_data =
        |name: &String| diverged.contains_key(name) || survivors.iter().any(|it| it.name == *name);
    let measured = source.tried.ok();
    let timers = &context.settings()?.timers;
    let document = DryRunDocument {
        schema: "requorum.dry-run/1",
        source: source.name,
        revision: source.revision,
        size: source.size,
        age,
        revisions_lost: if salvages { Some(0) } else { behind }.filter(|_| diverged.is_empty()),
        loses: loses(
            source.revision,
            behind.filter(|it| *it > 0 || diverged.is_empty()),
            age,
            salvages.then_some(&survivors[..]),
        ),
        nodes: preview
            .nodes
            .into_iter()
            .map(|(name, left_out)| steps(holds_data(&name), name, left_out))
            .collect(),
        measured_ms: measured.map(|span| span.0),
        estimate: measured.map(|check| estimate(check, source.size, timers)),
        obstacles,
    };
    render::dry_run_with_warnings(&document, &warnings, context.output);
    match document.obstacles.first() {
        None => Ok(()),
        Some(first) => {
            Err(Problem::new(Code::Refused, "this restore is currently blocked")
                .because(&first.code))
        }
    }
}

/// The revision that etcd serves, or 0. The votes lack the writes of the last seconds.
async fn live_revision(
    context: &Context<'_>,
    lazy: &LazyCatalog<'_>,
    status: &StatusDocument,
) -> u64 {
    if status.verdict != "quorum-alive" {
        return 0;
    }
    live_sources(context, lazy).await.present_revision().await
}

fn has_data(member: &MemberDocument) -> bool {
    let vote = member.vote.as_deref().filter(|_| member.fresh);
    matches!(vote, Some("healthy" | "no-quorum" | "stopped" | "stopped-by-operator"))
}

fn loses(
    revision: u64,
    behind: Option<u64>,
    age: Option<u64>,
    survivors: Option<&[&MemberDocument]>,
) -> String {
    let since = age.map(|age| format!(" from the last {}", duration(age))).unwrap_or_default();
    match (survivors, behind) {
        (Some(survivors), _) => format!(
            "no write that is on {}: the restore reaches revision {} or later, because data newer than the snapshot is saved first",
            survivors.iter().map(|it| it.name.as_str()).collect::<Vec<_>>().join(" or "),
            survivors.iter().map(|it| it.revision).fold(revision, u64::max)
        ),
        (None, Some(0)) => format!("any writes{since}; none are known"),
        (None, Some(1)) => format!("the writes{since}: at least 1 revision"),
        (None, Some(behind)) if age.is_none() => format!("at least {behind} revisions"),
        (None, Some(behind)) => format!("the writes{since}: at least {behind} revisions"),
        (None, None) => "all current data, which is set aside and replaced by this state".into(),
    }
}

fn steps(keeps: bool, name: String, left_out: Option<String>) -> NodeSteps {
    let all = [
        (keeps, "save its state"),
        (keeps, "stop etcd"),
        (true, "download and restore"),
        (keeps, "move its data to .requorum/old"),
        (true, "start"),
        (true, "compare"),
        (true, "let clients in"),
    ];
    let steps = all.into_iter().filter(|(applies, _)| *applies && left_out.is_none());
    NodeSteps { steps: steps.map(|(_, step)| step).collect(), name, left_out }
}

fn too_full(status: &StatusDocument, size: u64) -> Vec<ReasonDocument> {
    let needed = space::needed_to_restore(size);
    let members = status.overview.iter().flat_map(|overview| &overview.members);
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

/// Seconds from the first fence until clients are let in.
fn estimate(check: Span, size: u64, timers: &Timers) -> u64 {
    let waits = timers.poll.times(ROUNDS);
    (waits + check.times(PASSES) + time_to_start(size)).0.div_ceil(1000)
}
