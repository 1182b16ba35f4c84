//! Writes flags and variables of etcd as its configuration file.
//!
//! A restored member must not be reachable for clients at first, and a flag in its unit can't be changed by an
//! agent. But with a configuration file etcd ignores its flags, so the agent gives it one that says the same,
//! except for what the agent decides.
//!
//! etcd ignores a key that it does not know. So a flag that has no known place in the file is refused here:
//! without `client-cert-auth`, for example, a member would let everybody in.

use serde_json::{Map, Value, json};

/// The values of a flag that Go reads as false.
pub(crate) const GO_FALSE: [&str; 6] = ["false", "False", "FALSE", "f", "F", "0"];

/// The value's YAML type. From the fields of `Config` ([SRC] server/embed/config.go of 3.5.30, 3.6.14 and 3.7.1).
#[derive(Clone, Copy)]
enum Kind {
    Text,
    /// In the file without quotes.
    Number,
    Switch,
    /// In the file as nanoseconds.
    Duration,
    /// In the file as a list.
    List,
}

const NUMBERS: &[&str] = &[
    "auth-token-ttl",
    "backend-batch-limit",
    "bcrypt-cost",
    "bootstrap-defrag-threshold-megabytes",
    "compaction-batch-limit",
    "distributed-tracing-sampling-rate",
    "election-timeout",
    "heartbeat-interval",
    "max-concurrent-streams",
    "max-learners",
    "max-request-bytes",
    "max-snapshots",
    "max-txn-ops",
    "max-wals",
    "quota-backend-bytes",
    "self-signed-cert-validity",
    "snapshot-count",
];
const SWITCHES: &[&str] = &[
    "compact-hash-check-enabled",
    "enable-distributed-tracing",
    "enable-grpc-gateway",
    "enable-lease-checkpoint",
    "enable-lease-checkpoint-persist",
    "enable-log-rotation",
    "enable-pprof",
    "enable-v2",
    "force-new-cluster",
    "initial-corrupt-check",
    "initial-election-tick-advance",
    "memory-mlock",
    "pre-vote",
    "stop-grpc-service-on-defrag",
    "strict-reconfig-check",
    "txn-mode-write-with-shared-buffer",
    "unsafe-no-fsync",
];
const DURATIONS: &[&str] = &[
    "backend-batch-interval",
    "compact-hash-check-time",
    "compaction-sleep-interval",
    "corrupt-check-time",
    "downgrade-check-time",
    "grpc-keepalive-interval",
    "grpc-keepalive-min-time",
    "grpc-keepalive-timeout",
    "warning-apply-duration",
    "warning-unary-request-duration",
    "watch-progress-notify-interval",
];
const LISTS: &[&str] = &["cipher-suites", "log-outputs"];
const TEXTS: &[&str] = &[
    "advertise-client-urls",
    "auth-token",
    "auto-compaction-mode",
    "auto-compaction-retention",
    "backend-bbolt-freelist-type",
    "cors",
    "data-dir",
    "discovery",
    "discovery-srv",
    "discovery-srv-name",
    "distributed-tracing-address",
    "distributed-tracing-instance-id",
    "distributed-tracing-service-name",
    "enable-v2v3",
    "feature-gates",
    "host-whitelist",
    "initial-advertise-peer-urls",
    "initial-cluster",
    "initial-cluster-state",
    "initial-cluster-token",
    "listen-client-http-urls",
    "listen-client-urls",
    "listen-metrics-urls",
    "listen-peer-urls",
    "log-format",
    "log-level",
    "log-rotation-config-json",
    "logger",
    "metrics",
    "name",
    "tls-max-version",
    "tls-min-version",
    "v2-deprecation",
    "wal-dir",
];
/// Flags that have no key, or one that depends on the version.
const NOT_IN_FILE: &[&str] = &[
    "client-cert-allowed-hostname",
    "client-crl-file",
    "peer-cert-allowed-cn",
    "peer-cert-allowed-hostname",
    "peer-crl-file",
    "peer-skip-client-san-verification",
    "raft-read-timeout",
    "raft-write-timeout",
    "snapshot-catchup-entries",
    "socket-reuse-address",
    "socket-reuse-port",
];
/// Keys of the blocks for clients and for peers.
const TLS_TEXTS: &[&str] =
    &["cert-file", "client-cert-file", "client-key-file", "key-file", "trusted-ca-file"];
const TLS_SWITCHES: &[&str] = &["auto-tls", "client-cert-auth"];
/// Defaults that the flags of 3.5 have and its file lacks. From 3.6 on both have them
/// ([SRC] server/etcdmain/config.go `newConfig`, server/embed/config.go `NewConfig`).
const FLAG_DEFAULTS: &[(&str, &str)] = &[
    ("auto-compaction-mode", "periodic"),
    ("auto-compaction-retention", "0"),
    ("tls-min-version", "TLS1.2"),
];
/// The same, if tracing is configured. Not otherwise: 3.6 warns about these names.
const TRACING_DEFAULTS: &[(&str, &str)] = &[
    ("experimental-distributed-tracing-address", "localhost:4317"),
    ("experimental-distributed-tracing-service-name", "etcd"),
];

/// The configuration file that says the same as these flags, or variables by the names of their flags.
/// `None` as a value: the flag has none, so it is a switch that is on.
///
/// # Errors
/// The name of a flag that can't be in the file.
pub fn as_file<'a>(
    settings: impl IntoIterator<Item = (&'a str, Option<&'a str>)>,
) -> Result<String, String> {
    let mut root = Map::new();
    for (name, given) in settings {
        let Some((block, key, kind)) = place(name) else { return Err(name.to_owned()) };
        let value = value(kind, given).ok_or_else(|| name.to_owned())?;
        match block {
            None => drop(root.insert(key.to_owned(), value)),
            Some(block) => {
                let block = root.entry(block).or_insert_with(|| json!({}));
                if let Value::Object(block) = block {
                    block.insert(key.to_owned(), value);
                }
            }
        }
    }
    let traces = root.contains_key("experimental-enable-distributed-tracing");
    for (key, value) in FLAG_DEFAULTS.iter().chain(TRACING_DEFAULTS.iter().filter(|_| traces)) {
        // 3.6 refuses a setting under both of its names
        if !root.contains_key(without_prefix(key)) {
            root.entry(*key).or_insert_with(|| json!(value));
        }
    }
    Ok(Value::Object(root).to_string()) // JSON is YAML
}

/// Whether etcd has such a flag, as far as this program knows. Variables with other names are no settings of etcd.
pub(crate) fn is_known(name: &str) -> bool {
    NOT_IN_FILE.contains(&without_prefix(name)) || place(name).is_some()
}

/// The name without the prefix that some flags have up to 3.5.
fn without_prefix(name: &str) -> &str {
    name.strip_prefix("experimental-").unwrap_or(name)
}

/// The block and the key for a flag.
fn place(name: &str) -> Option<(Option<&'static str>, &str, Kind)> {
    let plain = without_prefix(name);
    let kinds = [
        (NUMBERS, Kind::Number),
        (SWITCHES, Kind::Switch),
        (DURATIONS, Kind::Duration),
        (LISTS, Kind::List),
        (TEXTS, Kind::Text),
    ];
    if let Some((_, kind)) = kinds.into_iter().find(|(names, _)| names.contains(&plain)) {
        return Some((None, name, kind));
    }
    let (block, key) = match name.strip_prefix("peer-") {
        Some(key) => ("peer-transport-security", key),
        None => ("client-transport-security", name),
    };
    let kind = match key {
        key if TLS_TEXTS.contains(&key) => Kind::Text,
        key if TLS_SWITCHES.contains(&key) => Kind::Switch,
        _ => return None,
    };
    Some((Some(block), key, kind))
}

/// `None`: etcd would not read it as a value of this kind.
fn value(kind: Kind, given: Option<&str>) -> Option<Value> {
    Some(match (kind, given) {
        (Kind::Switch, None) => json!(true),
        // [SRC] Go strconv.ParseBool
        (Kind::Switch, Some("1" | "t" | "T" | "true" | "TRUE" | "True")) => json!(true),
        (Kind::Switch, Some(text)) if GO_FALSE.contains(&text) => json!(false),
        (Kind::Switch, Some(_)) => return None,
        (_, None) => return None,
        (Kind::Text, Some(text)) => json!(text),
        (Kind::Number, Some(text)) => json!(text.parse::<i64>().ok()?),
        (Kind::Duration, Some(text)) => json!(nanoseconds(text)?),
        (Kind::List, Some(text)) => json!(text.split(',').collect::<Vec<_>>()),
    })
}

/// A duration as Go writes it: `1h30m`, `1.5s`, `100ms`, `0`.
fn nanoseconds(text: &str) -> Option<i64> {
    if text == "0" {
        return Some(0);
    }
    let (mut rest, mut sum) = (text, 0_f64);
    while !rest.is_empty() {
        let end = rest.find(|sign: char| !sign.is_ascii_digit() && sign != '.')?;
        let (number, after) = rest.split_at(end);
        let units = [
            ("ns", 1.0),
            ("us", 1e3),
            ("µs", 1e3),
            ("ms", 1e6),
            ("s", 1e9),
            ("m", 6e10),
            ("h", 3.6e12),
        ];
        let (unit, size) = units.into_iter().find(|(unit, _)| after.starts_with(unit))?;
        sum += number.parse::<f64>().ok()? * size;
        rest = &after[unit.len()..];
    }
    (!text.is_empty()).then_some(sum as i64)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(settings: &[(&str, &str)]) -> Result<Value, String> {
        let text = as_file(settings.iter().map(|(name, value)| (*name, Some(*value))))?;
        Ok(serde_json::from_str(&text).expect("JSON"))
    }

    #[test]
    fn each_kind_of_value_has_its_form() {
        let found = written(&[
            ("initial-cluster-token", "007"),
            ("quota-backend-bytes", "6442450944"),
            ("experimental-corrupt-check-time", "1h0m1.5s"),
            ("grpc-keepalive-timeout", "20s"),
            ("auto-compaction-retention", "5"),
            ("log-outputs", "stderr,/var/log/etcd.log"),
            ("pre-vote", "F"),
            ("client-cert-auth", "True"),
            ("peer-client-cert-auth", "1"),
        ]);
        let wanted = json!({
            "initial-cluster-token": "007",
            "quota-backend-bytes": 6_442_450_944_u64,
            "experimental-corrupt-check-time": 3_601_500_000_000_u64,
            "grpc-keepalive-timeout": 20_000_000_000_u64,
            "auto-compaction-retention": "5",
            "auto-compaction-mode": "periodic",
            "tls-min-version": "TLS1.2",
            "log-outputs": ["stderr", "/var/log/etcd.log"],
            "pre-vote": false,
            "client-transport-security": { "client-cert-auth": true },
            "peer-transport-security": { "client-cert-auth": true },
        });
        assert_eq!(found, Ok(wanted));
        assert!(as_file([("pre-vote", None)]).expect("a switch").contains(r#""pre-vote":true"#));
    }

    #[test]
    fn tracing_gets_the_defaults_of_its_flags_under_one_name() {
        let on = ("experimental-enable-distributed-tracing", "true");
        let (key, default) = TRACING_DEFAULTS[0];
        let address = |settings: &[(&str, &str)]| written(settings).expect("known")[key].clone();
        assert_eq!(address(&[on]), default);
        assert_eq!(address(&[on, (key, "a:1")]), "a:1");
        assert_eq!(address(&[on, (without_prefix(key), "a:1")]), Value::Null);
    }

    #[test]
    fn what_can_not_be_in_the_file_is_refused() {
        for (name, value) in [
            ("client-crl-file", "/crl"),
            ("peer-cert-allowed-cn", "a"),
            ("raft-read-timeout", "5s"),
            ("snapshot-count", "many"),
            ("corrupt-check-time", "5"),
            ("pre-vote", "maybe"),
            ("no-such-flag", "1"),
        ] {
            assert_eq!(written(&[(name, value)]), Err(name.to_owned()));
        }
    }
}
