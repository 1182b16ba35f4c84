//! Tests that every verb, flag, variable and exit code of released versions still exists.
//!
//! `tests/released/VERSION.txt` lists those of a version, one a line, and `VERSION.variables` its variables.
//! When a version is released, `RECORD_RELEASED=VERSION` writes the first list from the current build, and
//! the second is copied from `config/table.rs`. No line is ever removed from them.

use agent::cli;
use agent_runtime::exit::Code;
use clap::{Arg, Command};
use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    process,
};

/// All verbs, flags and exit codes of this build, such as `snapshot ls --all`, `status --output=json` and
/// `exit 12 Refused`.
fn command_line() -> BTreeSet<String> {
    let mut command = cli::command();
    command.build();
    let mut lines = BTreeSet::new();
    for verb in command.get_subcommands() {
        add_verb("", verb, &mut lines);
    }
    let codes = [
        Code::Failed,
        Code::Usage,
        Code::NoSnapshot,
        Code::Held,
        Code::Refused,
        Code::Paused,
        Code::Undeleted,
        Code::StoreUnreachable,
        Code::StoreUnconditional,
        Code::Foreign,
        Code::NoAgent,
        Code::PartlyWritten,
        Code::Degraded,
        Code::QuorumLost,
        Code::Warned,
        Code::Unseen,
        Code::Unfit,
        Code::Fenced,
    ];
    lines.extend(codes.map(|code| format!("exit {} {code:?}", code as u8)));
    lines
}

fn add_verb(before: &str, command: &Command, lines: &mut BTreeSet<String>) {
    let names = std::iter::once(command.get_name()).chain(command.get_all_aliases());
    for name in names.filter(|name| *name != "help") {
        let verb = format!("{before}{name}");
        lines.insert(verb.clone());
        for argument in command.get_arguments() {
            add_argument(&verb, argument, lines);
        }
        for below in command.get_subcommands() {
            add_verb(&format!("{verb} "), below, lines);
        }
    }
}

fn add_argument(verb: &str, argument: &Arg, lines: &mut BTreeSet<String>) {
    let long = argument.get_long_and_visible_aliases().unwrap_or_default();
    let short = argument.get_short_and_visible_aliases().unwrap_or_default();
    let mut names: Vec<String> = long.iter().map(|name| format!("--{name}")).collect();
    names.extend(short.iter().map(|name| format!("-{name}")));
    if names.is_empty() {
        names.push(format!("<{}>", argument.get_id()));
    }
    for name in names {
        lines.insert(format!("{verb} {name}"));
        for value in argument.get_possible_values() {
            lines
                .extend(value.get_name_and_aliases().map(|value| format!("{verb} {name}={value}")));
        }
    }
}

/// The lists of all versions in files with this extension.
fn lists(ending: &str) -> Vec<(PathBuf, Vec<String>)> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released");
    let files = fs::read_dir(dir).expect("a directory").map(|file| file.expect("an entry").path());
    let files = files.filter(|path| path.extension().is_some_and(|found| found == ending));
    let read =
        |path: &Path| fs::read_to_string(path).expect("a list").lines().map(Into::into).collect();
    let lists: Vec<(PathBuf, Vec<String>)> =
        files.map(|path| (path.clone(), read(&path))).collect();
    assert!(!lists.is_empty(), "no version is on record");
    lists
}

#[test]
fn released_verbs_flags_and_exit_codes_still_exist() {
    let now = command_line();
    if let Some(version) = std::env::var_os("RECORD_RELEASED") {
        let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released");
        let text: String = now.iter().map(|line| format!("{line}\n")).collect();
        fs::write(dir.join(version).with_extension("txt"), text).expect("written");
    }
    for (path, lines) in lists("txt") {
        let gone: Vec<&String> = lines.iter().filter(|line| !now.contains(*line)).collect();
        assert!(lines.len() > 100, "{} lists little", path.display());
        assert!(
            gone.is_empty(),
            "these are in {} and missing in this build: {gone:#?}",
            path.display()
        );
    }
}

#[test]
fn released_variables_are_still_settings() {
    let refused = |variables: &[String]| {
        let output = process::Command::new(env!("CARGO_BIN_EXE_requorum"))
            .arg("check")
            .env_clear()
            .envs(variables.iter().map(|name| (name, "1")))
            .output()
            .expect("the program runs");
        let command_line = String::from_utf8_lossy(&output.stderr).into_owned();
        command_line.contains("unknown setting").then_some(command_line)
    };
    for (_, variables) in lists("variables") {
        assert_eq!(refused(&variables), None);
    }
    assert!(refused(&["REQUORUM_NEVER".to_owned()]).is_some(), "an unknown one is refused");
}
