//! `doctor`: checks what an agent needs on this node, before one is started or while one runs.
//!
//! Each check gives a finding with what to do about it. The worst finding decides the exit code. Nothing is
//! changed, except objects and rows that only such tests use. What keeps an agent from starting is checked
//! by the agent's own functions, so that both report the same ([`agent`](super::agent)).

mod bundle;
mod members;
mod node;
mod pod;
mod pruning;
pub(super) mod readiness;
mod running_agent;
mod stores;
mod unlisted;

use super::Context;
use crate::{
    config::{Settings, shown},
    local::doctor::{CheckOutcome, DoctorDocument, Finding},
    render,
};
use agent_runtime::exit::{Code, Problem};
use std::collections::BTreeSet;

/// Makes all checks and prints the findings.
pub(super) async fn run(context: &Context<'_>) -> Result<(), Problem> {
    let mut findings = match &context.settings {
        Ok(settings) => check_all(context, settings).await,
        Err(problem) => {
            let rest = "skipped: the other checks require valid settings";
            vec![
                Finding::of("settings", CheckOutcome::Failure, problem.clone()),
                Finding::new("the rest", CheckOutcome::Unknown, rest),
            ]
        }
    };
    if crate::config::pod_of(&context.values).is_some() {
        pod::adapt(&mut findings);
    }
    let document = DoctorDocument::new(findings);
    render::doctor(&document, context.output);
    conclude(&document)
}

/// Makes all checks at the same time.
async fn check_all(context: &Context<'_>, settings: &Settings) -> Vec<Finding> {
    let (ready, unit, start, stores, unlisted, pruning, etcd, recorded, listed, agent, bundle) = tokio::join!(
        readiness::check(context.factory, settings),
        node::unit(context, settings),
        node::start(context, settings),
        stores::check(context, settings),
        unlisted::check(context, settings),
        pruning::check(context, settings),
        node::etcd(context, settings),
        members::recorded(context, settings),
        members::listed(context, settings),
        running_agent::check(context, settings),
        bundle::check(context, settings),
    );
    let mut findings = vec![settings_finding(context, settings)];
    let mut ready = ready.into_iter();
    findings.extend(ready.next().into_iter().chain([unit, start]).chain(ready));
    findings.extend(node::sandbox(settings).await);
    findings.extend(stores);
    findings.extend(unlisted);
    findings.extend([pruning, etcd]);
    findings.extend(recorded);
    findings.extend(listed);
    findings.extend(bundle);
    findings.extend(agent);
    findings
}

/// The finding for valid settings, with their sources.
fn settings_finding(context: &Context<'_>, settings: &Settings) -> Finding {
    if let Some(phase) = settings.hold.as_ref().filter(|phase| !phase.is_empty()) {
        let says = format!(
            "REQUORUM_HOLD is set, so this agent would hang in the phase `{phase}` of a restore that it leads"
        );
        return Finding::new("settings", CheckOutcome::Failure, says)
            .next("remove that setting, which is only for drills, and restart the agent");
    }
    if let Some(flaw) = settings.webhook.as_ref().and_then(|webhook| webhook.flaw.as_ref()) {
        let problem = Problem::new(Code::Usage, flaw)
            .next("correct it; docs/reference/monitoring.md#webhook has examples");
        return Finding::of("settings", CheckOutcome::Warning, problem);
    }
    if let Some(warning) = crate::config::empty_yaml(&context.values) {
        return Finding::of("settings", CheckOutcome::Warning, warning);
    }
    let rows = shown(settings, &context.values);
    let origins: BTreeSet<String> = rows.into_iter().filter_map(|row| row.origin).collect();
    let origins = origins.into_iter().collect::<Vec<_>>().join(", ");
    Finding::new("settings", CheckOutcome::Ok, format!("valid; read from: {origins}"))
}

fn conclude(document: &DoctorDocument) -> Result<(), Problem> {
    let count = document.count(document.verdict);
    let (code, sentence) = match document.verdict {
        CheckOutcome::Ok => return Ok(()),
        CheckOutcome::Warning => {
            (Code::Warned, format!("this node is ready for the agent; warnings: {count}"))
        }
        CheckOutcome::Unknown => (
            Code::Unseen,
            format!(
                "cannot determine whether this node is ready for the agent; inconclusive checks: {count}"
            ),
        ),
        CheckOutcome::Failure => {
            (Code::Unfit, format!("this node is not ready for the agent; failures: {count}"))
        }
    };
    Err(Problem::new(code, sentence)
        .next("fix the reported problems, then run requorum doctor again"))
}
