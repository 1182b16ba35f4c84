//! `snapshot adopt`, and the request with which any command has an adoption recorded.

use crate::{
    cli::{Context, operator_commands},
    local::{AgentRequest, ReplyDocument, operator_name},
    render,
};
use agent_runtime::{
    commands::adoption::AdoptionPlan,
    exit::{Code, Problem},
};
use protocol::{cluster::Digest, limits::BECAUSE_MAX, registry::adoption};
use std::sync::OnceLock;

pub(super) async fn adopt(
    context: &Context<'_>,
    key: &str,
    because: String,
    force: Option<&str>,
) -> Result<(), Problem> {
    if !adoption::is_short(&because) {
        let length = because.len();
        let text = format!("the reason is {length} bytes long; the limit is {BECAUSE_MAX} bytes");
        return Err(Problem::new(Code::Usage, text).next("shorten it and run the command again"));
    }
    let catalog = context.catalog().await?;
    let plan = AdoptionPlan::new(&catalog, &context.settings()?.bucket, key, force).await?;
    let reply = OnceLock::new();
    let record = async |inc, sha256| {
        permit(context, inc, sha256, &because).await.map(|accepted| drop(reply.set(accepted)))
    };
    let shows_reply = !plan.is_earlier();
    let copy = plan.execute(&catalog, record).await?;
    if let Some(reply) = reply.get().filter(|_| shows_reply) {
        render::reply(reply, context.output);
    }
    if let Some(text) = copy {
        render::message(&text, context.output);
    }
    Ok(())
}

/// Records the digest of a snapshot of incarnation `inc`, with as much of the reason as fits.
pub(in crate::cli) async fn permit(
    context: &Context<'_>,
    inc: u64,
    sha256: Digest,
    because: &str,
) -> Result<ReplyDocument, Problem> {
    let request = AgentRequest::Adopt {
        sha256: sha256.to_string(),
        inc,
        by: operator_name(),
        because: because[..because.floor_char_boundary(BECAUSE_MAX)].into(),
        said: Some(context.factory.clock().unix()),
    };
    operator_commands::command(context, &request).await
}
