//! With `REQUORUM_CLOUD=ec2-unlisted`, names the machines that this node's agent would not count as gone if EC2 did not
//! list them (`docs/protocol/fences.md#cloud-evidence`).

use super::super::{Context, without_agent::open_cluster};
use crate::{
    config::Settings,
    local::doctor::{CheckOutcome, Finding},
};
use agent_runtime::commands::stores::read_records;
use protocol::coordinator::CloudTrust;

/// `None` with another setting, without a cluster, or if a store or EC2 fails, which other checks report.
pub(super) async fn check(context: &Context<'_>, settings: &Settings) -> Option<Finding> {
    if settings.cloud != CloudTrust::Unlisted {
        return None;
    }
    let state = context.factory.machine(settings).memory().await.ok()?;
    let (executor, uid) = open_cluster(context, settings, &state).await.ok()??;
    let records = read_records(&executor, &uid).await.ok()?;
    let cloud = executor.ports.cloud.as_ref()?;
    let (_, scope) = cloud.instance_states(&settings.instance, &[]).await.ok()?;
    let excluded = records.ctrl.as_ref()?.seats.iter().filter_map(|seat| {
        let machine = &records.seat(seat.id).ran.as_ref()?.instance;
        let why = records.why_not_gone_if_unlisted(machine, scope.as_deref())?;
        Some(format!("{} ({machine}): {why}", seat.name))
    });
    let excluded = Vec::from_iter(excluded).join("; ");
    Some(if excluded.is_empty() {
        let says = "EC2 has listed every member's machine in this node's account and region";
        Finding::new("unlisted", CheckOutcome::Ok, says)
    } else {
        let says = format!("REQUORUM_CLOUD=ec2-unlisted does not apply to {excluded}");
        Finding::new("unlisted", CheckOutcome::Warning, says)
            .next("once such a machine is gone for good, run `requorum attest NAME --because TEXT`")
    })
}
