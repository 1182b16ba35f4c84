//! Makes the body of a webhook's call from a template: JSON whose strings may contain `{{name}}`.
//!
//! The template is parsed first, and values are put into its strings. So no text can change its structure.

use super::{
    history::{
        HistoryEvent,
        incidents::{self, Topic},
    },
    units::moment,
};
use serde_json::Value;

const NAMES: [&str; 9] =
    ["event", "id", "cluster", "uid", "text", "time", "action", "severity", "topic"];

/// A template whose placeholders are all known.
#[derive(Clone, PartialEq, Eq)]
pub struct BodyTemplate(Value);

/// It may hold a key.
impl std::fmt::Debug for BodyTemplate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("BodyTemplate")
    }
}

impl Default for BodyTemplate {
    fn default() -> Self {
        let names = ["event", "id", "cluster", "time", "text"];
        Self(names.into_iter().map(|name| (name, format!("{{{{{name}}}}}"))).collect())
    }
}

impl BodyTemplate {
    /// Parses a template; `None` gives the default.
    ///
    /// # Errors
    /// What is wrong with it, in one sentence.
    pub fn parse(text: Option<&str>) -> Result<Self, String> {
        let Some(text) = text else { return Ok(Self::default()) };
        let template = serde_json::from_str(text)
            .map_err(|why| format!("invalid JSON: {why}; put placeholders inside quotes"))?;
        filled(&template, &|name| NAMES.contains(&name).then(String::new))?;
        Ok(Self(template))
    }

    /// Whether it contains `{{topic}}`.
    pub(crate) fn uses_topic(&self) -> bool {
        filled(&self.0, &|name| (name != "topic").then(String::new)).is_err()
    }

    /// Whether the event is sent with this template.
    pub(crate) fn accepts(&self, event: &HistoryEvent) -> bool {
        !incidents::needs_topic(event) || self.uses_topic()
    }

    /// The body for an event. `cluster`: its bucket and prefix.
    pub(crate) fn body(&self, event: &HistoryEvent, cluster: &str, uid: &str) -> String {
        let name = event.webhook.as_ref().map_or("", |call| &call.event);
        let is_over = incidents::resolves(event);
        let value = |placeholder: &str| {
            Some(match placeholder {
                "event" => name.into(),
                "id" => format!("{uid}-{}", event.id),
                "cluster" => cluster.into(),
                "uid" => uid.into(),
                "text" => event.text.clone(),
                "time" => moment(event.at),
                "action" => if is_over { "resolve" } else { "trigger" }.into(),
                "severity" => if is_over { "info" } else { "critical" }.into(),
                "topic" => Topic::of(event).map_or("", Topic::name).into(),
                _ => return None,
            })
        };
        filled(&self.0, &value).unwrap_or_default().to_string()
    }
}

fn filled(template: &Value, value: &dyn Fn(&str) -> Option<String>) -> Result<Value, String> {
    Ok(match template {
        Value::String(text) => {
            let (mut out, mut rest) = (String::new(), text.as_str());
            while let Some((before, after)) = rest.split_once("{{") {
                let (name, after) = after.split_once("}}").unwrap_or((after, ""));
                let unknown = || {
                    format!(
                        "unknown placeholder `{name}`; valid placeholders: {}",
                        NAMES.join(", ")
                    )
                };
                out = out + before + &value(name.trim()).ok_or_else(unknown)?;
                rest = after;
            }
            Value::String(out + rest)
        }
        Value::Array(all) => all.iter().map(|it| filled(it, value)).collect::<Result<_, _>>()?,
        Value::Object(all) => {
            let fields =
                all.iter().map(|(name, it)| Ok::<_, String>((name.clone(), filled(it, value)?)));
            Value::Object(fields.collect::<Result<_, _>>()?)
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => template.clone(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::{
        history::{
            EventKind, HistoryDocument, WebhookCall,
            incidents::{ObservedCluster, REPAIR_STUCK, unsaved_id},
            tests::event,
        },
        node::SnapshotDocument,
    };

    const PAGERDUTY: &str = include_str!("../../../../deploy/monitoring/pagerduty.json");

    /// Action and deduplication key of each call.
    fn calls(template: &str, history: &HistoryDocument) -> Vec<String> {
        let template = BodyTemplate::parse(Some(template)).expect("valid");
        let call = |event| {
            let body: Value = serde_json::from_str(&template.body(event, "c", "u")).expect("JSON");
            ["event_action", "dedup_key"].map(|name| body[name].as_str().expect("text")).join(" ")
        };
        history
            .events
            .iter()
            .filter(|it| it.webhook.is_some() && template.accepts(it))
            .map(call)
            .collect()
    }

    /// Appends the resolving events of an agent with this view, and counts them.
    fn resolve(
        history: &mut HistoryDocument,
        version: u64,
        is_parked: bool,
        (revision, taken): (u64, u64),
    ) -> usize {
        let snapshot = Some(SnapshotDocument { key: String::new(), revision, taken: Some(taken) });
        let seen = ObservedCluster {
            event: event(EventKind::Resolved, version),
            is_parked,
            is_healthy: false,
            snapshot,
        };
        let events = seen.resolutions(history);
        history.events.extend_from_slice(&events);
        events.len()
    }

    #[test]
    fn each_topic_has_its_own_incident_and_is_resolved_once() {
        for question in [EventKind::ApprovalNeeded, EventKind::NoSnapshot] {
            let history = &mut HistoryDocument::new(0);
            history.add(HistoryEvent { id: unsaved_id(1, 7), ..event(EventKind::NoSnapshot, 1) });
            history.add(event(EventKind::QuorumLost, 2));
            history.add(event(question, 3));
            assert_eq!(resolve(history, 2, false, (8, 900)), 0, "an outdated view");
            assert_eq!(resolve(history, 4, true, (7, 1004)), 0, "nothing has changed");
            assert_eq!(resolve(history, 5, false, (7, 900)), 1);
            history.add(event(EventKind::Restored, 6));
            assert_eq!([7, 8].map(|version| resolve(history, version, false, (9, 1007))), [1, 0]);
            let expected = [
                "trigger requorum-u-snapshots",
                "trigger requorum-u-quorum",
                "trigger requorum-u-approval",
                "resolve requorum-u-approval",
                "resolve requorum-u-quorum",
                "resolve requorum-u-snapshots",
            ];
            assert_eq!(calls(PAGERDUTY, history), expected);
            let one_key =
                ["trigger", "trigger", "trigger", "resolve"].map(|it| format!("{it} requorum-u"));
            assert_eq!(calls(&PAGERDUTY.replace("-{{topic}}", ""), history), one_key);
        }
    }

    #[test]
    fn a_stuck_repair_is_announced_by_one_agent_and_resolved_once_all_members_are_back() {
        let history = &mut HistoryDocument::new(0);
        let stuck = |version| HistoryEvent {
            webhook: Some(WebhookCall::named(REPAIR_STUCK)),
            ..event(EventKind::Step, version)
        };
        [1, 2].into_iter().for_each(|version| history.add(stuck(version)));
        assert_eq!(resolve(history, 3, false, (0, 0)), 0);
        let event = event(EventKind::Resolved, 4);
        let seen = ObservedCluster { event, is_parked: false, is_healthy: true, snapshot: None };
        history.events.extend(seen.resolutions(history));
        history.add(stuck(5));
        let expected =
            ["trigger", "resolve", "trigger"].map(|it| format!("{it} requorum-u-repair"));
        assert_eq!(calls(PAGERDUTY, history), expected);
    }

    #[test]
    fn a_lost_quorum_is_resolved_also_after_a_stop() {
        let history = &mut HistoryDocument::new(0);
        for (version, kind) in
            (1..).zip([EventKind::QuorumLost, EventKind::Stopped, EventKind::Healthy])
        {
            history.add(event(kind, version));
            assert_eq!(
                resolve(history, version, false, (0, 0)),
                usize::from(kind == EventKind::Healthy)
            );
        }
        assert_eq!(
            calls(PAGERDUTY, history),
            ["trigger requorum-u-quorum", "resolve requorum-u-quorum"]
        );
    }

    #[test]
    fn an_operators_text_stays_text_in_each_example() {
        let text = "\",\"routing_key\":\"x\n{{cluster}} <!channel>";
        let mut history = HistoryDocument::new(0);
        history.add(HistoryEvent { text: text.into(), ..event(EventKind::Restored, 1) });
        let body = |template| {
            let body = BodyTemplate::parse(template).expect("valid").body(
                &history.events[0],
                "s3://b/p",
                "u",
            );
            serde_json::from_str::<Value>(&body).expect("JSON")
        };
        assert_eq!(body(None)["text"], text);
        let pagerduty = body(Some(PAGERDUTY));
        assert_eq!(pagerduty["payload"]["custom_details"]["text"], text);
        assert_eq!(pagerduty["event_action"], "resolve");
        let slack = body(Some(include_str!("../../../../deploy/monitoring/slack.json")));
        assert_eq!(
            slack["blocks"][1]["text"],
            serde_json::json!({ "type": "plain_text", "text": text })
        );
    }

    #[test]
    fn a_wrong_template_is_refused_with_the_cause() {
        for (text, cause) in [
            (r#"{"a":{{text}}}"#, "inside quotes"),
            (r#"["{{txt}}"]"#, "unknown placeholder `txt`"),
        ] {
            assert!(
                BodyTemplate::parse(Some(text)).is_err_and(|why| why.contains(cause)),
                "{text}"
            );
        }
    }
}
