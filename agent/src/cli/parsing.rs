//! Parses the command line, also that of kube-aws's `etcdadm`, under which name this program is installed too.

use super::CommandLine;
use agent_runtime::exit::{Code, Problem};
use clap::FromArgMatches as _;
use std::{ffi::OsString, path::Path};

impl CommandLine {
    /// Parses a command line that begins with the program's name.
    ///
    /// # Errors
    /// The message of clap. `--help` and `--version` are returned as errors too.
    pub fn parse(words: impl Iterator<Item = OsString>) -> Result<Self, clap::Error> {
        let mut words: Vec<OsString> = words.collect();
        let program = words.first().and_then(|word| Path::new(word).file_name());
        if program.is_some_and(|name| name == "etcdadm") && needs_reason(&words) {
            words.extend(["--because".into(), "asked for as etcdadm".into()]);
        }
        Self::from_arg_matches(&super::command().try_get_matches_from(words)?)
    }
}

/// A wrong command line as a failure for `-o json`; `None` if it does not ask for JSON, or asks for help.
pub(crate) fn usage_problem(
    error: &clap::Error,
    arguments: impl Iterator<Item = OsString>,
) -> Option<Problem> {
    let arguments: Vec<OsString> = arguments.collect();
    let is_joined =
        |word: &OsString| ["-ojson", "-o=json", "--output=json"].iter().any(|it| word == it);
    let is_apart = |two: &[OsString]| (two[0] == "-o" || two[0] == "--output") && two[1] == "json";
    if !error.use_stderr()
        || !(arguments.iter().any(is_joined) || arguments.windows(2).any(is_apart))
    {
        return None;
    }
    let text = error.to_string();
    let first = text.trim_start_matches("error: ").split("\n\n").next().unwrap_or_default();
    let help =
        format!("requorum {}--help", verb(&arguments).map(|verb| verb + " ").unwrap_or_default());
    Some(
        Problem::new(Code::Usage, first.split_whitespace().collect::<Vec<_>>().join(" "))
            .next(help),
    )
}

/// The name of the verb. Flags may come before the verb.
fn verb(arguments: &[OsString]) -> Option<String> {
    let command = super::command();
    let mut texts = arguments.iter().skip(1).filter_map(|argument| argument.to_str());
    texts.find_map(|argument| Some(command.find_subcommand(argument)?.get_name().to_owned()))
}

/// Whether to add a reason: `etcdadm restore` had no `--because`, and `requorum restore` requires it.
fn needs_reason(arguments: &[OsString]) -> bool {
    let given = |argument: &OsString| {
        argument.to_str().is_some_and(|argument| argument.starts_with("--because"))
    };
    let wants_help = arguments.iter().any(|argument| argument == "--help" || argument == "-h");
    verb(arguments).as_deref() == Some("restore") && !wants_help && !arguments.iter().any(given)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::Verb;

    fn parsed(line: &str) -> Result<Verb, clap::Error> {
        CommandLine::parse(line.split_whitespace().map(OsString::from)).map(|it| it.verb)
    }

    #[test]
    fn every_verb_of_etcdadm_works() {
        let verbs = "save restore check reconfigure replace compact defrag cluster_is_healthy member_is_leader \
                     member_status_set_started";
        for verb in verbs.split(' ') {
            parsed(&format!("/opt/bin/etcdadm {verb}")).expect(verb);
        }
    }

    #[test]
    fn only_etcdadm_may_restore_without_a_reason() {
        for line in ["etcdadm restore", "etcdadm -o json restore"] {
            let Ok(Verb::Restore(flags)) = parsed(line) else { panic!("{line} is refused") };
            assert_eq!(flags.because.as_deref(), Some("asked for as etcdadm"));
        }
        assert!(parsed("requorum restore").is_err());
    }
}
