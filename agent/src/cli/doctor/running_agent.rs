//! Checks that this node's agent runs with the current settings, and asks it whether the cluster is protected.

use super::super::{Context, pod::adapt_hint, without_agent::open_cluster};
use crate::{
    config::{Settings, SettingsAtStart},
    local::{
        AgentRequest, client,
        doctor::{CheckOutcome, Finding},
        documents::StatusDocument,
    },
};
use agent_runtime::commands::stores::read_cluster_record;
use protocol::reason::ReasonCode;

pub(super) async fn check(context: &Context<'_>, settings: &Settings) -> Vec<Finding> {
    let socket = context.socket();
    let mut problem =
        match client::ask_if_there::<StatusDocument>(&socket, &AgentRequest::Status).await {
            Ok(Some(status)) => {
                return [Some(current_settings(context, settings)), protection(status)]
                    .into_iter()
                    .flatten()
                    .collect();
            }
            Ok(None) => client::no_agent(&socket),
            Err(problem) => problem,
        };
    if let Some(pod) = &settings.pod {
        adapt_hint(pod, &mut problem);
    }
    let is_adopted = incarnation(context, settings).await.is_some_and(|inc| inc > 0);
    vec![Finding::of("agent", warning_if(is_adopted), problem)]
}

/// Installation scripts run `doctor` before the agents have adopted the cluster, and rely on its exit code.
const fn warning_if(is_wrong: bool) -> CheckOutcome {
    if is_wrong { CheckOutcome::Warning } else { CheckOutcome::Ok }
}

async fn incarnation(context: &Context<'_>, settings: &Settings) -> Option<u64> {
    let state = context.factory.machine(settings).memory().await.ok()?;
    if state.opened > 0 {
        return Some(state.opened);
    }
    let (executor, uid) = open_cluster(context, settings, &state).await.ok()??;
    Some(read_cluster_record(&executor, uid).await.ok()??.inc)
}

fn current_settings(context: &Context<'_>, settings: &Settings) -> Finding {
    let ok = |text| Finding::new("agent", CheckOutcome::Ok, text);
    match SettingsAtStart::read(&context.state_dir).map(|record| record.changed()) {
        None => ok("running; it has not recorded its settings, so they were not compared"),
        Some(Ok(names)) if names.is_empty() => ok("running; its settings files are unchanged"),
        Some(Ok(names)) => {
            let names = Vec::from_iter(names).join(", ");
            let text = format!("the running agent's settings differ from the files: {names}");
            let restart = settings.pod.as_ref().map_or_else(
                || "systemctl restart requorum".into(),
                |it| format!("kubectl -n {} delete pod {}", it.settings.namespace, it.name),
            );
            Finding::new("agent", CheckOutcome::Warning, text).next(restart)
        }
        Some(Err(problem)) => Finding::of("agent", CheckOutcome::Warning, problem),
    }
}

fn protection(status: StatusDocument) -> Option<Finding> {
    let overview = status.overview;
    if overview.is_starting {
        return Some(Finding::new(
            "protected",
            CheckOutcome::Ok,
            format!("not checked: {}", overview.summary),
        ));
    }
    let protection = overview.protection?;
    let is_adopted = protection.reasons.iter().all(|it| it.code != ReasonCode::NotFounded.name());
    let outcome = warning_if(is_adopted && !protection.protected);
    let next = (!overview.asked.is_empty()).then(|| overview.asked.join("; "));
    Some(Finding { next, ..Finding::new("protected", outcome, protection.sentence()) })
}
