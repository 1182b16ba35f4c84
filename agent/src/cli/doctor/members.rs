//! Looks for this node in the cluster record and in etcd's member list. The other entries of `ETCD_INITIAL_CLUSTER`
//! matter only for founding.

use super::super::{
    Context, direct::connection, setup::stores::other_cluster, without_agent::open_cluster,
};
use crate::{
    config::Settings,
    local::doctor::{CheckOutcome, Finding},
};
use agent_runtime::commands::stores::read_records;
use protocol::{cluster::Seat, registry::ClusterRecord};

/// `None` if there is no cluster yet, or if it can't be read, which other checks report.
pub(super) async fn recorded(context: &Context<'_>, settings: &Settings) -> Option<Finding> {
    if let Some(problem) = other_cluster(context.factory, settings, false).await {
        return Some(Finding::of("record", CheckOutcome::Failure, problem));
    }
    let state = context.factory.machine(settings).memory().await.ok()?;
    let (executor, uid) = open_cluster(context, settings, &state).await.ok()??;
    let records = read_records(&executor, &uid).await.ok()?;
    let held = records.seat_of(&settings.instance, &state);
    Some(compare_record(settings, records.ctrl.as_ref()?, held))
}

fn compare_record(settings: &Settings, ctrl: &ClusterRecord, held: Option<&Seat>) -> Finding {
    let name = &settings.name;
    if let Some(Seat { name: old, .. }) = held.filter(|seat| seat.name != *name) {
        let says = format!("this machine is registered as {old}, but ETCD_NAME is {name}");
        return Finding::new("record", CheckOutcome::Failure, says).next(format!(
            "correct ETCD_NAME, or if the node was renamed: requorum rename {old} {name}"
        ));
    }
    let pair = |seat: &Seat| format!("{}={}", seat.name, seat.peer_url);
    let next = "for a new node: requorum join; otherwise `requorum explain` shows whether action is required";
    let own = settings.own_seat().map(pair).unwrap_or_default();
    compare(("record", "the cluster record"), &own, ctrl.seats.iter().map(pair).collect(), next)
}

/// `None` if etcd has no quorum or does not answer, which another check reports.
pub(super) async fn listed(context: &Context<'_>, settings: &Settings) -> Option<Finding> {
    let own = settings.own_seat()?;
    let (endpoint, _) = connection::own_running(context).await.ok()?;
    let listed = context.etcd.members(&endpoint).await.ok()?;
    let listed = listed.into_iter().map(|member| member.peer_url).collect();
    let next = "correct ETCD_INITIAL_CLUSTER, or if this node has moved: etcdctl member update ID --peer-urls=URL";
    Some(compare(("members", "etcd's member list"), &own.peer_url, listed, next))
}

fn compare(
    (what, other): (&'static str, &str),
    own: &str,
    found: Vec<String>,
    next: &str,
) -> Finding {
    if found.iter().any(|it| it == own) {
        return Finding::new(what, CheckOutcome::Ok, format!("{other} has this node, {own}"));
    }
    let says = format!("this node is {own}, but {other} has {}", found.join(", "));
    Finding::new(what, CheckOutcome::Warning, says).next(next)
}
