//! Checks that the bucket has the files of this node's control plane.

use crate::{
    bundle::saving::BundleSaver,
    cli::{Context, agent::node_config},
    config::{EtcdOwner, Settings},
    local::doctor::{CheckOutcome, Finding},
};

pub(super) async fn check(context: &Context<'_>, settings: &Settings) -> Option<Finding> {
    let finding = |outcome, says: &str| Finding::new("bundle", outcome, says);
    let Some(mut saver) = BundleSaver::new(settings, &context.values) else {
        let says = "off: this node does not save the control plane's keys, which a snapshot needs";
        let off = finding(CheckOutcome::Ok, says)
            .next("see docs/guides/rebuild-a-control-plane.md#before");
        return matches!(settings.owner, EtcdOwner::StaticPod(_)).then_some(off);
    };
    let checked = async {
        let executor = context.executor(node_config(settings)).await.map_err(|why| why.clause())?;
        Ok::<_, String>((saver.fingerprint()?, saver.is_saved(&executor).await?))
    };
    Some(match checked.await {
        Ok((key, Some(true))) => {
            finding(CheckOutcome::Ok, &format!("the present files are saved, signed by {key}"))
        }
        Ok((key, None)) => {
            finding(CheckOutcome::Ok, &format!("the agent will save it, signed by {key}"))
        }
        Ok((_, Some(false))) => {
            finding(CheckOutcome::Warning, "the present files are not saved yet").next(
                "if that lasts for a minute, restart the agent, and see `journalctl -u requorum`",
            )
        }
        Err(why) => finding(CheckOutcome::Warning, &format!("it can't be saved: {why}"))
            .next("fix the cause; the agent keeps trying"),
    })
}
