//! `restore --keep`: restores all members from one node's diverged data.

use crate::{
    cli::{
        Context,
        cluster_client::{ClusterClient, WatchTime},
        operator_commands::send,
    },
    local::{AgentRequest, operator_name, preview::PreviewAnswer},
    render,
};
use agent_runtime::{
    commands::restore::trial::diverged_data,
    exit::{Code, Problem},
};
use protocol::divergence::node_source;

pub(super) async fn request(
    context: &Context<'_>,
    name: &str,
    because: String,
) -> Result<(), Problem> {
    let source = Some(node_source(name));
    send(context, &AgentRequest::Restore { rollback: true, source, by: operator_name(), because })
        .await
}

/// The data becomes a snapshot only after its etcd has stopped, so there is no file to test.
pub(super) async fn preview(context: &Context<'_>, name: &str) -> Result<(), Problem> {
    let client = ClusterClient::find(context, WatchTime::FreshVotes).await?;
    let request =
        AgentRequest::Preview { rollback: true, source: Some(node_source(name)), min_etcd: None };
    let preview: PreviewAnswer = client.ask(&request).await?;
    if let Some(first) = preview.obstacles.first() {
        return Err(Problem::new(Code::Refused, &first.text)
            .because(&first.code)
            .next("requorum status"));
    }
    let mut text = format!(
        "dry run, nothing was changed. Otherwise all members would be stopped, saved, and restored from the data of {name}, \
         or of a member that continues its log. All other data would be set aside"
    );
    let diverged = diverged_data(context.lazy_catalog().get().await?);
    text.extend(diverged.iter().map(|(name, data)| format!(". {name}: {data}")));
    for given_up in diverged.iter().filter_map(|(name, data)| data.given_up(name)) {
        text += &format!(". Warning: {given_up}");
    }
    render::message(&text, context.output);
    Ok(())
}

/// A warning for each member that the advised `mv` has left in this node's data directory.
pub(super) fn displaced_members(context: &Context<'_>) -> Vec<String> {
    let entries = context.settings().ok().and_then(|it| std::fs::read_dir(&it.data_dir).ok());
    let entries = entries.into_iter().flatten().flatten();
    let displaced = entries.filter(|it| it.file_name().to_string_lossy().starts_with("member.~"));
    let warning = |entry: std::fs::DirEntry| {
        format!(
            "no agent saves {0}, so no choice and no undo has the writes that only it has; to restore them, run `requorum \
             restore --rollback --from {0}/snap/db --because TEXT`",
            entry.path().display()
        )
    };
    displaced.map(warning).collect()
}
