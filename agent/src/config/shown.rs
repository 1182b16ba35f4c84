//! `config show`: every setting with the value in force and its source.
//!
//! A default has no source. Variables for other programs, such as etcd's, are shown as they were set.
//! Passwords are not shown.

use super::{
    access::{OF_PROXY, SECRET},
    etcd_tls::USER,
    identity,
    operating::{KEEP_OLD, WEBHOOK_URL},
};
use crate::config::{owner::EtcdOwner, settings::Settings, sources::SourcedValues};
use protocol::{
    coordinator::{Mode, Threshold},
    restart::RestartMeans,
    time::Span,
};
use std::collections::BTreeMap;

/// One setting.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct SettingDocument {
    /// Its name as a variable.
    pub name: String,
    /// The value in force.
    pub value: String,
    /// `flag`, `environment`, the path of a file, or the name of etcd's unit; null: it is the default.
    pub origin: Option<String>,
    /// The line in that file, or null.
    pub line: Option<usize>,
}

/// All settings, sorted by name.
pub fn shown(settings: &Settings, sourced: &SourcedValues) -> Vec<SettingDocument> {
    let mut rows: BTreeMap<String, String> = sourced
        .iter()
        .filter(|(name, _)| super::sources::is_setting(name) || OF_PROXY.contains(&name.as_str()))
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
    if let Some((_, host)) = value.rsplit_once('@').filter(|_| OF_PROXY.contains(&name)) {
        return format!("(not shown)@{host}");
    }
    match value.split_once(':') {
        _ if name.ends_with("PASSWORD") || name == SECRET || name == WEBHOOK_URL => {
            "(not shown)".to_owned()
        }
        Some((user, _)) if name == USER => format!("{user}:(not shown)"),
        Some(_) | None => value.to_owned(),
    }
}

/// The settings that have a default or are derived from others.
fn in_force(settings: &Settings) -> Vec<(&'static str, String)> {
    let timers = &settings.timers;
    let list = |of: &mut dyn Iterator<Item = String>| of.collect::<Vec<_>>().join(",");
    let urls =
        list(&mut settings.seats.iter().map(|seat| format!("{}={}", seat.name, seat.client_url)));
    let mut rows = vec![
        ("ETCD_LISTEN_CLIENT_URLS", settings.listen_client_urls.clone()),
        ("ETCD_LISTEN_PEER_URLS", settings.listen_peer_urls.clone()),
        ("ETCDADM_CLUSTER_FAILURE_PERIOD_LIMIT", seconds(timers.confirm)),
        ("ETCDADM_MEMBER_FAILURE_PERIOD_LIMIT", seconds(timers.replace)),
        ("REQUORUM_CLIENT_URLS", urls),
        ("REQUORUM_CLOUD", identity::cloud_name(settings.cloud).to_owned()),
        ("REQUORUM_ETCD_DIR", settings.etcd_dir.display().to_string()),
        ("REQUORUM_INSTANCE", settings.instance.0.clone()),
        (KEEP_OLD, settings.keep_old.map_or_else(|| "forever".into(), |keep| format!("{keep}s"))),
        ("REQUORUM_MODE", mode(settings.mode).to_owned()),
        ("REQUORUM_RESTART_MEANS", restart_means(settings.restart_means).to_owned()),
        ("REQUORUM_PREPARE", if settings.prepares { "on" } else { "off" }.to_owned()),
        ("REQUORUM_PACE", if settings.slows { "automatic" } else { "fast" }.to_owned()),
        ("REQUORUM_SNAPSHOT_EXPORT", if settings.export { "plain" } else { "off" }.to_owned()),
        ("REQUORUM_SNAPSHOT_EXPORT_INTERVAL", seconds(timers.export) + "s"),
        (
            "REQUORUM_SNAPSHOT_FORMAT",
            if settings.incremental { "incremental" } else { "full" }.to_owned(),
        ),
        ("REQUORUM_SNAPSHOT_INTERVAL", seconds(timers.snapshot) + "s"),
        ("REQUORUM_SNAPSHOT_PEER_CHECK", seconds(timers.peer_check) + "s"),
        ("REQUORUM_STATE_DIR", settings.state_dir.display().to_string()),
        ("REQUORUM_TABLE", settings.table.clone()),
        ("REQUORUM_THRESHOLD", threshold(settings.threshold).to_owned()),
    ];
    match &settings.owner {
        EtcdOwner::Exec => rows.push(("REQUORUM_SERVICE", "exec".to_owned())),
        EtcdOwner::Systemd(unit) => rows.extend([
            ("REQUORUM_SERVICE", "systemd".to_owned()),
            ("ETCDADM_MEMBER_SYSTEMD_UNIT_NAME", unit.name.clone()),
            ("ETCDADM_MEMBER_ENV_FILE", unit.member_file.display().to_string()),
            ("REQUORUM_RUNTIME_DIR", unit.runtime_dir.display().to_string()),
        ]),
    }
    rows
}

fn seconds(span: Span) -> String {
    (span.0 / 1000).to_string()
}

const fn mode(mode: Mode) -> &'static str {
    match mode {
        Mode::Automatic => "automatic",
        Mode::Ask => "ask",
        Mode::Off => "off",
    }
}

const fn restart_means(means: RestartMeans) -> &'static str {
    match means {
        RestartMeans::Resume => "resume",
        RestartMeans::Restore => "restore",
    }
}

const fn threshold(threshold: Threshold) -> &'static str {
    match threshold {
        Threshold::Quorum => "quorum",
        Threshold::OneNth => "1/N",
    }
}
