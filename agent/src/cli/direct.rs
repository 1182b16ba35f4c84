//! Verbs that ask etcd itself and need no agent: `check`, `cluster-is-healthy`, `member-is-leader`, `compact`
//! and `defrag`.

use super::Context;
use crate::{
    exit::{Code, Problem},
    local::{
        check::{CheckDocument, MemberCheckDocument},
        documents::AlarmDocument,
    },
    ports::etcd::{EtcdError, MemberEndpoint},
    render,
};
use futures_util::future::join_all;
use protocol::{
    cluster::Seat,
    observation::{EtcdStatus, ProbeResult},
};

fn own_url<'a>(context: &'a Context<'_>) -> Result<&'a str, Problem> {
    let settings = context.settings()?;
    let seat = settings.own_seat();
    seat.map(|seat| seat.client_url.as_str())
        .ok_or_else(|| Problem::new(Code::Usage, "ETCD_NAME is not in ETCD_INITIAL_CLUSTER"))
}

fn call_failed(error: EtcdError) -> Problem {
    Problem::new(Code::Failed, "etcd refused the request or did not respond")
        .because(error)
        .next("requorum check")
}

/// The status of this node's etcd, or why it gave none.
pub(super) fn expect_status(answer: ProbeResult, url: &str) -> Result<EtcdStatus, Problem> {
    match answer {
        ProbeResult::Status(status) => Ok(status),
        ProbeResult::Refused { why, .. } => Err(not_allowed(url, &why)),
        ProbeResult::NoAnswer => {
            let text = format!("this node's etcd does not answer at {url}");
            Err(Problem::new(Code::Failed, text).next("requorum status"))
        }
    }
}

pub(super) fn not_allowed(url: &str, why: &str) -> Problem {
    Problem::new(Code::Failed, format!("etcd at {url} refuses this node's requests"))
        .because(why)
        .next(
            "fix the cause; if etcd requires authentication, log in as root with a \
         certificate (ETCDCTL_CACERT, ETCDCTL_CERT, ETCDCTL_KEY) or a password (ETCDCTL_USER)",
        )
}

/// If no linearizable read succeeded, but a member refuses our requests, there may still be a quorum.
fn refused_by_a_member(check: &CheckDocument) -> Option<Problem> {
    let member = check.members.iter().find(|member| member.refused.is_some())?;
    Some(not_allowed(&member.client_url, member.refused.as_deref()?))
}

/// Asks all members for their status: those that etcd lists, or else those in the settings.
pub(super) async fn check_members(context: &Context<'_>) -> Result<CheckDocument, Problem> {
    let seats = &context.settings()?.seats;
    let configured = seats.iter().map(|seat| (seat.name.clone(), seat.client_url.clone()));
    let mut members = probe_all(context, configured).await;
    let answering = members.iter().filter(|member| member.answers && member.refused.is_none());
    let Some(best) = answering.max_by_key(|member| member.linearizable) else {
        return Ok(CheckDocument::new(members));
    };
    let listed = context.etcd.addresses(&MemberEndpoint::Client(best.client_url.clone())).await;
    let Some(listed) = listed.ok().filter(|listed| !listed.is_empty()) else {
        return Ok(CheckDocument::new(members));
    };
    // The settings may have a client URL that suits this node better than the advertised one.
    let configured_as = |[name, peer_url, client_url]: &[String; 3]| {
        let same = |seat: &&Seat| {
            seat.peer_url == *peer_url || (seat.name == *name && seat.client_url == *client_url)
        };
        seats.iter().find(same).map(|seat| &seat.name)
    };
    members.retain(|member| listed.iter().any(|it| configured_as(it) == Some(&member.name)));
    let others = listed.iter().filter(|it| configured_as(it).is_none());
    members
        .extend(probe_all(context, others.map(|[name, _, url]| (name.clone(), url.clone()))).await);
    members.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(CheckDocument::new(members))
}

/// Asks members, given by name and client URL, at the same time.
async fn probe_all(
    context: &Context<'_>,
    members: impl Iterator<Item = (String, String)>,
) -> Vec<MemberCheckDocument> {
    let probe = async |(name, url): (String, String)| {
        let answer = match url.is_empty() {
            true => ProbeResult::NoAnswer,
            false => context.etcd.probe(&MemberEndpoint::Client(url.clone())).await,
        };
        MemberCheckDocument::new(name, url, &answer)
    };
    join_all(members.map(probe)).await
}

/// etcd has a quorum but accepts no writes, because of an alarm.
pub(super) fn alarm_problem(alarm: &AlarmDocument) -> Problem {
    let text = format!("etcd rejects writes: {}", alarm.says);
    Problem::new(Code::Degraded, text).next(alarm.cure.clone())
}

pub(super) async fn check(context: &Context<'_>) -> Result<(), Problem> {
    let check = check_members(context).await?;
    render::check(&check, context.output);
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
    let check = check_members(context).await?;
    if check.members.iter().any(|member| member.linearizable) {
        render::message("etcd has a quorum", context.output);
        return Ok(());
    }
    Err(refused_by_a_member(&check).unwrap_or_else(|| {
        Problem::new(Code::QuorumLost, "no linearizable read succeeds through any member")
            .next("requorum explain")
    }))
}

pub(super) async fn member_is_leader(context: &Context<'_>) -> Result<(), Problem> {
    let url = own_url(context)?.to_owned();
    let status =
        expect_status(context.etcd.probe(&MemberEndpoint::Client(url.clone())).await, &url)?;
    if status.leader == Some(status.member_id) {
        render::message("this member is etcd's leader", context.output);
        return Ok(());
    }
    Err(Problem::new(Code::Failed, "this member is not etcd's leader"))
}

pub(super) async fn compact(context: &Context<'_>) -> Result<(), Problem> {
    let endpoint = MemberEndpoint::Client(own_url(context)?.to_owned());
    let revision = context.etcd.compact(&endpoint, 0).await.map_err(call_failed)?;
    render::message(&format!("compacted the history up to revision {revision}"), context.output);
    Ok(())
}

pub(super) async fn defrag(context: &Context<'_>) -> Result<(), Problem> {
    let url = own_url(context)?.to_owned();
    let endpoint = MemberEndpoint::Client(url.clone());
    // a defragmentation may take minutes, so find out first whether etcd answers at all
    expect_status(context.etcd.probe(&endpoint).await, &url)?;
    context.etcd.defragment(&endpoint).await.map_err(call_failed)?;
    render::message("defragmented this node's member", context.output);
    Ok(())
}
