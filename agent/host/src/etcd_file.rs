//! etcd's own configuration file: `--config-file`, or `ETCD_CONFIG_FILE`.
//!
//! If etcd has one, it ignores all its other flags and variables ([SRC] server/etcdmain/config.go, `parse`). So the
//! agent reads its settings from there too. An etcd that must start with different settings gets a
//! copy with a few lines changed; all others keep their spelling, because etcd reads YAML 1.1, where `yes` is
//! true.

use crate::yaml_size;
use saphyr::{Mapping, ScalarStyle, Yaml, YamlEmitter, YamlLoader};
use saphyr_parser::Parser;

/// The variable that names the file.
pub const VARIABLE: &str = "ETCD_CONFIG_FILE";
/// `ETCD_*` variables that count for the agent, whatever the file says. With data in place, etcd needs none of them,
/// so the file may be out of date.
const FOR_AGENT: [&str; 5] =
    [VARIABLE, "ETCD_ADVERTISE_CLIENT_URLS", "ETCD_ENDPOINTS", "ETCD_INITIAL_CLUSTER", "ETCD_NAME"];
/// Flags that etcd has in a block of the file. Outside it has no such prefix for clients, and `peer-` for peers.
const BLOCKS: [(&str, &str); 2] =
    [("client-transport-security", ""), ("peer-transport-security", "peer-")];
/// etcd's defaults for keys that the file omits ([SRC] server/embed/config.go, `NewConfig`).
const DEFAULTS: [(&str, &str); 3] = [
    ("name", "default"),
    ("listen-peer-urls", "http://localhost:2380"),
    ("listen-client-urls", "http://localhost:2379"),
];

/// Whether an `ETCD_*` variable counts although etcd has a configuration file.
pub fn is_for_agent(name: &str) -> bool {
    FOR_AGENT.contains(&name) || name.ends_with("_FAILURE_PERIOD_LIMIT") // kube-aws's names for the agent's timers
}

/// The settings in the file by the names of their flags. Lists are joined by commas, as in flags.
///
/// # Errors
/// The text is invalid YAML or too large.
pub fn settings(text: &str) -> Result<Vec<(String, String)>, String> {
    let mut found: Vec<(String, String)> = Vec::new();
    for (key, value) in &root(text)? {
        let Some(key) = word(key).map(str::to_ascii_lowercase) else { continue };
        let block = BLOCKS.iter().find(|(name, _)| *name == key);
        match (block, value) {
            (Some((_, prefix)), Yaml::Mapping(pairs)) => {
                for (key, value) in pairs {
                    let (Some(key), Some(value)) = (word(key), flat(value)) else { continue };
                    found.push((format!("{prefix}{}", key.to_ascii_lowercase()), value));
                }
            }
            (_, value) => found.extend(flat(value).map(|value| (key, value))),
        }
    }
    for (key, value) in DEFAULTS {
        if !found.iter().any(|(name, _)| name == key) {
            found.push((key.to_owned(), value.to_owned()));
        }
    }
    Ok(found)
}

/// The file with these settings, without those that are `dropped`, and without comments.
///
/// # Errors
/// As [`settings`].
pub(crate) fn changed(
    text: &str,
    assigned: &[(&str, String)],
    dropped: impl Fn(&str) -> bool,
) -> Result<String, String> {
    let mut out = Mapping::new();
    for (key, value) in root(text)? {
        // Go compares the keys without regard to case
        let name = word(&key).unwrap_or_default().to_ascii_lowercase();
        if !dropped(&name) && !assigned.iter().any(|(assigned, _)| *assigned == name) {
            out.insert(written(key), written(value));
        }
    }
    for (name, value) in assigned {
        out.insert(string((*name).to_owned()), string(value.clone()));
    }
    dump(&Yaml::Mapping(out))
}

/// The text of a document.
pub(crate) fn dump(document: &Yaml<'_>) -> Result<String, String> {
    let mut text = String::new();
    let mut emitter = YamlEmitter::new(&mut text);
    emitter.quoted_value(true);
    emitter.dump(document).map_err(|why| format!("cannot rewrite it: {why}"))?;
    Ok(text + "\n")
}

/// The keys of the first document; etcd reads no other.
pub(crate) fn root(text: &str) -> Result<Mapping<'_>, String> {
    yaml_size::check(text)?;
    let mut loader = YamlLoader::default();
    loader.early_parse(false);
    loader.allow_duplicate_keys(true); // as etcd, which takes the last one
    let read = Parser::new_from_str(text).load(&mut loader, false);
    if let Some(why) = read.err().or_else(|| loader.error().cloned()) {
        return Err(format!("invalid YAML: {why}"));
    }
    match loader.into_documents().into_iter().next() {
        None => Ok(Mapping::new()),
        Some(Yaml::Mapping(pairs)) => Ok(pairs),
        Some(other) if word(&other).is_some_and(|text| text.is_empty() || text == "~") => {
            Ok(Mapping::new())
        }
        Some(_) => Err("it has no `key: value` lines".to_owned()),
    }
}

/// The text of a single value.
pub(crate) fn word<'a>(node: &'a Yaml<'_>) -> Option<&'a str> {
    if let Yaml::Representation(text, ..) = node { Some(text) } else { None }
}

/// A value as a flag has it; `None`: it is empty, or a block.
fn flat(node: &Yaml<'_>) -> Option<String> {
    if let Yaml::Representation(text, ScalarStyle::Plain, _) = node
        && matches!(text.as_ref(), "~" | "null" | "Null" | "NULL")
    {
        return None;
    }
    let text = if let Yaml::Sequence(all) = node {
        all.iter().filter_map(word).collect::<Vec<_>>().join(",")
    } else {
        word(node)?.to_owned()
    };
    (!text.is_empty()).then_some(text)
}

/// A node as the emitter can write it: plain words stay as they are, and all else is quoted.
pub(crate) fn written(node: Yaml<'_>) -> Yaml<'_> {
    match node {
        Yaml::Representation(text, style, tag) => {
            if style == ScalarStyle::Plain && !text.contains('\n') {
                Yaml::Representation(text, style, tag)
            } else {
                string(text.into_owned())
            }
        }
        Yaml::Sequence(all) => Yaml::Sequence(all.into_iter().map(written).collect()),
        Yaml::Mapping(pairs) => Yaml::Mapping(
            pairs.into_iter().map(|(key, value)| (written(key), written(value))).collect(),
        ),
        other @ (Yaml::Value(_) | Yaml::Tagged(..) | Yaml::Alias(_) | Yaml::BadValue) => other,
    }
}

pub(crate) fn string<'a>(text: String) -> Yaml<'a> {
    Yaml::Value(saphyr::Scalar::String(text.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As etcd's own example has it, with YAML 1.1's ways to write a value.
    const FILE: &str = "# This is the configuration file for the etcd server.\r
name: 'default'\r
data-dir: /var/lib/etcd   # its own disk\r
wal-dir:\r
quota-backend-bytes: 6442450944\r
Listen-Client-URLs: https://10.0.0.1:2379,http://127.0.0.1:2379\r
discovery-srv: example.com\r
force-new-cluster: no\r
client-transport-security:\r
  cert-file: /etc/etcd/server.crt\r
  client-cert-auth: yes\r
peer-transport-security: { cert-file: /etc/etcd/peer.crt, allowed-cn: [a, b] }\r
log-outputs: [stderr]\r
grpc-keepalive-interval: 7200000000000\r
cors: \"#x: y\"\r
cipher-suites: [\r
  TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,\r
]\r
";

    fn found(text: &str, name: &str) -> Option<String> {
        let all = settings(text).expect("sound");
        all.into_iter().find(|(found, _)| found == name).map(|(_, value)| value)
    }

    #[test]
    fn settings_have_the_names_of_their_flags() {
        for (name, value) in [
            ("name", "default"),
            ("data-dir", "/var/lib/etcd"),
            ("quota-backend-bytes", "6442450944"),
            ("listen-client-urls", "https://10.0.0.1:2379,http://127.0.0.1:2379"),
            ("listen-peer-urls", "http://localhost:2380"),
            ("cert-file", "/etc/etcd/server.crt"),
            ("peer-cert-file", "/etc/etcd/peer.crt"),
            ("peer-allowed-cn", "a,b"),
            ("cors", "#x: y"),
        ] {
            assert_eq!(found(FILE, name).as_deref(), Some(value), "{name}");
        }
        assert_eq!(found(FILE, "wal-dir"), None, "it is empty");
        let json = r#"{"name": "a", "data-dir": "/d", "wal-dir": null}"#;
        assert_eq!(found(json, "data-dir").as_deref(), Some("/d"));
        assert_eq!(found(json, "wal-dir"), None);
        assert_eq!(found("# nothing\n", "name").as_deref(), Some("default"));
        assert_eq!(found("name: a\nname: b\n", "name").as_deref(), Some("b"), "as for etcd");
    }

    #[test]
    fn what_is_not_changed_keeps_its_spelling() {
        let urls = ("listen-client-urls", "unix:///run/etcd.sock".to_owned());
        let token = ("initial-cluster-token", "yes".to_owned());
        let dropped = |name: &str| name.starts_with("discovery") || name == "force-new-cluster";
        let text = changed(FILE, &[urls, token], dropped).expect("sound");
        for line in [
            "listen-client-urls: \"unix:///run/etcd.sock\"",
            "initial-cluster-token: \"yes\"",
            "quota-backend-bytes: 6442450944",
            "  client-cert-auth: yes",
            "  cert-file: /etc/etcd/peer.crt",
            "cors: \"#x: y\"",
        ] {
            assert!(text.lines().any(|found| found == line), "{line} is not in\n{text}");
        }
        for gone in ["discovery", "force", "10.0.0.1"] {
            assert!(!text.contains(gone), "{gone} is in\n{text}");
        }
        let again = changed(&text, &[], |_| false).expect("what is written can be read");
        assert_eq!(again, text);
    }

    #[test]
    fn a_damaged_file_is_refused() {
        let deep = "[".repeat(5000);
        for text in ["name: [a", "just words", "- name", "a: b: c", &deep] {
            assert!(settings(text).is_err(), "{text}");
        }
    }
}
