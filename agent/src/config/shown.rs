//! `config show`: every setting with its effective value and its source.
//!
//! A default has no source. Variables for other programs, such as etcd's, are shown as they were set.
//! Passwords are not shown.

use super::{
    etcd_tls::USER,
    table::{self, SETTINGS, Secret},
};
use crate::config::{settings::Settings, sources::SourcedValues};
use std::collections::BTreeMap;

/// One setting.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub(crate) struct SettingDocument {
    /// Its name as a variable.
    pub(crate) name: String,
    /// The effective value.
    pub(crate) value: String,
    /// `flag`, `environment`, the path of a file, or the name of etcd's unit; null: it is the default.
    pub(crate) origin: Option<String>,
    /// The line in that file, or null.
    pub(crate) line: Option<usize>,
}

/// All settings, sorted by name.
pub(crate) fn shown(settings: &Settings, sourced: &SourcedValues) -> Vec<SettingDocument> {
    let mut rows: BTreeMap<String, String> = sourced
        .iter()
        .filter(|(name, _)| super::sources::is_setting(name) || table::find(name).is_some())
        .map(|(name, set)| (name.clone(), without_password(name, &set.value)))
        .collect();
    for (name, value) in in_force(settings) {
        rows.insert(name.to_owned(), value);
    }
    let origin = |name: &str| sourced.get(name).map(|set| set.origin.clone());
    rows.into_iter()
        .map(|(name, value)| SettingDocument {
            origin: origin(&name),
            line: sourced.get(&name).and_then(|set| set.line),
            name,
            value,
        })
        .collect()
}

/// The value without a password.
fn without_password(name: &str, value: &str) -> String {
    let secret = table::find(name).and_then(|setting| setting.secret);
    if let Some((_, host)) = value.rsplit_once('@').filter(|_| secret == Some(Secret::UserInfo)) {
        return format!("(not shown)@{host}");
    }
    match value.split_once(':') {
        _ if name.ends_with("PASSWORD") || secret == Some(Secret::Value) => {
            "(not shown)".to_owned()
        }
        Some((user, _)) if name == USER => format!("{user}:(not shown)"),
        Some(_) | None => value.to_owned(),
    }
}

/// The settings that have a default or are derived from others.
fn in_force(settings: &Settings) -> Vec<(&'static str, String)> {
    let mut rows: Vec<_> =
        SETTINGS.iter().filter_map(|row| Some((row.name, row.shown?(settings)))).collect();
    rows.extend(settings.owner.kind().settings());
    rows
}
