//! Brings values into one spelling, and finds those that would be misread.
//!
//! In: a value as somebody wrote it, such as `Ask` or `a = HTTP://h:1; b=http://i:1,`. Out: the value that the other
//! modules parse, and that etcd gets if the agent starts it. What can't be understood stays as it is, and is refused
//! there.

/// Settings whose value is one of a few words.
const CHOICES: [&str; 14] = [
    "REQUORUM_CLOUD",
    "REQUORUM_KEEP_OLD",
    "REQUORUM_LOCK",
    "REQUORUM_LOCK_NOT_ATOMIC",
    "REQUORUM_MODE",
    "REQUORUM_PACE",
    "REQUORUM_PREPARE",
    "REQUORUM_RESTART_MEANS",
    "REQUORUM_S3_SSE",
    "REQUORUM_SERVICE",
    "REQUORUM_SNAPSHOT_EXPORT",
    "REQUORUM_SNAPSHOT_FORMAT",
    "REQUORUM_THRESHOLD",
    "REQUORUM_TIMERS",
];
/// The words that are not in lower case.
const CAPITALS: [&str; 2] = ["1/N", "AES256"];

fn is_list(name: &str) -> bool {
    name.ends_with("_URLS")
        || matches!(
            name,
            "ETCD_INITIAL_CLUSTER" | "ETCD_ENDPOINTS" | "REQUORUM_SNAPSHOT_RECIPIENTS"
        )
}

/// The value in its usual spelling.
pub(super) fn usual(name: &str, value: String) -> String {
    if CHOICES.contains(&name) {
        let word = value.trim();
        let capitals = CAPITALS.into_iter().find(|capitals| capitals.eq_ignore_ascii_case(word));
        // `1M` could be a minute or a month
        let is_time = word.starts_with(|first: char| first.is_ascii_digit());
        return capitals.map_or_else(
            || if is_time { word.into() } else { word.to_ascii_lowercase() },
            Into::into,
        );
    }
    if is_list(name) && (name.starts_with("ETCD_") || name.starts_with("REQUORUM_")) {
        let item = |item: &str| match item.split_once('=') {
            Some((name, url)) => format!("{}={}", name.trim(), with_lower_scheme(url)),
            None => with_lower_scheme(item),
        };
        let items = value.split([',', ';']).filter(|item| !item.trim().is_empty());
        let list = items.map(item).collect::<Vec<_>>().join(",");
        return if list.is_empty() { value } else { list };
    }
    if matches!(name, "ETCDADM_CLUSTER_SNAPSHOTS_S3_URI" | "REQUORUM_WEBHOOK_URL") {
        return with_lower_scheme(&value);
    }
    value
}

fn with_lower_scheme(url: &str) -> String {
    match url.trim().split_once("://") {
        Some((scheme, rest)) => format!("{}://{rest}", scheme.to_ascii_lowercase()),
        None => url.trim().into(),
    }
}

/// Whether a `#` in the value of this setting is more likely a comment than a part of it. A password may have one, and
/// what only etcd reads is left to etcd.
pub(super) fn refuses_comments(name: &str) -> bool {
    let of_etcd =
        ["_NAME", "_DIR", "_FILE", "_LIMIT"].iter().any(|end| name.ends_with(end)) || is_list(name);
    ["REQUORUM_", "ETCDADM_", "AWS_", "ETCDCTL_C", "ETCDCTL_KEY"]
        .iter()
        .any(|start| name.starts_with(start))
        || (name.starts_with("ETCD_") && of_etcd)
}
