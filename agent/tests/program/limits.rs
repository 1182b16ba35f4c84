//! Tests that files and texts above the limits in `docs/reference/limits.md` are refused at once, with their name, the
//! limit and the next step. They are given to the program as users and other programs would do it.

use std::{
    fs,
    path::Path,
    process::{Command, Output},
    time::{Duration, Instant},
};

/// Runs the program with only these variables. It must end quickly, even on a busy machine.
fn run(words: &[&str], env: &[(&str, &str)]) -> Output {
    let began = Instant::now();
    let mut command = Command::new(env!("CARGO_BIN_EXE_requorum"));
    let output = command.args(words).env_clear().envs(env.iter().copied()).output();
    let took = began.elapsed();
    assert!(took < Duration::from_secs(10), "{words:?} took {took:?}");
    output.expect("the binary runs")
}

fn refused(output: &Output, named: &[&str]) {
    let said = String::from_utf8_lossy(&output.stderr);
    let said: String = said.chars().take(2000).collect();
    assert_eq!(output.status.code(), Some(2), "{said}");
    for named in named.iter().chain(&["next: "]) {
        assert!(said.contains(named), "{named} is not in: {said}");
    }
}

const MB: usize = 1_000_000;

#[test]
fn a_settings_file_beyond_the_limit_is_refused_by_name() {
    let dir = tempfile::tempdir().expect("a scratch directory");
    let file = dir.path().join("settings");
    fs::write(&file, "# a line of a log\n".repeat(50 * MB / 18)).expect("written");
    let name = file.to_str().expect("a plain path");
    for variable in ["REQUORUM_ENV_FILE", "REQUORUM_CLUSTER_YAML", "ETCDADM_MEMBER_ENV_FILE"] {
        for verb in [&["config", "show"][..], &["check"], &["agent"]] {
            refused(&run(verb, &[(variable, name)]), &[name, "1 MiB"]);
        }
    }
    // systemd treats the gate's exit as a failure only if the code is 255
    let gate = run(&["reconfigure", "--gate"], &[("REQUORUM_ENV_FILE", name)]);
    assert_eq!(gate.status.code(), Some(255));
}

#[test]
fn a_cluster_yaml_that_would_exhaust_the_parser_is_refused() {
    let text = "x".repeat(MB / 2);
    let laughs: String = (1..12)
        .map(|level| format!("a{level}: &a{level} [{}]\n", format!("*a{},", level - 1).repeat(9)))
        .collect();
    let hidden: String = (1..40)
        .map(|level| format!("a{level}: &a{level} {{? [*a{0}, *a{0}] : 1}}\n", level - 1))
        .collect();
    let files = [
        ("lists", "- ".repeat(5000), "levels"),
        ("keys", "? ".repeat(5000), "levels"),
        ("laughs", format!("a0: &a0 [x]\n{laughs}"), "aliases"),
        ("in keys", format!("a0: &a0 [x]\n{hidden}"), "aliases"),
        ("long text", format!("a: &a {text}\nb: [{}]\n", "*a,".repeat(90_000)), "aliases"),
    ];
    let dir = tempfile::tempdir().expect("a scratch directory");
    for (kind, text, named) in files {
        let file = dir.path().join("cluster.yaml");
        fs::write(&file, text).expect("written");
        let name = file.to_str().expect("a plain path");
        for verb in [&["config", "show"][..], &["check"], &["agent"]] {
            let output = run(verb, &[("REQUORUM_CLUSTER_YAML", name)]);
            assert!(output.status.code().is_some(), "{kind}: {verb:?} was killed");
            refused(&output, &[name, named]);
        }
    }
}

#[test]
fn a_long_reason_is_refused_before_anything_is_sent() {
    let state = tempfile::tempdir().expect("a scratch directory");
    let dir = state.path().to_str().expect("a plain path");
    let long = "x".repeat(66_000);
    let asked = [
        vec!["pause"],
        vec!["restore"],
        vec!["replace", "etcd0"],
        vec!["attest", "etcd0"],
        vec!["snapshot", "adopt", "snapshot.db"],
    ];
    for mut words in asked {
        words.extend(["--state-dir", dir, "--because", &long]);
        refused(&run(&words, &[]), &["the reason is 66000 bytes long; "]);
    }
    for words in [["approve", &long], ["attest", &long], ["replace", &long]] {
        let output = run(&words, &[("REQUORUM_STATE_DIR", dir)]);
        let code = output.status.code();
        assert!(code == Some(2), "{}: {code:?}", words[0]);
    }
    assert!(Path::new(dir).read_dir().expect("it is there").next().is_none(), "nothing is written");
}
