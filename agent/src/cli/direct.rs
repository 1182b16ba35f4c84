//! Verbs that ask etcd itself and need no agent: `check`, `cluster-is-healthy`, `member-is-leader`, `compact`
//! and `defrag`.

pub(super) mod connection;

use super::Context;
use crate::{
    local::{
        check::{CheckDocument, MemberCheckDocument},
        documents::AlarmDocument,
    },
    render,
};
use agent_ports::etcd::EtcdError;
use agent_runtime::exit::{Code, Problem};
use connection::{Members, not_allowed};

fn call_failed(error: EtcdError) -> Problem {
    Problem::new(Code::Failed, "etcd refused the request or did not respond")
        .because(error)
        .next("requorum check")
}

/// If no linearizable read succeeded, but a member refuses our requests, there may still be a quorum.
fn refused_by_a_member(check: &CheckDocument) -> Option<Problem> {
    let member = check.members.iter().find(|member| member.refused.is_some())?;
    Some(not_allowed(&member.client_url, member.refused.as_deref()?))
}

/// Asks all members for their status.
pub(super) async fn check_members(context: &Context<'_>) -> Result<CheckDocument, Problem> {
    Ok(document(&Members::check(context).await?))
}

fn document(members: &Members) -> CheckDocument {
    let all = members.all.iter().cloned();
    CheckDocument::new(
        all.map(|it| MemberCheckDocument::new(it.name, it.client_url, &it.answer)).collect(),
        members.cluster_id,
        members.clusters(),
    )
}

/// etcd has a quorum but accepts no writes, because of an alarm.
pub(super) fn alarm_problem(alarm: &AlarmDocument) -> Problem {
    let text = format!("etcd rejects writes: {}", alarm.says);
    Problem::new(Code::Degraded, text).next(alarm.cure.clone())
}

pub(super) async fn check(context: &Context<'_>) -> Result<(), Problem> {
    let members = Members::check(context).await?;
    let clusters = members.clusters();
    let identified = connection::refuse_foreign(members.cluster_id, &clusters);
    let mut check = document(&members);
    if identified.is_err() {
        check.verdict = if clusters.len() > 1 { "two-clusters" } else { "another-cluster" };
    }
    render::check(&check, context.output);
    identified?;
    let all = check.members.len();
    let healthy = check.members.iter().filter(|member| member.linearizable).count();
    let sentence = format!("{healthy} of {all} members serve linearizable reads");
    if let Some(alarm) = check.alarms.first().filter(|_| healthy > 0) {
        return Err(alarm_problem(alarm));
    }
    match healthy {
        0 => Err(refused_by_a_member(&check)
            .unwrap_or_else(|| Problem::new(Code::QuorumLost, sentence).next("requorum explain"))),
        fewer if fewer < all => Err(Problem::new(Code::Degraded, sentence)
            .because("the others don't answer, refuse requests or have no quorum")
            .next("requorum status")),
        _ => Ok(()),
    }
}

pub(super) async fn cluster_is_healthy(context: &Context<'_>) -> Result<(), Problem> {
    let members = Members::check(context).await?;
    if members.serving(context)?.is_some() {
        render::message("etcd has a quorum", context.output);
        return Ok(());
    }
    Err(refused_by_a_member(&document(&members)).unwrap_or_else(|| {
        Problem::new(Code::QuorumLost, "no linearizable read succeeds through any member")
            .next("requorum explain")
    }))
}

pub(super) async fn member_is_leader(context: &Context<'_>) -> Result<(), Problem> {
    let (_, status) = connection::own_running(context).await?;
    if status.leader == Some(status.member_id) {
        render::message("this member is etcd's leader", context.output);
        return Ok(());
    }
    Err(Problem::new(Code::Failed, "this member is not etcd's leader"))
}

pub(super) async fn compact(context: &Context<'_>) -> Result<(), Problem> {
    let (endpoint, _) = connection::own_running(context).await?;
    let revision = context.etcd.compact(&endpoint, 0).await.map_err(call_failed)?;
    render::message(&format!("compacted the history up to revision {revision}"), context.output);
    Ok(())
}

pub(super) async fn defrag(context: &Context<'_>) -> Result<(), Problem> {
    let (endpoint, _) = connection::own_running(context).await?;
    context.etcd.defragment(&endpoint).await.map_err(call_failed)?;
    render::message("defragmented this node's member", context.output);
    Ok(())
}
