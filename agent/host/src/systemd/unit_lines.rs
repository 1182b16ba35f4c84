//! Finds the file and the line that set something in a unit or a script, for messages.
//!
//! systemd tells which values are in force, but not where they stand. So the files are read here once more.

use agent_ports::limits;
use std::{
    ffi::OsStr,
    path::{Path, PathBuf},
};

/// A line, with those that a backslash joins to it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Statement {
    file: PathBuf,
    /// Each line with its number, counted from 1.
    lines: Vec<(usize, String)>,
}

impl Statement {
    /// All of a file, without comments. None if it can't be read.
    pub(crate) fn all_in(file: &Path) -> Vec<Self> {
        let text = limits::read_text(file).unwrap_or_default();
        let (mut all, mut is_joined) = (Vec::<Self>::new(), false);
        for (number, line) in (1..).zip(text.lines().map(str::trim)) {
            if line.starts_with(['#', ';']) {
                continue;
            }
            let part = (number, line.trim_end_matches('\\').to_owned());
            match all.last_mut().filter(|_| is_joined) {
                Some(last) => last.lines.push(part),
                None => all.push(Self { file: file.to_owned(), lines: vec![part] }),
            }
            is_joined = line.ends_with('\\');
        }
        all
    }

    pub(crate) fn text(&self) -> String {
        self.lines.iter().map(|(_, line)| line.as_str()).collect::<Vec<_>>().join(" ")
    }

    /// What follows `key=`; `None`: it sets something else.
    pub(crate) fn value(&self, key: &str) -> Option<String> {
        Some(self.text().strip_prefix(key)?.trim_start().strip_prefix('=')?.trim().to_owned())
    }

    /// `FILE:LINE` of the line that has this word, or else of the first one.
    pub(crate) fn place(&self, word: &str) -> String {
        let line = self.lines.iter().find(|(_, line)| has_word(line, word));
        let number = line.or_else(|| self.lines.first()).map_or(1, |(number, _)| *number);
        format!("{}:{number}", self.file.display())
    }

    /// Whether it is in a drop-in that systemd reads after one of this name.
    pub(crate) fn is_after(&self, drop_in: &str) -> bool {
        self.file.extension() == Some(OsStr::new("conf"))
            && self.file.file_name() > Some(OsStr::new(drop_in))
    }
}

/// `--initial-cluster-state` does not have the word `--initial-cluster`.
fn has_word(text: &str, word: &str) -> bool {
    let goes_on = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
    text.match_indices(word).any(|(at, _)| !text[at + word.len()..].starts_with(goes_on))
}

/// The statements of a unit and its drop-ins, in the order in which systemd reads them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct UnitLines(Vec<Statement>);

impl UnitLines {
    pub(crate) fn read(files: &[String]) -> Self {
        Self(files.iter().flat_map(|file| Statement::all_in(Path::new(file))).collect())
    }

    /// Those that set this key, the last one first.
    pub(crate) fn of(&self, key: &str) -> Vec<&Statement> {
        self.0.iter().rev().filter(|statement| statement.value(key).is_some()).collect()
    }

    /// `FILE:LINE` of the last statement for this key that has the word, or else `KEY=`.
    pub(crate) fn place(&self, key: &str, word: &str) -> String {
        let found = self.of(key).into_iter().find(|found| has_word(&found.text(), word));
        found.map_or_else(|| format!("{key}="), |found| found.place(word))
    }
}
