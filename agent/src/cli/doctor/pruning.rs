//! Checks that something deletes old snapshots.

use super::super::{Context, azure};
use crate::{
    config::Settings,
    local::doctor::{CheckOutcome, Finding},
};
use agent_ports::object_store::StoreError;
use agent_runtime::{
    commands::catalog::SnapshotCatalog,
    report::{
        storage::{HOW_TO_PRUNE, PRUNED_FOR},
        units::{ago, duration},
    },
};
use protocol::wire::Keys;

/// It warns only after a week without pruning. Until then a timer may not have run yet, and the bill is small.
pub(super) async fn check(context: &Context<'_>, settings: &Settings) -> Finding {
    let finding = |outcome, says: String| Finding::new("pruning", outcome, says);
    if settings.prunes
        && let Err(StoreError::Forbidden(why)) = try_to_delete(context, settings).await
    {
        let says = "REQUORUM_PRUNE is automatic, but this node may not delete snapshots";
        let next = "allow s3:DeleteObject: docs/guides/set-up-aws.md#let-the-agents-prune";
        let next = azure::or(settings, azure::ALLOW_DELETING, next);
        return Finding { because: Some(why), ..finding(CheckOutcome::Failure, says.into()) }
            .next(next);
    }
    // other checks report it if there is no cluster or the stores fail
    let read = async {
        let SnapshotCatalog { executor, uid, .. } = context.catalog().await.ok()?;
        Some((executor.history(&uid).await.ok()?, executor.ports.clock.unix()))
    };
    let read = read.await;
    let since = read.as_ref().map(|(it, now)| now.saturating_sub(it.pruned.unwrap_or(it.began)));
    if let Some(since) = since.filter(|since| *since >= PRUNED_FOR) {
        let says = format!("nothing has pruned old snapshots for {}", duration(since));
        let next =
            if settings.prunes { "requorum snapshot prune --all-for 24h" } else { HOW_TO_PRUNE };
        return finding(CheckOutcome::Warning, says).next(next);
    }
    match read.and_then(|(history, now)| Some(ago(history.pruned?, now))) {
        Some(ago) => finding(CheckOutcome::Ok, format!("snapshots were last pruned {ago}")),
        None if settings.prunes => {
            finding(CheckOutcome::Ok, "the agents prune old snapshots".into())
        }
        None => {
            let says = "nothing prunes old snapshots, so the bucket keeps growing";
            finding(CheckOutcome::Ok, says.into()).next(HOW_TO_PRUNE)
        }
    }
}

/// Deletes two objects that do not exist. The policy covers their keys, but they belong to no cluster.
async fn try_to_delete(context: &Context<'_>, settings: &Settings) -> Result<(), StoreError> {
    let Ok(ports) = context.factory.ports(settings).await else { return Ok(()) };
    for key in ["inc/0/snap/none.json", "inc/0/data/none.db"] {
        ports.store.delete(&Keys::probe(&settings.prefix, key)).await?;
    }
    Ok(())
}
