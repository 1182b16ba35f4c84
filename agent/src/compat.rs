//! The released ways to parse and run a command line. See `protocol/src/compat/mod.rs`.

#![cfg_attr(clippy, deprecated = "only for programs that were written against a release")]
#![allow(deprecated)]
#![expect(missing_docs, reason = "see `CommandLine` and `execute`")]

use crate::{
    cli::{self, AddedFlags, Cli, Context, Verb, etcdadm::CommandLine},
    exit::Problem,
};
use clap::CommandFactory as _;
use std::ffi::OsString;

#[derive(Debug)]
pub struct ParsedCommandLine {
    pub cli: Cli,
    pub new_name: Option<String>,
}

/// The verb that does nothing stands in for that of a feature.
fn released(line: CommandLine) -> (ParsedCommandLine, AddedFlags) {
    let CommandLine { verb, arguments, output, log, flags, new_name } = line;
    let cli = Cli { verb: verb.unwrap_or(Verb::MemberStatusSetStarted), output, log, flags };
    (ParsedCommandLine { cli, new_name }, arguments)
}

/// Refuses the arguments that [`Cli`] has no place for.
pub fn parse(arguments: impl Iterator<Item = OsString>) -> Result<ParsedCommandLine, clap::Error> {
    Ok(released(CommandLine::parse_as(Cli::command(), arguments)?).0)
}

pub fn parse_all(
    arguments: impl Iterator<Item = OsString>,
) -> Result<(ParsedCommandLine, AddedFlags), clap::Error> {
    CommandLine::parse(arguments).map(released)
}

pub async fn run(verb: Verb, context: &Context<'_>) -> Result<(), Problem> {
    run_with(verb, &AddedFlags::default(), context).await
}

pub async fn run_with(
    verb: Verb,
    added: &AddedFlags,
    context: &Context<'_>,
) -> Result<(), Problem> {
    cli::execute(Some(verb), added, context).await
}
