//! Accepts the command lines of kube-aws's `etcdadm`, under which name this program is installed too.
//!
//! The old verbs are aliases of the new ones. The program prints the new name of the verb on stderr, so that
//! scripts can be changed.

use super::{LogFormat, Verb, arguments::AddedFlags};
use crate::{
    config::flags::Flags,
    exit::{Code, Problem},
    render::OutputFormat,
};
use clap::{Command, FromArgMatches as _};
use std::{ffi::OsString, path::Path};

#[allow(deprecated)]
pub use crate::compat::{ParsedCommandLine, parse, parse_all};

/// A command line that was parsed.
#[derive(Debug)]
#[non_exhaustive]
pub struct CommandLine {
    /// The verb. It is `None` for `witness`, `away` and `kube`, which are in `arguments`.
    pub verb: Option<Verb>,
    /// The groups of flags, and the verb of a feature.
    pub arguments: AddedFlags,
    /// The format of output and errors.
    pub output: OutputFormat,
    /// The format of log lines.
    pub log: LogFormat,
    /// Settings that are given as flags.
    pub flags: Flags,
    /// The new name of the verb, if the program was called as `etcdadm`.
    pub new_name: Option<String>,
}

impl CommandLine {
    /// Parses a command line that begins with the program's name.
    ///
    /// # Errors
    /// The message of clap. `--help` and `--version` are returned as errors too.
    pub fn parse(words: impl Iterator<Item = OsString>) -> Result<Self, clap::Error> {
        Self::parse_as(super::command(), words)
    }

    pub(crate) fn parse_as(
        command: Command,
        words: impl Iterator<Item = OsString>,
    ) -> Result<Self, clap::Error> {
        let mut words: Vec<OsString> = words.collect();
        let program = words.first().and_then(|word| Path::new(word).file_name());
        let old = program.is_some_and(|name| name == "etcdadm");
        let verb = verb(&words);
        if old && needs_reason(verb.as_deref(), &words) {
            words.extend(["--because".into(), "asked for as etcdadm".into()]);
        }
        let matches = command.try_get_matches_from(words)?;
        let arguments = AddedFlags::of(&matches);
        let is_basic = arguments.verb::<super::FeatureVerb>().is_none();
        Ok(Self {
            verb: is_basic.then(|| Verb::from_arg_matches(&matches)).transpose()?,
            arguments,
            output: *matches.get_one("output").expect("it has a default"),
            log: *matches.get_one("log").expect("it has a default"),
            flags: Flags::from_arg_matches(&matches)?,
            new_name: verb.filter(|_| old).map(|verb| format!("requorum {verb}")),
        })
    }
}

/// A wrong command line as a failure for `-o json`; `None` if it does not ask for JSON, or asks for help.
pub fn usage_problem(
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

/// The new name of the verb. Flags may come before the verb.
fn verb(arguments: &[OsString]) -> Option<String> {
    let command = super::command();
    let mut texts = arguments.iter().skip(1).filter_map(|argument| argument.to_str());
    texts.find_map(|argument| Some(command.find_subcommand(argument)?.get_name().to_owned()))
}

/// Whether to add a reason: `etcdadm restore` had no `--because`, and `requorum restore` requires it.
fn needs_reason(verb: Option<&str>, arguments: &[OsString]) -> bool {
    let given = |argument: &OsString| {
        argument.to_str().is_some_and(|argument| argument.starts_with("--because"))
    };
    let wants_help = arguments.iter().any(|argument| argument == "--help" || argument == "-h");
    verb == Some("restore") && !wants_help && !arguments.iter().any(given)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(line: &str) -> CommandLine {
        CommandLine::parse(line.split_whitespace().map(OsString::from)).expect("a sound line")
    }

    #[test]
    fn the_old_verbs_are_the_new_ones() {
        for verb in ["save", "restore", "check", "reconfigure", "replace", "compact", "defrag"] {
            let parsed = parsed(&format!("/opt/bin/etcdadm {verb}"));
            assert_eq!(parsed.new_name, Some(format!("requorum {verb}")));
        }
        for verb in ["cluster_is_healthy", "member_is_leader", "member_status_set_started"] {
            let parsed = parsed(&format!("etcdadm {verb}"));
            assert_eq!(parsed.new_name, Some(format!("requorum {}", verb.replace('_', "-"))));
        }
    }

    #[test]
    fn only_the_old_name_may_restore_without_a_reason() {
        let Some(Verb::Restore(flags)) = parsed("etcdadm restore").verb else {
            unreachable!("the verb is restore");
        };
        assert_eq!(flags.because.as_deref(), Some("asked for as etcdadm"));
        let arguments = ["requorum", "restore"].map(OsString::from);
        assert!(CommandLine::parse(arguments.into_iter()).is_err());
        assert_eq!(parsed("requorum check").new_name, None);
        let old = parsed("etcdadm -o json restore");
        assert_eq!(old.new_name.as_deref(), Some("requorum restore"));
    }
}
