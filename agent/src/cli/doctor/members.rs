//! Compares this node's `ETCD_NAME` and `ETCD_INITIAL_CLUSTER` with the cluster record and with etcd's member list.

use super::super::{
    Context,
    without_agent::{open_cluster, read_cluster_record},
};
use crate::{
    config::Settings,
    local::doctor::{CheckOutcome, Finding},
    ports::etcd::MemberEndpoint,
};
use protocol::{
    cluster::{Seat, SeatId},
    registry::ClusterRecord,
};
use std::collections::BTreeSet;

/// `None` if there is no cluster yet, or if it can't be read, which other checks report.
pub(super) async fn recorded(context: &Context<'_>, settings: &Settings) -> Option<Finding> {
    let state = context.factory.machine(settings).memory().await.ok()?;
    let (executor, uid) = open_cluster(context, settings, &state).await.ok()??;
    let ctrl = read_cluster_record(&executor, uid).await.ok()??;
    Some(compare_record(settings, &ctrl, state.seat_id))
}

fn compare_record(settings: &Settings, ctrl: &ClusterRecord, held: Option<SeatId>) -> Finding {
    let name = &settings.name;
    if let Some(Seat { name: old, .. }) =
        held.and_then(|held| ctrl.seat(held)).filter(|seat| seat.name != *name)
    {
        let says = format!("this machine is registered as {old}, but ETCD_NAME is {name}");
        return Finding::new("record", CheckOutcome::Failure, says).next(format!(
            "correct ETCD_NAME, or if the node was renamed: requorum rename {old} {name}"
        ));
    }
    let pairs = |seats: &[Seat]| {
        seats.iter().map(|seat| format!("{}={}", seat.name, seat.peer_url)).collect()
    };
    let next = "correct ETCD_INITIAL_CLUSTER if it is out of date; `requorum explain` shows whether further action is required";
    compare(("record", "the cluster record"), &pairs(&settings.seats), &pairs(&ctrl.seats), next)
}

/// `None` if etcd has no quorum or does not answer, which another check reports.
pub(super) async fn listed(context: &Context<'_>, settings: &Settings) -> Option<Finding> {
    let own = settings.seats.iter().find(|seat| seat.name == settings.name)?;
    let listed =
        context.etcd.members(&MemberEndpoint::Client(own.client_url.clone())).await.ok()?;
    let listed = listed.into_iter().map(|member| member.peer_url).collect();
    let configured = settings.seats.iter().map(|seat| seat.peer_url.clone()).collect();
    let next = "correct ETCD_INITIAL_CLUSTER, or if a node has moved: etcdctl member update ID --peer-urls=URL";
    Some(compare(("members", "etcd's member list"), &configured, &listed, next))
}

fn compare(
    (what, other): (&'static str, &str),
    configured: &BTreeSet<String>,
    found: &BTreeSet<String>,
    next: &str,
) -> Finding {
    let sides = [("ETCD_INITIAL_CLUSTER", configured - found), (other, found - configured)];
    let differences: Vec<String> = sides
        .into_iter()
        .filter(|(_, only)| !only.is_empty())
        .map(|(side, only)| format!("only {side} has {}", Vec::from_iter(only).join(", ")))
        .collect();
    if differences.is_empty() {
        return Finding::new(
            what,
            CheckOutcome::Ok,
            format!("ETCD_INITIAL_CLUSTER matches {other}"),
        );
    }
    Finding::new(what, CheckOutcome::Warning, differences.join("; ")).next(next)
}
