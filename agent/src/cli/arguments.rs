//! Groups of flags that one or more verbs take besides their own, such as `--wait`.
//!
//! A group is a `clap::Args` struct. It is parsed together with the verb, so `requires` and `conflicts_with` may name
//! the verb's other flags.

use crate::exit::{Code, Problem};
use clap::{ArgMatches, Command, FromArgMatches};

/// The name of a verb, and `augment_args` of a group that it takes.
pub(super) type FlagGroup = (&'static str, fn(Command) -> Command);

/// Adds flags to the verbs of `command`.
pub(super) fn add(command: Command, groups: &[FlagGroup]) -> Command {
    command.mut_subcommands(|mut verb| {
        for (name, augment) in groups {
            if verb.get_name() == *name {
                // clap would describe the verb with the doc comment of the struct
                let about = verb.get_about().cloned().unwrap_or_default();
                verb = augment(verb).about(about).long_about(None);
            }
        }
        verb
    })
}

/// The arguments that [`Cli`](super::Cli) does not hold. The default has none.
#[derive(Clone, Debug, Default)]
pub struct AddedFlags(Option<ArgMatches>);

impl AddedFlags {
    pub(super) fn of(command_line: &ArgMatches) -> Self {
        Self(Some(command_line.clone()))
    }

    /// The verb, if it is one of `V`.
    pub(super) fn verb<V: clap::Subcommand>(&self) -> Option<V> {
        V::from_arg_matches(self.0.as_ref()?).ok()
    }

    /// The flags `F`, which must be a group of this verb.
    ///
    /// # Errors
    /// [`Code::Usage`]: a required value is missing.
    pub fn get<F: FromArgMatches + Default>(&self) -> Result<F, Problem> {
        let Some((_, verb)) = self.0.as_ref().and_then(ArgMatches::subcommand) else {
            return Ok(F::default());
        };
        F::from_arg_matches(verb).map_err(|error| Problem::new(Code::Usage, error.to_string()))
    }

    /// The groups one level down, such as those of the `iam` of `generate iam`.
    pub(super) fn below_verb(&self) -> Self {
        Self(self.0.as_ref().and_then(ArgMatches::subcommand).map(|(_, verb)| verb.clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::{Args, error::ErrorKind};

    /// Not a description of the verb.
    #[derive(Default, Args)]
    struct Example {
        #[arg(long, conflicts_with = "undo")]
        example: Option<u64>,
    }

    #[test]
    fn a_group_is_parsed_and_shown_with_the_flags_of_its_verb() {
        let command = add(crate::cli::command(), &[("restore", Example::augment_args)]);
        let parse = |line: &str| command.clone().try_get_matches_from(line.split(' '));
        let given = parse("requorum restore --dry-run --example 7").expect("valid");
        assert_eq!(AddedFlags::of(&given).get::<Example>().expect("valid").example, Some(7));
        let error = |line| parse(line).expect_err(line);
        assert_eq!(error("requorum abort --example 7").kind(), ErrorKind::UnknownArgument);
        let both = error("requorum restore --dry-run --undo --example 7");
        assert_eq!(both.kind(), ErrorKind::ArgumentConflict);
        let help = error("requorum restore --help").to_string();
        assert!(help.starts_with("Restore the cluster") && help.contains("--example"), "{help}");
    }
}
