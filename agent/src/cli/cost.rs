//! `status --cost`: the agents report their requests, and this command lists the bucket.

use super::{Context, operator_commands::show};
use crate::{local::documents::StatusDocument, render};
use agent_runtime::{
    commands::stores::store_problem,
    exit::Problem,
    report::{
        storage::{OldVersions, old_versions},
        storage_cost::{StorageCost, StoredObjects},
    },
};
use protocol::wire::Keys;

/// With `watch` the bucket is still listed only once, because listings cost money.
pub(super) async fn run(context: &Context<'_>, watch: Option<u64>) -> Result<(), Problem> {
    let measured = measure(context).await.map_err(|problem| problem.clause());
    let print = |status: &StatusDocument, output| {
        let known = status.overview.storage.clone();
        let storage = measured.clone().map(|(stored, versions, export_every)| {
            StorageCost::new(stored, versions, known.is_pruned == Some(true), export_every)
        });
        render::bill(status, |cost| cost.with_storage(storage, known.notes), output);
    };
    show(context, watch, false, print).await.map(drop)
}

/// The last result is the seconds between two updates of `snapshot.db`.
async fn measure(
    context: &Context<'_>,
) -> Result<(StoredObjects, OldVersions, Option<u64>), Problem> {
    let settings = context.settings()?;
    let (ports, prefix) = (context.factory.ports(settings).await?, &settings.prefix);
    let stored = StoredObjects::list(&*ports.store, prefix).await;
    let stored = stored.map_err(|error| store_problem("the bucket", &error))?;
    let bucket = context.factory.bucket(settings).await?;
    let versions = old_versions(&*bucket, prefix, &Keys::cluster_json(prefix)).await;
    Ok((stored, versions, settings.export.then_some(settings.timers.export.0 / 1000)))
}
