//! Tests the checks: with each [mutant](protocol::mutant) switched on, the walkthrough or sub-model that `mutants.txt`
//! names must break the invariant or the `expect` that is named there.
//!
//! `explore --mutants` runs the sub-models, and the test `each_mutant_is_caught` the walkthroughs. Both fail if a mutant
//! has no line. That they pass without a mutant is tested by `explore` and by the walkthroughs themselves.

use protocol::mutant::Mutant;
use std::{
    any::Any,
    fs,
    panic::{self, UnwindSafe},
};

/// It is read at run time, so that a change needs no build.
const TABLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/mutants.txt");

/// A line of `mutants.txt`.
#[derive(Clone, Debug)]
pub struct Catcher {
    /// The fault.
    pub mutant: Mutant,
    /// The path of a walkthrough, or the name of a sub-model.
    pub place: String,
    /// Words from the message of the invariant or `expect` that must fail.
    check: String,
}

/// Reads `mutants.txt`.
///
/// # Errors
///
/// If it has a bad line, or none for a mutant.
pub fn catchers() -> Result<Vec<Catcher>, String> {
    let table = fs::read_to_string(TABLE).map_err(|error| error.to_string());
    table.and_then(|table| parse(&table)).map_err(|error| format!("{TABLE}: {error}"))
}

fn parse(table: &str) -> Result<Vec<Catcher>, String> {
    let catcher = |line: &str| {
        let mut words = line.split_whitespace();
        let (mutant, place) = (Mutant::named(words.next()?)?, words.next()?.to_owned());
        let check = Vec::from_iter(words).join(" ");
        (!check.is_empty()).then_some(Catcher { mutant, place, check })
    };
    let lines = table.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    let catchers: Vec<Catcher> = lines
        .map(|line| catcher(line).ok_or_else(|| format!("`{line}` is not MUTANT PLACE CHECK")))
        .collect::<Result<_, _>>()?;
    let missing = Mutant::ALL.iter().filter(|it| catchers.iter().all(|line| line.mutant != **it));
    let missing = Vec::from_iter(missing.map(|it| it.name())).join(", ");
    if missing.is_empty() { Ok(catchers) } else { Err(format!("no line names {missing}")) }
}

impl Catcher {
    /// Whether the place is a walkthrough, and not a sub-model.
    pub fn is_walkthrough(&self) -> bool {
        self.place.contains('/')
    }

    /// Runs the place with the mutant. `run` returns its first failure, or panics with it.
    ///
    /// # Errors
    ///
    /// If nothing fails, or something else than the check.
    pub fn catch(&self, run: impl FnOnce() -> Option<String> + UnwindSafe) -> Result<(), String> {
        let Self { mutant, place, check } = self;
        let instead = match failure_with(*mutant, run) {
            Some(failure) if has_words(&failure, check) => return Ok(()),
            Some(failure) => format!("fails with: {failure}"),
            None => "passes".to_owned(),
        };
        Err(format!("{}: {place} must fail with `{check}`, but {instead}", mutant.name()))
    }
}

/// Whether the text has these words. `S1` does not match `S14`.
fn has_words(text: &str, words: &str) -> bool {
    let ends_a_word = |at: usize| !text[at..].starts_with(char::is_alphanumeric);
    text.match_indices(words).any(|(at, _)| ends_a_word(at + words.len()))
}

/// The failure that `run` returns or panics with while the mutant is on. The mutant is on for the whole process, so
/// nothing else may run meanwhile.
pub fn failure_with(
    mutant: Mutant,
    run: impl FnOnce() -> Option<String> + UnwindSafe,
) -> Option<String> {
    let hook = panic::take_hook();
    panic::set_hook(Box::new(|_| {}));
    Mutant::switch(Some(mutant));
    let outcome = panic::catch_unwind(run);
    Mutant::switch(None);
    panic::set_hook(hook);
    outcome.unwrap_or_else(|panic| Some(panic_message(&*panic).to_owned()))
}

/// The text of a panic.
pub fn panic_message(payload: &(dyn Any + Send)) -> &str {
    let message = payload.downcast_ref::<String>().map(String::as_str);
    message.or_else(|| payload.downcast_ref().copied()).unwrap_or("it panicked")
}
