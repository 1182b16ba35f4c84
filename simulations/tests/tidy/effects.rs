//! The enums of effects may grow, so the compiler does not tell the programs that perform them about a new variant.

use super::{all_hold, root};
use std::fs;

/// Each program that performs effects, with the functions that match on them to do so.
const PERFORMERS: [(&str, &[Functions]); 4] = [
    (
        "the agent",
        &[
            ("agent/runtime/src/driver/perform.rs", &["dispatch", "move_data", "work_on_draft"]),
            ("agent/runtime/src/driver/node.rs", &["change_machine", "change_etcd"]),
        ],
    ),
    (
        "the simulator",
        &[
            ("simulations/model/src/simulate/perform.rs", &["carry_out"]),
            (
                "simulations/model/src/simulate/remote.rs",
                &["work_on_data", "work_on_draft", "call_etcd"],
            ),
            MACHINE,
            ETCD,
        ],
    ),
    (
        "the explorer",
        &[
            (
                "simulations/model/src/explore/agent.rs",
                &["answer", "work_on_data", "work_on_draft", "call_etcd"],
            ),
            ("simulations/model/src/explore/machine.rs", &["perform"]),
        ],
    ),
    (
        "the walkthroughs",
        &[
            (
                "simulations/tests/walkthroughs/world/perform.rs",
                &["execute", "work_on_data", "work_on_draft", "ask_etcd"],
            ),
            MACHINE,
            ETCD,
        ],
    ),
];
const MACHINE: Functions = ("simulations/model/src/world/machine.rs", &["perform"]);
const ETCD: Functions = ("simulations/model/src/world/etcd.rs", &["reconfigure"]);

/// A file, and names of functions in it.
type Functions = (&'static str, &'static [&'static str]);

fn read(file: &str) -> String {
    fs::read_to_string(root().join(file)).expect(file)
}

/// All variants, such as `DataEffect::Save`.
fn variants() -> Vec<String> {
    let (mut found, mut within) = (Vec::new(), None);
    let text = read("protocol/src/turn/effect.rs");
    for line in text.lines() {
        if !line.starts_with(' ') {
            within = line.strip_prefix("pub enum ").and_then(|it| it.strip_suffix("Effect {"));
        }
        let word = line
            .strip_prefix("    ")
            .and_then(|it| it.split(|c: char| !c.is_alphanumeric()).next());
        if let Some((lane, variant)) = within.zip(word.filter(|it| !it.is_empty())) {
            found.push(format!("{lane}Effect::{variant}"));
        }
    }
    found
}

fn bodies((file, functions): &Functions) -> String {
    let text = read(file);
    let body = |name: &&str| {
        let (before, rest) = text.split_once(&format!("fn {name}(")).expect(name);
        let line = before.rsplit('\n').next().unwrap_or_default();
        let indent = &line[..line.len() - line.trim_start().len()];
        rest.split(&format!("\n{indent}}}\n")).next().unwrap_or_default()
    };
    functions.iter().map(body).collect()
}

fn names(text: &str, variant: &str) -> bool {
    text.split(|c: char| !c.is_alphanumeric() && c != ':').any(|path| path == variant)
}

#[test]
fn each_performer_handles_every_effect() {
    let variants = variants();
    assert!(variants.len() > 40 && variants.contains(&"EtcdEffect::Seal".into()), "{variants:?}");
    let mut missing = Vec::new();
    for (who, files) in PERFORMERS {
        let text = String::from_iter(files.iter().map(bodies));
        let unnamed = variants.iter().filter(|it| !names(&text, it));
        missing.extend(unnamed.map(|variant| format!("{who}: {variant}")));
    }
    all_hold("add an arm that performs it", &missing);
}
