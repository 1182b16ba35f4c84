//! Settings for the operator's side: the address of `/metrics`, the webhook, and how long old members are kept.

use crate::config::variables::{Environment, wrong};
use agent_ports::limits;
use agent_runtime::{
    exit::Problem,
    report::{units::seconds, webhook_body::BodyTemplate},
};
use std::path::Path;

/// The address of `/metrics` and `/healthz`.
pub(crate) const LISTEN: &str = "REQUORUM_LISTEN";
const WEBHOOK_URL: &str = "REQUORUM_WEBHOOK_URL";
const TEMPLATE: &str = "REQUORUM_WEBHOOK_TEMPLATE";
const KEEP_OLD: &str = "REQUORUM_KEEP_OLD";

/// The receiver and the body of the webhook.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct WebhookSettings {
    /// It is often a secret.
    pub(crate) url: String,
    /// The body.
    pub(crate) template: BodyTemplate,
    /// Why the default is used instead of the template's file. A bad template must not block the agent.
    pub(crate) flaw: Option<String>,
}

impl std::fmt::Debug for WebhookSettings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("WebhookSettings").finish_non_exhaustive()
    }
}

/// `host:port`. As for Prometheus' exporters, `:port` means all addresses.
pub(super) fn listen(env: &Environment) -> Result<Option<String>, Problem> {
    let Some(text) = env.get(LISTEN) else { return Ok(None) };
    let is_valid = |(host, port): &(&str, &str)| {
        port.parse::<u16>().is_ok_and(|port| port > 0) && !host.contains(['/', ' '])
    };
    let (host, port) = text.trim().rsplit_once(':').filter(is_valid).ok_or_else(|| {
        wrong(
            LISTEN,
            text,
            "an address with a port, such as `127.0.0.1:9479`, or `:9479` for all addresses",
        )
    })?;
    Ok(Some(format!("{}:{port}", if host.is_empty() { "0.0.0.0" } else { host })))
}

pub(super) fn webhook(env: &Environment) -> Result<Option<WebhookSettings>, Problem> {
    let Some(url) = env.get(WEBHOOK_URL) else {
        let alone = |file: &String| {
            Err(wrong(TEMPLATE, file, &format!("unset while {WEBHOOK_URL} is not set")))
        };
        return env.get(TEMPLATE).map_or(Ok(None), alone);
    };
    let is_valid = |uri: http::Uri| {
        matches!(uri.scheme_str(), Some("http" | "https"))
            && uri.authority().is_some_and(|host| !host.as_str().contains('@'))
    };
    if !url.parse().is_ok_and(is_valid) {
        return Err(wrong(
            WEBHOOK_URL,
            "(not shown)",
            "a URL that begins with https:// or http://, without a user",
        ));
    }
    let file = env.get(TEMPLATE);
    let text = file
        .map(|file| limits::read_text(Path::new(file)).map_err(|why| why.to_string()))
        .transpose();
    let template = text.and_then(|text| BodyTemplate::parse(text.as_deref()));
    let flaw = template.as_ref().err().map(|why| {
        let file = file.map_or("", String::as_str);
        format!(
            "the webhook uses the default body, because its template {file} can't be used: {why}"
        )
    });
    Ok(Some(WebhookSettings { url: url.clone(), template: template.unwrap_or_default(), flaw }))
}

/// In seconds; `None`: for ever. Zero is refused, because it may be meant either way.
pub(super) fn keep_old(env: &Environment) -> Result<Option<u64>, Problem> {
    match env.get(KEEP_OLD).map_or("7d", String::as_str) {
        "forever" => Ok(None),
        time => seconds(time)
            .filter(|seconds| *seconds > 0)
            .map(Some)
            .ok_or_else(|| wrong(KEEP_OLD, time, "a duration such as `7d` or `36h`, or `forever`")),
    }
}
