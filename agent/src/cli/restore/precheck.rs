//! Asks the agent whether it would accept a restore, before the command stores and adopts a snapshot for it.

use crate::{
    cli::{
        Context,
        cluster_client::{ClusterClient, WatchTime},
        operator_commands::refusal,
    },
    local::{AgentRequest, ReplyDocument, preview::PreviewAnswer},
};
use agent_runtime::{commands::catalog::SnapshotCatalog, exit::Problem};
use protocol::version::EtcdVersion;

#[derive(serde::Deserialize)]
#[serde(untagged)]
enum Answer {
    Preview(PreviewAnswer),
    /// The agent has no view of the cluster.
    Refused(ReplyDocument),
}

/// Fails as the request would. `min_etcd`: what the snapshot needs, if that is known yet.
pub(super) async fn ask_agent(
    context: &Context<'_>,
    catalog: &SnapshotCatalog,
    rollback: bool,
    min_etcd: Option<EtcdVersion>,
) -> Result<(), Problem> {
    let source = Some(catalog.source_folder());
    let min_etcd = min_etcd.map(|version| version.to_string());
    let client = ClusterClient::find(context, WatchTime::AfterWaking).await?;
    let reply = match client.ask(&AgentRequest::Preview { rollback, source, min_etcd }).await? {
        Answer::Preview(preview) => preview.refusal,
        Answer::Refused(reply) => Some(reply),
    };
    reply.map_or(Ok(()), |reply| Err(refusal(reply)))
}
