//! Asks the agent whether it would accept a restore, before the command stores and adopts a snapshot for it.

use crate::{
    cli::{
        Context,
        cluster_client::{ClusterClient, WatchTime},
        operator_commands::refusal,
        snapshot::SnapshotCatalog,
    },
    exit::Problem,
    local::{AgentRequest, ReplyDocument, preview::PreviewAnswer},
};
use protocol::{manifest::Manifest, source::lineage, version::EtcdVersion};

#[derive(serde::Deserialize)]
#[serde(untagged)]
enum Answer {
    Preview(PreviewAnswer),
    /// The agent has no view of the cluster.
    Refused(ReplyDocument),
}

/// Stands in a dry run for the key that a snapshot gets when it is stored.
pub(super) fn unstored_key(catalog: &SnapshotCatalog) -> String {
    Manifest::folder(lineage(&catalog.ctrl))
}

/// Fails as the request would. `min_etcd`: what the snapshot needs, if that is known yet.
pub(super) async fn ask_agent(
    context: &Context<'_>,
    rollback: bool,
    min_etcd: Option<EtcdVersion>,
) -> Result<(), Problem> {
    let source = Some(unstored_key(&SnapshotCatalog::open(context).await?));
    let min_etcd = min_etcd.map(|version| version.to_string());
    let client = ClusterClient::find(context, WatchTime::AfterWaking).await?;
    let reply = match client.ask(&AgentRequest::Preview { rollback, source, min_etcd }).await? {
        Answer::Preview(preview) => preview.refusal,
        Answer::Refused(reply) => Some(reply),
    };
    reply.map_or(Ok(()), |reply| Err(refusal(reply)))
}
