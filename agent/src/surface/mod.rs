//! Compares what users and their scripts can name with the list `tests/surface.txt`.
//!
//! A name is a path of words, such as `requorum restore --keep` or `json requorum.status/1 checks due`. A line of the list has
//! the names that differ only in their last word.

mod documents;

use crate::{cli, config, local::server, render};
use agent_runtime::exit::Code;
use protocol::{observation::probes::TWO_CLUSTERS, reason::ReasonCode};
use saphyr::{LoadableYamlNode as _, Yaml};
use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

type Names = BTreeSet<String>;

const LIST: &str = "agent/tests/surface.txt";
const RENEW: &str = "UPDATE_GOLDEN=1 cargo test --workspace --lib surface";

fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(name)
}

fn read(name: &str) -> String {
    fs::read_to_string(path(name)).expect(name)
}

/// Adds the flags with their values, and the verbs below. Global flags are listed once.
fn add_command(at: &str, command: &clap::Command, names: &mut Names) {
    let is_own =
        |it: &&clap::Arg| it.get_id() != "help" && (at == "requorum" || !it.is_global_set());
    for argument in command.get_arguments().filter(is_own) {
        let long =
            argument.get_long().into_iter().chain(argument.get_all_aliases().unwrap_or_default());
        let short = argument.get_short().map(|it| format!("-{it}"));
        let position = argument.get_index().map(|it| format!("<{it}>"));
        for name in long.map(|it| format!("--{it}")).chain(short).chain(position) {
            let values = argument.get_possible_values();
            names.extend(values.iter().map(|it| format!("{at} {name} {}", it.get_name())));
            names.insert(format!("{at} {name}"));
        }
    }
    for verb in command.get_subcommands().filter(|it| it.get_name() != "help") {
        names
            .extend(verb.get_all_aliases().chain([verb.get_name()]).map(|it| format!("{at} {it}")));
        add_command(&format!("{at} {}", verb.get_name()), verb, names);
    }
}

fn add_json(at: String, value: &Value, names: &mut Names) {
    match value {
        Value::Object(fields) => {
            fields.iter().for_each(|(name, it)| add_json(format!("{at} {name}"), it, names));
        }
        Value::Array(items) => add_json(at.clone(), items.first().unwrap_or(&Value::Null), names),
        Value::Null => panic!(
            "{at} is empty, which would hide its fields: give it a value in surface/documents.rs"
        ),
        Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
    names.insert(at);
}

fn add_yaml(at: &str, value: &Yaml<'_>, names: &mut Names) {
    for (key, below) in value.as_mapping().into_iter().flatten() {
        let name = format!("{at} {}", key.as_str().expect("a name"));
        add_yaml(&name, below, names);
        names.insert(name);
    }
}

fn add_metrics(names: &mut Names) {
    let page = render::metrics_text(&documents::status());
    for sample in page.lines().filter(|line| !line.starts_with('#')) {
        let (metric, rest) = sample.split_once(['{', ' ']).expect("a sample");
        let labels = rest.split(',').filter_map(|it| Some(it.split_once('=')?.0));
        names.extend(labels.map(|label| format!("metric {metric} {label}")));
        names.insert(format!("metric {metric}"));
    }
}

/// The Makefile's targets that are listed already, or that a page for users shows.
fn add_targets(listed: &Names, names: &mut Names) {
    let mut pages = ["README.md", "deploy/README.md", "docs/getting-started.md"].map(read).concat();
    for folder in ["docs/guides", "docs/reference"] {
        let files = fs::read_dir(path(folder)).expect(folder).flatten();
        pages.extend(files.filter_map(|it| fs::read_to_string(it.path()).ok()));
    }
    let makefile = read("Makefile");
    let rules = makefile.lines().filter(|line| line.starts_with(char::is_lowercase));
    let targets = rules.filter_map(|line| line.split_once(':')).flat_map(|it| it.0.split(' '));
    let targets = targets.map(|target| format!("make {target}"));
    names.extend(targets.filter(|it| listed.contains(it) || has_word(&pages, it)));
}

/// The match makes the compiler ask for each new code.
macro_rules! exit_codes {
    ($($code:ident)+) => {
        [$(Code::$code),+].map(|code| match code { $(Code::$code)|+ => code as i32 })
    };
}

fn of_product(listed: &Names) -> Names {
    let mut names = Names::new();
    let mut command = cli::command();
    command.build();
    add_command("requorum", &command, &mut names);
    for setting in config::table::SETTINGS {
        names.insert(format!("setting {}", setting.name));
        names.extend(setting.yaml.map(|(section, key)| format!("setting {section} {key}")));
    }
    for document in documents::all() {
        let schema = document["schema"].as_str().expect("a schema");
        add_json(format!("json {schema}"), &document, &mut names);
    }
    let codes = exit_codes!(
        Failed Usage NoSnapshot Held Refused Paused Undeleted StoreUnreachable StoreUnconditional Foreign NoAgent
        PartlyWritten Degraded QuorumLost Warned Unseen Unfit Fenced
    );
    names.extend(codes.iter().chain(&[render::UNREAD]).map(|code| format!("exit {code}")));
    let others = [TWO_CLUSTERS, server::BAD_REQUEST, server::BUSY, server::ENDING];
    let reasons = ReasonCode::ALL.iter().map(|code| code.name()).chain(others);
    names.extend(reasons.map(|code| format!("reason {code}")));
    add_metrics(&mut names);
    let values = read("deploy/helm/requorum/values.yaml");
    add_yaml("chart", &Yaml::load_from_str(&values).expect("YAML")[0], &mut names);
    add_targets(listed, &mut names);
    names
}

fn parse(list: &str) -> Names {
    let lines = list.lines().filter(|line| !line.starts_with('#'));
    let lines = lines.map(|line| line.split_once(": ").expect(line));
    lines.flat_map(|(at, words)| words.split(' ').map(move |word| format!("{at} {word}"))).collect()
}

fn list(names: &Names) -> String {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for (at, word) in names.iter().filter_map(|name| name.rsplit_once(' ')) {
        groups.entry(at).or_default().push(word);
    }
    let mut lines = vec![format!("# What users may rely on. Written by: {RENEW}")];
    for (at, words) in groups {
        let mut line = format!("{at}:");
        for word in words {
            if line.len() + word.len() >= 120 {
                lines.push(std::mem::replace(&mut line, format!("{at}:")));
            }
            line += &format!(" {word}");
        }
        lines.push(line);
    }
    lines.join("\n") + "\n"
}

fn has_word(text: &str, word: &str) -> bool {
    let is_part = |it: char| it.is_alphanumeric() || matches!(it, '_' | '-');
    text.match_indices(word).any(|(at, _)| {
        !text[..at].ends_with(is_part) && !text[at + word.len()..].starts_with(is_part)
    })
}

/// Whether one upgrade step of the unreleased version has each word of the name, but for its kind, in backticks.
fn has_upgrade_step(changelog: &str, name: &str) -> bool {
    let release = changelog.split("\n## ").find(|it| it.starts_with("Unreleased"));
    let steps = release.and_then(|it| it.split_once("Upgrade steps")).map_or("", |it| it.1);
    let steps = steps.split("\n**").next().unwrap_or_default().replace("\n ", " ");
    steps.lines().any(|step| {
        let code = Vec::from_iter(step.split('`').skip(1).step_by(2)).join(" ");
        name.split(' ').skip(1).filter(|it| !it.starts_with('<')).all(|it| has_word(&code, it))
    })
}

#[test]
fn nothing_goes_without_an_upgrade_step_and_nothing_new_is_unlisted() {
    let (listed, changelog) = (parse(&read(LIST)), read("CHANGELOG.md"));
    let today = of_product(&listed);
    let gone = BTreeSet::from_iter(listed.difference(&today).map(String::as_str));
    // the step for a verb or an object covers its flags or fields
    let outermost =
        gone.iter().filter(|it| it.rsplit_once(' ').is_none_or(|(at, _)| !gone.contains(at)));
    let unannounced = Vec::from_iter(outermost.filter(|it| !has_upgrade_step(&changelog, it)));
    assert!(
        unannounced.is_empty(),
        "gone: {unannounced:#?}\nKeep them, or name them in backticks in an upgrade step under `## Unreleased` in CHANGELOG.md"
    );
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        return fs::write(path(LIST), list(&today)).expect(LIST);
    }
    let new = Vec::from_iter(today.difference(&listed));
    assert!(new.is_empty(), "missing in {LIST}: {new:#?}\nRun: {RENEW}");
}

#[test]
fn only_an_upgrade_step_of_the_unreleased_version_counts() {
    let changelog = "#\n## Unreleased\n\n**Upgrade steps**\n\n1. Drop `--keep` from\n   `restore`, and exit 19.\n\
                     2. Use `away-now`.\n\n**Changed**\n\n- `save`\n\n## 0.5.0\n\n**Upgrade steps**\n\n1. `abort`\n";
    assert!(has_upgrade_step(changelog, "requorum restore --keep"));
    for name in
        ["requorum setup --keep", "exit 19", "requorum away", "requorum save", "requorum abort"]
    {
        assert!(!has_upgrade_step(changelog, name), "{name}");
    }
}
