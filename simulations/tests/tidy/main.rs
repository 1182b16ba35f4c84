//! The house rules, as tests. Each failure says the cure.

mod imports;

use agent::cli::CommandLine;
use clap::error::ErrorKind;
use sim_drill::{hosts, scenarios};
use std::{
    ffi::OsString,
    fs,
    path::{Path, PathBuf},
};

const CRATES: [&str; 12] = [
    "protocol",
    "agent",
    "agent/ports",
    "agent/runtime",
    "agent/tls",
    "agent/aws",
    "agent/host",
    "simulations/pace",
    "simulations/model",
    "simulations/stores",
    "simulations/drill",
    "simulations/bench",
];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the workspace is the parent").to_owned()
}

fn rust_files() -> Vec<(String, String)> {
    let mut found = Vec::new();
    for member in ["protocol", "agent", "simulations"] {
        collect(&root().join(member), &mut found);
    }
    assert!(found.len() > 50, "the walk over the sources found too little to mean anything");
    found
}

fn collect(dir: &Path, found: &mut Vec<(String, String)>) {
    for entry in fs::read_dir(dir).expect("a source directory can be listed") {
        let path = entry.expect("an entry can be read").path();
        if path.is_dir() && path.file_name().is_some_and(|name| name != "target") {
            collect(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let name = path.strip_prefix(root()).expect("below the root").display().to_string();
            found.push((name, fs::read_to_string(&path).expect("a source file can be read")));
        }
    }
}

fn all_hold(rule: &str, offenders: &[String]) {
    assert!(offenders.is_empty(), "{rule}:\n  {}", offenders.join("\n  "));
}

#[test]
fn every_file_says_what_it_is() {
    let silent =
        rust_files().into_iter().filter(|(_, text)| !text.starts_with("//!")).map(|(name, _)| name);
    all_hold(
        "open the file with `//!`: what comes in, what goes out, why",
        &silent.collect::<Vec<_>>(),
    );
}

#[test]
fn nothing_unfinished_is_left() {
    let words = [
        concat!("FIX", "ME"),
        concat!("to", "do!("),
        concat!("db", "g!("),
        concat!("#[ig", "nore]"),
    ];
    let left =
        rust_files().into_iter().filter(|(_, text)| words.iter().any(|word| text.contains(word)));
    all_hold("finish it or take it out", &left.map(|(name, _)| name).collect::<Vec<_>>());
}

#[test]
fn the_core_cannot_touch_the_world() {
    let words = ["std::", "Instant", "SystemTime", "HashMap", "HashSet", "f32", "f64", "tracing"];
    let reaches = |text: &str| {
        let code = text
            .lines()
            .filter(|line| !line.trim_start().starts_with("//"))
            .collect::<Vec<_>>()
            .join("\n");
        words.iter().find(|word| code.contains(**word)).copied()
    };
    let offenders: Vec<String> = rust_files()
        .iter()
        .filter(|(name, _)| name.starts_with("protocol/src"))
        .filter_map(|(name, text)| reaches(text).map(|word| format!("{name}: {word}")))
        .collect();
    all_hold("protocol is pure: hand it in as an event", &offenders);
}

#[test]
fn decisions_do_not_know_bytes() {
    let offenders: Vec<String> = rust_files()
        .into_iter()
        .filter(|(name, _)| name.starts_with("protocol/src"))
        .filter(|(name, _)| !name.contains("/wire/"))
        .filter(|(_, text)| text.contains("crate::wire") || text.contains("serde"))
        .map(|(name, _)| name)
        .collect();
    all_hold("events arrive parsed; bytes belong to wire/", &offenders);
}

#[test]
fn commands_name_no_adapter() {
    let offenders: Vec<String> = rust_files()
        .into_iter()
        .filter(|(name, _)| name.starts_with("agent/src/cli"))
        .filter(|(_, text)| ["agent_aws::", "agent_host::"].iter().any(|it| text.contains(it)))
        .map(|(name, _)| name)
        .collect();
    all_hold("go through a port; main plugs the adapters in", &offenders);
}

/// `setup` runs before there is a cluster, and asks only the members that this node's etcd lists.
#[test]
fn commands_reach_etcd_through_one_place() {
    let offenders: Vec<String> = rust_files()
        .into_iter()
        .filter(|(name, text)| {
            name.starts_with("agent/src/cli") && text.contains("MemberEndpoint::")
        })
        .map(|(name, _)| name)
        .filter(|name| !name.ends_with("cli/direct/connection.rs") && !name.contains("cli/setup/"))
        .collect();
    all_hold(
        "get the endpoint from cli/direct/connection.rs, which checks the cluster id",
        &offenders,
    );
}

/// systemd takes a comment behind a value for a part of it.
#[test]
fn settings_in_pages_have_comments_on_lines_of_their_own() {
    let is_name = |name: &str| name.chars().all(|c| c.is_ascii_uppercase() || c == '_');
    let is_wrong = |line: &&str| {
        line.split_once('=').is_some_and(|(name, value)| is_name(name) && value.contains(" #"))
    };
    let wrong = pages().into_iter().flat_map(|(name, text)| {
        let lines: Vec<String> = text.lines().filter(is_wrong).map(ToOwned::to_owned).collect();
        lines.into_iter().map(move |line| format!("{name}: {line}"))
    });
    all_hold("write the comment above the setting", &wrong.collect::<Vec<_>>());
}

#[test]
fn no_files_import_each_other() {
    let files = rust_files();
    let cyclic = CRATES.map(|name| {
        let shares = name.starts_with("simulations");
        let folder = format!("{name}/src/");
        let own = files.iter().filter_map(|(name, text)| {
            let name = name.strip_prefix(&folder)?;
            (name != "main.rs").then(|| (name.to_owned(), text.clone()))
        });
        imports::cyclic(&own.collect::<Vec<_>>(), shares)
    });
    all_hold("move what both need into a file of its own", &cyclic.concat());
}

#[test]
fn the_map_names_files_that_exist() {
    let read = |page: &str| fs::read_to_string(root().join(page)).expect(page);
    let map = ["ARCHITECTURE.md", "CONTRIBUTING.md", "docs/internals/code.md"].map(read).concat();
    let named = map.split('`').filter(|word| {
        let roots = ["protocol/", "agent/", "simulations/", "deploy/"];
        let is_plain = !word.contains(char::is_whitespace) && !word.contains("NAME");
        roots.iter().any(|root| word.starts_with(root)) && is_plain
    });
    let lost: Vec<String> =
        named.filter(|name| !root().join(name).exists()).map(ToOwned::to_owned).collect();
    all_hold("correct the path", &lost);
}

/// The anchors that GitHub makes of a page's headings.
fn anchors(page: &str) -> Vec<String> {
    let mut code = false;
    let mut found = Vec::from_iter(references(page, "<a id=\"").map(ToOwned::to_owned));
    for line in page.lines() {
        code ^= line.starts_with("```");
        let Some(heading) = line.strip_prefix('#').filter(|_| !code) else { continue };
        let heading = heading.trim_start_matches('#').trim().to_lowercase();
        let kept = heading.chars().filter(|c| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_'));
        found.push(kept.map(|c| if c == ' ' { '-' } else { c }).collect());
    }
    found
}

/// What `text` refers to behind `mark`, as `page.md#heading` or `page.md`.
fn references<'a>(text: &'a str, mark: &'a str) -> impl Iterator<Item = &'a str> {
    text.split(mark).skip(1).map(|rest| {
        let part = |c: char| !(c.is_alphanumeric() || matches!(c, '.' | '/' | '#' | '-' | '_'));
        rest.split(part).next().unwrap_or_default().trim_end_matches('.')
    })
}

fn leads_nowhere(from: &Path, reference: &str) -> bool {
    let (file, heading) = reference.split_once('#').unwrap_or((reference, ""));
    let Ok(page) = fs::read_to_string(from.join(file)) else { return !from.join(file).exists() };
    !heading.is_empty() && !anchors(&page).iter().any(|anchor| anchor == heading)
}

#[test]
fn references_from_code_lead_to_a_heading() {
    let mut lost = Vec::new();
    for (name, text) in rust_files() {
        let named = references(&text, "docs/").filter(|reference| reference.contains(".md"));
        let gone = named.filter(|reference| leads_nowhere(&root().join("docs"), reference));
        lost.extend(gone.map(|reference| format!("{name}: docs/{reference}")));
    }
    all_hold("name a heading that exists", &lost);
}

/// The documents, each with its path below the root.
fn pages() -> Vec<(String, String)> {
    let mut pages = Vec::new();
    for folder in [
        "",
        "docs/",
        "docs/guides/",
        "docs/protocol/",
        "docs/reference/",
        "docs/internals/",
        "deploy/",
    ] {
        for entry in fs::read_dir(root().join(folder)).expect("a folder can be listed") {
            let name = entry.expect("an entry can be read").file_name();
            let name = format!("{folder}{}", name.to_string_lossy());
            if name.ends_with(".md") {
                let text = fs::read_to_string(root().join(&name)).expect("a page can be read");
                pages.push((name, text));
            }
        }
    }
    assert!(pages.len() > 10, "the pages are found");
    pages
}

#[test]
fn links_between_pages_lead_somewhere() {
    let mut lost = Vec::new();
    for (name, text) in pages() {
        let page = root().join(name);
        let folder = page.parent().expect("it is in a folder");
        let own = page.file_name().expect("it has a name").to_string_lossy().into_owned();
        for link in references(&text, "](") {
            let web = link.starts_with("http") || link.is_empty();
            let link = if link.starts_with('#') { format!("{own}{link}") } else { link.to_owned() };
            if !web && leads_nowhere(folder, &link) {
                lost.push(format!("{}: {link}", page.display()));
            }
        }
    }
    all_hold("mend the link", &lost);
}

/// The specification cites walkthroughs as `topic/name`, and puts nothing else of that form in backticks.
#[test]
fn cited_walkthroughs_exist() {
    let pages = pages().into_iter().filter(|(name, _)| name.starts_with("docs/protocol"));
    let page = String::from_iter(pages.map(|(_, text)| text));
    let plain =
        |part: &str| !part.is_empty() && part.chars().all(|c| c.is_ascii_lowercase() || c == '-');
    let cited = page.split('`').filter(|word| {
        word.split_once('/').is_some_and(|(topic, name)| plain(topic) && plain(name))
    });
    let (found, lost): (Vec<&str>, Vec<&str>) = cited.partition(|name| {
        root().join(format!("simulations/tests/walkthroughs/{name}.txt")).exists()
    });
    assert!(!found.is_empty(), "the page cites walkthroughs");
    all_hold(
        "name a file in simulations/tests/walkthroughs",
        &lost.into_iter().map(ToOwned::to_owned).collect::<Vec<_>>(),
    );
}

/// The commands in backticks and, in a page, the lines of its code blocks.
fn commands(text: &str, is_page: bool) -> Vec<String> {
    // a message may go on in the next line of the source
    let text = text.replace("\\\n", "\n");
    let mut blocks = text.split("```");
    let mut found = Vec::new();
    while let Some(prose) = blocks.next() {
        found.extend(prose.split('`').skip(1).step_by(2).map(ToOwned::to_owned));
        let lines = blocks.next().into_iter().flat_map(str::lines).filter(|_| is_page);
        found.extend(lines.map(|line| line.split(" #").next().unwrap_or_default().to_owned()));
    }
    found
}

/// Which verb, flag, drill or target of the command does not exist. Missing and made-up values are fine: a text
/// may say `requorum approve` or `--from KEY`.
fn unknown(command: &str, targets: &[String]) -> Option<String> {
    let quoted = command.split(if command.contains('"') { '"' } else { '\'' }).enumerate();
    let command: String = quoted
        .map(|(at, part)| if at % 2 == 0 { part.into() } else { part.replace(' ', "-") })
        .collect();
    let words = command.split_whitespace().skip_while(|word| word.contains('=')); // variables before it
    let words: Vec<&str> =
        words.take_while(|word| !matches!(*word, "|" | "&&" | ">" | ">>")).collect();
    let program = words.first()?.rsplit('/').next()?;
    let name = words.get(1).filter(|word| word.starts_with(|c: char| c.is_ascii_lowercase()));
    match (program, name) {
        ("requorum" | "etcdadm", _) => {}
        ("make", Some(name)) => {
            return (!targets.iter().any(|target| target == name))
                .then(|| format!("no target is called {name}"));
        }
        ("drill", Some(name)) => {
            let exists = matches!(*name, "up" | "stores" | "random")
                || scenarios::named(name).is_ok()
                || scenarios::standalone::Standalone::named(name).is_some()
                || hosts::named(name).is_ok();
            return (!exists).then(|| format!("no drill is called {name}"));
        }
        _ => return None,
    }
    let is_template = |word: &&&str| word.contains('{') || **word == "VERB";
    if words.get(1).as_ref().is_some_and(is_template) {
        return None;
    }
    let arguments = words.iter().map(|word| OsString::from(word.trim_matches(['[', ']'])));
    let error = CommandLine::parse(arguments).err()?;
    let by_name = matches!(error.kind(), ErrorKind::UnknownArgument | ErrorKind::InvalidSubcommand);
    by_name.then(|| format!("{program}: {}", error.to_string().lines().next().unwrap_or_default()))
}

#[test]
fn every_command_in_pages_and_messages_exists() {
    let sources = rust_files()
        .into_iter()
        .filter(|(name, _)| name.contains("/src/") && !name.starts_with("simulations"));
    let texts: Vec<(String, String)> = pages().into_iter().chain(sources).collect();
    let makefile = fs::read_to_string(root().join("Makefile")).expect("a Makefile");
    let rules = makefile.lines().filter_map(|line| line.split_once(':'));
    let targets: Vec<String> =
        rules.flat_map(|(names, _)| names.split_whitespace().map(ToOwned::to_owned)).collect();
    let (mut checked, mut wrong) = (0, Vec::new());
    for (name, text) in texts {
        for command in commands(&text, name.ends_with(".md")) {
            checked += usize::from(command.starts_with("requorum "));
            let why = unknown(&command, &targets);
            wrong.extend(why.map(|why| format!("{name}: `{command}`: {why}")));
        }
    }
    assert!(checked > 200, "only {checked} commands were found");
    all_hold("name a command that exists", &wrong);
}

#[test]
fn each_state_that_needs_a_human_has_an_alert() {
    let read = |file: &str| fs::read_to_string(root().join(file)).expect(file);
    let alerts = read("deploy/monitoring/alerts.yaml");
    let codes = protocol::reason::ReasonCode::ALL.iter().filter(|code| code.needs_operator());
    let variants: Vec<String> = codes.map(|code| format!("{code:?}")).collect();
    assert!(variants.len() > 20, "{variants:?}");
    let plain = alerts.replace(['_', '-'], "").to_lowercase();
    let is_watched = |name: &str| {
        let name = name.to_lowercase();
        [format!("code=\"{name}\""), format!("for=\"{name}\""), format!("alert: requorum{name}\n")]
            .iter()
            .any(|rule| plain.contains(rule))
    };
    let unwatched: Vec<String> = variants.into_iter().filter(|name| !is_watched(name)).collect();
    all_hold("add a rule to deploy/monitoring/alerts.yaml", &unwatched);
    let runbooks =
        references(&alerts, "docs/").filter(|page| leads_nowhere(&root().join("docs"), page));
    all_hold("a runbook must exist", &runbooks.map(Into::into).collect::<Vec<_>>());
}
