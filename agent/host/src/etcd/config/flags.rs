//! Finds flags of etcd that override what an agent decides for a start, in the command line of a unit or a
//! process, or in `REQUORUM_ETCD_ARGS`.
//!
//! A restored member must not be reachable for clients before it was compared with the others, and a new
//! member must join the cluster that the agent names. etcd prefers a flag to a variable, refuses to start if
//! both are set, and ignores both if it has a configuration file.

use crate::process::{etcd_settings::variable, exec_config::ExecConfig};
use std::path::Path;

/// etcd refuses each of these beside `ETCD_INITIAL_CLUSTER` ([SRC] server/embed/config.go `Validate`).
pub const DISCOVERY: [&str; 3] =
    ["ETCD_DISCOVERY", "ETCD_DISCOVERY_ENDPOINTS", "ETCD_DISCOVERY_SRV"];
/// Flags that an agent sets itself in some starts.
const DECIDED: [&str; 7] = [
    "config-file",
    "force-new-cluster",
    "initial-cluster",
    "initial-cluster-state",
    "initial-cluster-token",
    "listen-client-http-urls",
    "listen-client-urls",
];

/// A flag, without its dashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Flag<'a> {
    /// Its name without dashes.
    pub name: &'a str,
    /// Its value, if one is given.
    pub value: Option<&'a str>,
    /// Index of its first word, and of the first word after it.
    pub(crate) words: (usize, usize),
}

/// All flags of a command line: with one dash or two, the value after `=` or as the next word.
pub fn flags(words: &[String]) -> Vec<Flag<'_>> {
    let mut found: Vec<Flag<'_>> = Vec::new();
    for (at, word) in words.iter().enumerate() {
        let Some(flag) = word.strip_prefix('-') else { continue };
        let flag = flag.strip_prefix('-').unwrap_or(flag);
        if flag.is_empty() || found.last().is_some_and(|before| at < before.words.1) {
            continue;
        }
        let next = words.get(at + 1).filter(|next| !next.starts_with('-'));
        found.push(match (flag.split_once('='), next) {
            (Some((name, value)), _) => Flag { name, value: Some(value), words: (at, at + 1) },
            (None, Some(value)) => Flag { name: flag, value: Some(value), words: (at, at + 2) },
            (None, None) => Flag { name: flag, value: None, words: (at, at + 1) },
        });
    }
    found
}

/// The flags with which an agent can't start a restored or a new member.
pub(crate) fn overriding<'a>(words: &'a [String], config: &ExecConfig) -> Vec<Flag<'a>> {
    let mut found = flags(words);
    found.retain(|flag| overrides(flag, config));
    found
}

fn overrides(flag: &Flag<'_>, config: &ExecConfig) -> bool {
    // a variable that is not known here may have the right value
    let given = flag.value.filter(|value| !value.contains('$'));
    match flag.name {
        "data-dir" => given.is_some_and(|given| !is_data_dir(given, &config.data_dir)),
        "initial-advertise-peer-urls" => given.is_some_and(|given| given != config.peer_url),
        "name" => given.is_some_and(|given| given != config.name),
        name => is_decided(name),
    }
}

/// Whether an agent sets this flag itself in some starts, whatever it is otherwise.
pub(crate) fn is_decided(name: &str) -> bool {
    DECIDED.contains(&name) || name.starts_with("discovery")
}

/// Whether the agent sets this variable itself in some starts.
pub(crate) fn is_decided_variable(name: &str) -> bool {
    DECIDED.iter().any(|flag| name == variable(flag))
}

/// Whether `given` is the node's data dir, by any path.
pub fn is_data_dir(given: &str, data_dir: &Path) -> bool {
    let given = Path::new(given);
    let same = given.canonicalize().ok().zip(data_dir.canonicalize().ok());
    given == data_dir || same.is_some_and(|(one, other)| one == other)
}

/// The flags as users write them, separated by commas.
pub(crate) fn listed(flags: &[Flag<'_>]) -> String {
    let mut names: Vec<String> = flags.iter().map(|flag| format!("--{}", flag.name)).collect();
    names.dedup();
    names.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(text: &str) -> Vec<String> {
        text.split(' ').map(ToOwned::to_owned).collect()
    }

    fn found(text: &str) -> String {
        let config = ExecConfig { name: "a".into(), ..ExecConfig::example() };
        listed(&overriding(&words(text), &config))
    }

    #[test]
    fn a_flag_is_found_in_each_notation() {
        for text in [
            "--listen-client-urls=http://10.0.0.1:1",
            "-listen-client-urls=http://10.0.0.1:1",
            "--listen-client-urls http://10.0.0.1:1",
            "/usr/bin/etcd --quota-backend-bytes 1 -listen-client-urls http://10.0.0.1:1",
            "--force-new-cluster --listen-client-urls $URLS",
        ] {
            assert!(found(text).ends_with("--listen-client-urls"), "{text}: {}", found(text));
        }
    }

    #[test]
    fn only_flags_that_an_agent_decides_are_refused() {
        let data_dir = ExecConfig::example().data_dir.display().to_string();
        for text in [
            "--quota-backend-bytes=1 --initial-election-tick-advance=false",
            "--name a --listen-peer-urls=http://0.0.0.0:2380",
            &format!("--data-dir {data_dir}/ --name=${{ETCD_NAME}}"),
        ] {
            assert_eq!(found(text), "", "{text}");
        }
        assert_eq!(found("--name=b --data-dir=/other"), "--name, --data-dir");
        let all = "--initial-cluster=a=http://b --initial-cluster-state new --initial-cluster-token=x \
                   --discovery-srv=a --discovery b --config-file=/etc/etcd.yml --force-new-cluster";
        assert_eq!(found(all).split(", ").count(), 7, "{}", found(all));
    }
}
