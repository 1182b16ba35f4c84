//! Normalizes values such as `Ask` or `a = HTTP://h:1; b=http://i:1,`, and detects misplaced comments.
//!
//! The other modules parse the result, and etcd receives it if the agent starts etcd. Invalid values pass through
//! unchanged and are rejected by their parsers.

use super::table::{self, Syntax};

/// The words that are not in lower case.
const CAPITALS: [&str; 2] = ["1/N", "AES256"];

fn has_syntax(name: &str, syntax: Syntax) -> bool {
    table::find(name).is_some_and(|setting| setting.syntax == syntax)
}

fn is_list(name: &str) -> bool {
    name.ends_with("_URLS") || has_syntax(name, Syntax::List)
}

/// The normalized value.
pub(super) fn usual(name: &str, value: String) -> String {
    if has_syntax(name, Syntax::Word) {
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
    if has_syntax(name, Syntax::Url) {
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
    ["REQUORUM_", "ETCDADM_", "AWS_", "AZURE_", "ETCDCTL_C", "ETCDCTL_KEY"]
        .iter()
        .any(|start| name.starts_with(start))
        || (name.starts_with("ETCD_") && of_etcd)
}
