//! Makes the body of a webhook's call from a template: JSON whose strings may contain `{{name}}`.
//!
//! The template is parsed first, and values are put into its strings. So no text can change its structure.

use super::{history::HistoryEvent, units::moment};
use serde_json::Value;

const NAMES: [&str; 8] = ["event", "id", "cluster", "uid", "text", "time", "action", "severity"];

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
            .map_err(|why| format!("it is no JSON: {why}; placeholders stand inside quotes"))?;
        filled(&template, &|name| NAMES.contains(&name).then(String::new))?;
        Ok(Self(template))
    }

    /// The body for an event. `cluster`: its bucket and prefix.
    pub(crate) fn body(&self, event: &HistoryEvent, cluster: &str, uid: &str) -> String {
        let name = event.webhook.as_ref().map_or("", |call| &call.event);
        let is_over = matches!(name, "restored" | "quorum-back");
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
                let unknown =
                    || format!("`{name}` is no placeholder; there are {}", NAMES.join(", "));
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
    use crate::report::history::{EventKind, HistoryDocument, tests::event};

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
        let pagerduty = body(Some(include_str!("../../../deploy/monitoring/pagerduty.json")));
        assert_eq!(pagerduty["payload"]["custom_details"]["text"], text);
        assert_eq!(pagerduty["event_action"], "resolve");
        let slack = body(Some(include_str!("../../../deploy/monitoring/slack.json")));
        assert_eq!(
            slack["blocks"][1]["text"],
            serde_json::json!({ "type": "plain_text", "text": text })
        );
    }

    #[test]
    fn a_wrong_template_is_refused_with_the_cause() {
        for (text, cause) in
            [(r#"{"a":{{text}}}"#, "inside quotes"), (r#"["{{txt}}"]"#, "`txt` is no placeholder")]
        {
            assert!(
                BodyTemplate::parse(Some(text)).is_err_and(|why| why.contains(cause)),
                "{text}"
            );
        }
    }
}
