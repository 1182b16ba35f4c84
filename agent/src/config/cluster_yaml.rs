//! Reads kube-aws's `cluster.yaml`, if the user has put one on the node, and turns its settings for snapshots
//! and disaster recovery into environment variables. These are checked like all others.
//!
//! Below `etcd.snapshot` and `etcd.disasterRecovery` an unknown key is an error, because a misspelt one would
//! disable a protection. The rest of the file is ignored. Anchors and merge keys (`<<`) are followed, as
//! kube-aws does. A tag on the way to these keys is refused, except those of YAML itself.

use super::table::{RECOVERY, SETTINGS, SNAPSHOT};
use crate::config::names::nearest;
use agent_host::yaml_size;
use agent_runtime::{
    exit::{Code, Problem},
    report::units::seconds,
};
use saphyr::{LoadableYamlNode as _, Scalar, Yaml};
use saphyr_parser::{Event, Parser};
use std::{collections::BTreeMap, path::Path, slice};

/// The default path. The file need not exist.
pub(super) const FILE: &str = "/etc/requorum/cluster.yaml";

/// Section, key and variable of each setting. `automated` is translated by [`to_variables`].
fn known_keys() -> impl DoubleEndedIterator<Item = (&'static str, &'static str, &'static str)> {
    let switches = [
        (SNAPSHOT, "automated", "REQUORUM_SNAPSHOT_INTERVAL"),
        (RECOVERY, "automated", "REQUORUM_MODE"),
    ];
    let rows = SETTINGS.iter().filter_map(|row| row.yaml.map(|(at, key)| (at, key, row.name)));
    switches.into_iter().chain(rows)
}

/// The keys of a mapping, including those that it merges from others.
type Keys<'a> = BTreeMap<String, &'a Yaml<'a>>;

/// A setting in the file.
struct Entry {
    branch: &'static str,
    key: &'static str,
    name: &'static str,
    value: String,
}

/// The settings in the file as names and values of variables.
///
/// # Errors
/// [`Code::Usage`]: the file is not valid YAML, a key is unknown, or two settings contradict each other.
pub(crate) fn settings(file: &Path, text: &str) -> Result<Vec<(String, String)>, Problem> {
    let at = |sentence: String| {
        Problem::new(Code::Usage, format!("{}: {sentence}", file.display()))
            .next(format!("correct {}, then start the agent again", file.display()))
    };
    yaml_size::check(text).map_err(at)?;
    let documents = Yaml::load_from_str(text).map_err(|why| at(format!("invalid YAML: {why}")))?;
    entries(&documents).and_then(|entries| to_variables(&entries)).map_err(at)
}

/// Whether the file has nothing but comments and empty documents.
pub(super) fn is_empty(text: &str) -> bool {
    yaml_size::check(text).is_ok()
        && Yaml::load_from_str(text).is_ok_and(|documents| documents.iter().all(is_nothing))
}

/// All settings below the two branches.
fn entries(documents: &[Yaml<'_>]) -> Result<Vec<Entry>, String> {
    let mut full = documents.iter().filter(|document| !is_nothing(document));
    let Some(root) = full.next() else { return Ok(Vec::new()) };
    if full.next().is_some() {
        return Err("it contains several documents (`---`); only one is allowed".into());
    }
    let root = keys(root, "the file")?;
    let etcd = root.get("etcd").map(|etcd| keys(etcd, "etcd")).transpose()?.unwrap_or_default();
    // a similar key is allowed next to the correct one, because it may hold an anchor
    let is_misplaced = |key: &&String| {
        (key.eq_ignore_ascii_case("etcd") && *key != "etcd")
            || (is_like(key, "disaster") && !etcd.contains_key("disasterRecovery"))
    };
    if let Some(wrong) = root.keys().find(is_misplaced) {
        return Err(format!(
            "unknown setting {wrong}; did you mean {RECOVERY}, indented below `etcd:`?"
        ));
    }
    let mut entries = Vec::new();
    for branch in [SNAPSHOT, RECOVERY] {
        let name = branch.trim_start_matches("etcd.");
        let is_near = |key: &&String| {
            is_like(key, if branch == RECOVERY { "disaster" } else { "snapshots" })
                || key.eq_ignore_ascii_case(name)
        };
        if let Some(wrong) = etcd.keys().filter(is_near).find(|key| *key != name) {
            return Err(format!("unknown setting etcd.{wrong}; did you mean {branch}?"));
        }
        let Some(node) = etcd.get(name) else { continue };
        for (key, value) in keys(node, branch)?.iter().filter(|(_, value)| !is_nothing(value)) {
            entries.push(read(branch, key, value)?);
        }
    }
    Ok(entries)
}

/// Whether a key begins with this word, in any case.
fn is_like(key: &str, word: &str) -> bool {
    key.to_ascii_lowercase().starts_with(word)
}

/// The line of the key that sets a variable: the first after its branch begins, else the last before, where an anchor
/// has it.
pub(super) fn line_of(text: &str, name: &str) -> Option<usize> {
    let events = Parser::new_from_str(text).map_while(Result::ok);
    let words: Vec<(String, usize)> = events
        .filter_map(|(event, span)| {
            if let Event::Scalar(word, ..) = event {
                Some((word.into_owned(), span.start.line()))
            } else {
                None
            }
        })
        .collect();
    // `automated` counts only without the other key
    known_keys().rev().filter(|(_, _, variable)| *variable == name).find_map(|(branch, key, _)| {
        let begins =
            words.iter().rposition(|(word, _)| branch.strip_prefix("etcd.") == Some(word))?;
        let is_branch = |word: &str| {
            [SNAPSHOT, RECOVERY].iter().any(|it| it.strip_prefix("etcd.") == Some(word))
        };
        let after = words[begins + 1..].iter().take_while(|(word, _)| !is_branch(word));
        after
            .chain(words[..begins].iter().rev())
            .find(|(word, _)| word == key)
            .map(|(_, line)| *line)
    })
}

/// The keys of a mapping. Its own keys win over those that it merges by `<<`, and if it merges several
/// mappings, earlier ones win over later ones (<https://yaml.org/type/merge.html>).
fn keys<'a>(node: &'a Yaml<'a>, place: &str) -> Result<Keys<'a>, String> {
    let pairs = match node {
        Yaml::Mapping(pairs) => pairs,
        Yaml::Value(Scalar::Null) => return Ok(Keys::new()),
        Yaml::Tagged(tag, _) => {
            return Err(format!("{place} has the tag `{tag}`, which is not supported: remove it"));
        }
        Yaml::Value(_)
        | Yaml::Representation(..)
        | Yaml::Sequence(_)
        | Yaml::Alias(_)
        | Yaml::BadValue => return Err(format!("{place} must be a mapping")),
    };
    let (mut all, mut others) = (Keys::new(), [].as_slice());
    for (key, value) in pairs {
        let key = scalar(key).ok_or_else(|| format!("a key in {place} is not a scalar"))?;
        if key != "<<" {
            all.insert(key, value);
        } else if let Yaml::Sequence(several) = value {
            others = several;
        } else {
            others = slice::from_ref(value);
        }
    }
    for other in others {
        for (key, value) in keys(other, &format!("`<<` in {place}"))? {
            all.entry(key).or_insert(value);
        }
    }
    Ok(all)
}

/// Whether a key has no value, or a document no content.
const fn is_nothing(node: &Yaml<'_>) -> bool {
    matches!(node, Yaml::Value(Scalar::Null))
}

fn read(branch: &'static str, text: &str, value: &Yaml<'_>) -> Result<Entry, String> {
    let own = || known_keys().filter(|(place, _, _)| *place == branch);
    let Some((_, key, name)) = own().find(|(_, known, _)| *known == text) else {
        let near = nearest(own().map(|(_, known, _)| known), text);
        return Err(format!("unknown setting {branch}.{text}; did you mean {branch}.{near}?"));
    };
    let value = scalar(value).ok_or_else(|| format!("{branch}.{key} must be a single value"))?;
    Ok(Entry { branch, key, name, value })
}

/// Turns the settings into variables. `automated` switches a whole branch on or off, and the other settings
/// must not contradict it.
fn to_variables(entries: &[Entry]) -> Result<Vec<(String, String)>, String> {
    let find = |branch, key| entries.iter().find(|one| one.branch == branch && one.key == key);
    let mut settings = Vec::new();
    for one in entries.iter().filter(|one| one.key != "automated") {
        settings.push((one.name.to_owned(), one.value.clone()));
    }
    let mut wanted = Vec::new();
    for (branch, other, off, on) in
        [(SNAPSHOT, "interval", "0s", None), (RECOVERY, "mode", "off", Some("automatic"))]
    {
        let Some(switch) = find(branch, "automated") else { continue };
        let yes = match switch.value.to_ascii_lowercase().as_str() {
            "true" | "yes" | "on" => true, // kube-aws reads YAML 1.1, where all three are booleans
            "false" | "no" | "off" => false,
            word => {
                return Err(format!("{branch}.automated is `{word}`; it must be true or false"));
            }
        };
        wanted.push((branch, yes));
        let beside = find(branch, other);
        if let Some(beside) = beside
            && is_off(&beside.value) == yes
        {
            let (a, b) = (yes, &beside.value);
            return Err(format!(
                "{branch}.automated is {a} and {branch}.{other} is `{b}`: they contradict each other"
            ));
        }
        let stands_for = if yes { on } else { Some(off) };
        if let (None, Some(value)) = (beside, stands_for) {
            settings.push((switch.name.to_owned(), value.to_owned()));
        }
    }
    if wanted.contains(&(SNAPSHOT, false)) && wanted.contains(&(RECOVERY, true)) {
        return Err(format!(
            "{RECOVERY}.automated is true and {SNAPSHOT}.automated is false: without snapshots there is nothing to restore from"
        ));
    }
    Ok(settings)
}

/// Whether a value switches snapshots or recovery off.
fn is_off(value: &str) -> bool {
    matches!(value.to_ascii_lowercase().as_str(), "off" | "0") || seconds(value) == Some(0)
}

/// A single value as text, as it would be in an environment variable.
fn scalar(node: &Yaml<'_>) -> Option<String> {
    match node {
        Yaml::Value(Scalar::Boolean(value)) => Some(value.to_string()),
        Yaml::Value(Scalar::Integer(value)) => Some(value.to_string()),
        Yaml::Value(Scalar::String(value)) => Some(value.to_string()),
        Yaml::Representation(text, ..) => Some(text.to_string()),
        Yaml::Value(_)
        | Yaml::Sequence(_)
        | Yaml::Mapping(_)
        | Yaml::Tagged(..)
        | Yaml::Alias(_)
        | Yaml::BadValue => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> Result<Vec<(String, String)>, Problem> {
        let mut settings = settings(Path::new("/etc/cluster.yaml"), text)?;
        settings.sort();
        Ok(settings)
    }

    fn pairs(of: &[(&str, &str)]) -> Vec<(String, String)> {
        of.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn other_settings_of_kube_aws_are_ignored() {
        let text = "clusterName: prod\netcd:\n  count: 3\n  nodes:\n    - name: etcd0\n  snapshot:\n    automated: true\n  disasterRecovery:\n    automated: true\nworker: {}\n";
        assert_eq!(parsed(text), Ok(pairs(&[("REQUORUM_MODE", "automatic")])));
        for nothing in ["", "worker: {}\n", "etcd:\n", "etcd:\n  snapshot:\n"] {
            assert_eq!(parsed(nothing), Ok(Vec::new()), "{nothing:?}");
        }
    }

    #[test]
    fn switches_stand_for_variables() {
        let off = "etcd: {snapshot: {automated: false}, disasterRecovery: {automated: false}}";
        let wanted = [("REQUORUM_MODE", "off"), ("REQUORUM_SNAPSHOT_INTERVAL", "0s")];
        assert_eq!(parsed(off), Ok(pairs(&wanted)));
        let all = "etcd:\n  snapshot:\n    automated: true\n    interval: 30s\n    format: full\n  disasterRecovery:\n    automated: true\n    mode: ask\n    minMembers: 2\n    threshold: 1/N\n    restartMeans: restore\n";
        let wanted = [
            ("REQUORUM_MIN_MEMBERS", "2"),
            ("REQUORUM_MODE", "ask"),
            ("REQUORUM_RESTART_MEANS", "restore"),
            ("REQUORUM_SNAPSHOT_FORMAT", "full"),
            ("REQUORUM_SNAPSHOT_INTERVAL", "30s"),
            ("REQUORUM_THRESHOLD", "1/N"),
        ];
        assert_eq!(parsed(all), Ok(pairs(&wanted)));
    }

    #[test]
    fn misspelt_and_contradicting_settings_are_refused_by_name() {
        let refused = [
            ("etcd: {snapshot: {autmated: true}}", "did you mean etcd.snapshot.automated?"),
            (
                "etcd: {disasterRecovery: {minMember: 2}}",
                "did you mean etcd.disasterRecovery.minMembers?",
            ),
            ("etcd: {snapshot: {automated: yes please}}", "true or false"),
            ("etcd: {snapshot: {automated: false, interval: 30s}}", "contradict"),
            ("etcd: {snapshot: {automated: true, interval: 0s}}", "contradict"),
            ("etcd: {disasterRecovery: {automated: true, mode: off}}", "contradict"),
            ("etcd: {disasterRecovery: {automated: false, mode: ask}}", "contradict"),
            (
                "etcd: {snapshot: {automated: false}, disasterRecovery: {automated: true}}",
                "nothing to restore",
            ),
            ("etcd: {snapshot: [1]}", "must be a mapping"),
            ("etcd: {snapshot: {interval: [1]}}", "must be a single value"),
            ("etcd: {snapshot: {", "invalid YAML"),
            ("etcd: {snapshot: {automated: true, interval: 0d}}", "contradict"),
            ("etcd: {snapshot: {automated: true, interval: 00h}}", "contradict"),
            ("etcd: !x {disasterRecovery: {mode: off}}", "the tag `!x`"),
            ("etcd: {disasterRecovery: !x {mode: off}}", "the tag `!x`"),
            ("etcd: {disasterRecovery: {mode: !x off}}", "disasterRecovery.mode must be a single"),
            ("etcd: {disasterRecovery: {mode: [off]}}", "disasterRecovery.mode must be a single"),
            ("!x\netcd: {disasterRecovery: {mode: off}}", "the tag `!x`"),
            ("etcd: {disasterRecovery: {mode: off, mode: ask}}", "duplicated key"),
            ("etcd: {disasterRecovery: {mode: off}}\netcd: {count: 3}", "duplicated key"),
            ("a: 1\n---\netcd: {disasterRecovery: {mode: off}}", "several documents"),
            ("etcd: [disasterRecovery]", "etcd must be a mapping"),
            ("off", "the file must be a mapping"),
            ("a: &a off\netcd: {<<: *a}", "`<<` in etcd must be a mapping"),
            ("etcd: {disasterRecovry: {mode: off}}", "did you mean etcd.disasterRecovery?"),
            ("etcd: {Snapshot: {automated: false}}", "did you mean etcd.snapshot?"),
            ("etcd: {snapshots: {automated: false}}", "did you mean etcd.snapshot?"),
            ("etcd:\ndisasterRecovery: {mode: off}", "indented below"),
            ("Etcd: {disasterRecovery: {mode: off}}", "indented below"),
            ("etcd: {disaster_recovery: {mode: off}}", "did you mean etcd.disasterRecovery?"),
            ("etcd: {disasterrecovery: {mode: off}}", "did you mean etcd.disasterRecovery?"),
        ];
        for (text, named) in refused {
            let problem = parsed(text).expect_err(named);
            assert!(problem.sentence.contains(named), "{problem}");
            assert!(problem.sentence.starts_with("/etc/cluster.yaml: "), "{problem}");
        }
    }

    /// All ways to write `mode: off` in YAML have the same effect.
    #[test]
    fn a_switch_works_in_every_notation_of_yaml() {
        let off = [
            "a: &a {disasterRecovery: {mode: off}}\netcd:\n  <<: *a\n",
            "a: &a {mode: off}\netcd:\n  disasterRecovery: *a\n",
            "a: &a {mode: off}\netcd:\n  disasterRecovery:\n    <<: *a\n",
            "a: &a {etcd: {disasterRecovery: {mode: off}}}\n<<: *a\n",
            "a: &a {mode: off}\nb: &b {mode: ask}\netcd: {disasterRecovery: {<<: [*a, *b]}}\n",
            "b: &b {mode: ask}\netcd: {disasterRecovery: {<<: *b, mode: off}}\n",
            "b: &b {mode: off}\nc: &c {<<: *b}\netcd: {disasterRecovery: {<<: *c}}\n",
            "\u{feff}etcd:\n  disasterRecovery:\n    mode: off\n",
            "etcd:\r\n  disasterRecovery:\r\n    mode: off\r\n",
            "---\netcd: {\"disasterRecovery\": {'mode': \"off\"}}\n...\n",
            "%YAML 1.1\n---\netcd: !!map {disasterRecovery: !!map {mode: !!str off}}\n",
            "etcd: {disasterRecovery: {mode: off}}\n---\n",
            "etcd:\n  disasterRecovery:\n    mode: >-\n      off\n",
            "? etcd\n: ? disasterRecovery\n  : {mode: off}\n",
        ];
        for text in off {
            assert_eq!(parsed(text), Ok(pairs(&[("REQUORUM_MODE", "off")])), "{text}");
        }
        let numbers = "etcd: {disasterRecovery: {minMembers: '2', maxLoss: 0x10}}";
        let wanted = [("REQUORUM_MAX_LOSS", "16"), ("REQUORUM_MIN_MEMBERS", "2")];
        assert_eq!(parsed(numbers), Ok(pairs(&wanted)));
    }
}
