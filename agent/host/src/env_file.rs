//! Parses environment files as systemd parses an `EnvironmentFile=`.
//!
//! The states and transitions are those of `parse_env_file_internal` in systemd ([SRC] src/basic/env-file.c,
//! v254 and later): `#` and `;` begin a comment only at the beginning of a line. A backslash before the end
//! of a line joins it with the next. Single quotes keep everything. In double quotes the backslash escapes
//! only `"`, `\`, `` ` `` and `$`; without quotes it escapes any character. Variables are not expanded, and
//! lines without `=` are ignored.
//!
//! There are two differences: a quote that is never closed is an error, where systemd hides the mistake.
//! `export` before a name is accepted, because shells read the file too. [`assignments`] also reports lines that
//! systemd reads differently than intended.

use agent_ports::limits;
use std::{collections::BTreeMap, path::Path};

/// For the user's own settings. kube-aws overwrites its two files at each boot.
pub const OWN_FILE: &str = "/etc/requorum/environment";

/// What is wrong with the file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EnvFileError {
    /// A quote is never closed, so the rest of the file would become part of the value.
    #[error("the quote opened on line {0} is never closed")]
    OpenQuote(
        /// Line, counted from 1.
        usize,
    ),
    /// An assignment is not UTF-8. systemd ignores the whole file then, so etcd would get no settings.
    #[error("the assignment on line {0} is not valid UTF-8, so systemd ignores the whole file")]
    NotUtf8(
        /// Line, counted from 1.
        usize,
    ),
}

/// A line that sets a variable, or was meant to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assignment {
    /// `None`: the line has no `=`.
    pub value: Option<String>,
    /// The line on which it begins, counted from 1.
    pub line: usize,
    /// The value has a `#` that follows a blank or a quote, and is not quoted itself.
    pub has_comment: bool,
}

#[derive(Clone, Copy)]
enum State {
    BeforeKey,
    Key,
    BeforeValue,
    Value,
    Escape,
    Single(usize),
    Double(usize),
    DoubleEscape(usize),
    Comment,
    CommentEscape,
}

struct Parser {
    state: State,
    line: usize,
    key: String,
    value: String,
    /// Length of the part of `value` that was quoted or escaped. White space in it is kept, also at the end.
    keep: usize,
    /// The last line of this assignment that is not UTF-8.
    damaged: Option<usize>,
    error: Option<EnvFileError>,
    first_line: usize,
    has_comment: bool,
    found: BTreeMap<String, Assignment>,
}

/// Parses the text of an environment file, in which U+FFFD stands for what is not UTF-8. If a name is set
/// twice, the last value wins.
///
/// # Errors
/// A quote that is never closed, or an assignment that is not UTF-8.
pub fn parse(text: &str) -> Result<BTreeMap<String, String>, EnvFileError> {
    let all = assignments(text)?.into_iter().filter(|(name, _)| is_name(name));
    Ok(all.filter_map(|(name, found)| Some((name, found.value?))).collect())
}

/// The same with the lines that systemd ignores, each under the text before its `=` or its end.
pub fn assignments(text: &str) -> Result<BTreeMap<String, Assignment>, EnvFileError> {
    let mut parser = Parser {
        state: State::BeforeKey,
        line: 1,
        key: String::new(),
        value: String::new(),
        keep: 0,
        damaged: None,
        error: None,
        first_line: 1,
        has_comment: false,
        found: BTreeMap::new(),
    };
    for c in text.chars() {
        parser.state = parser.step(c);
        if c == char::REPLACEMENT_CHARACTER {
            parser.damaged = Some(parser.line);
        }
        parser.line += usize::from(c == '\n');
    }
    match parser.state {
        State::Single(line) | State::Double(line) | State::DoubleEscape(line) => {
            parser.error.get_or_insert(EnvFileError::OpenQuote(line));
        }
        State::BeforeValue | State::Value | State::Escape => {
            parser.finish();
        }
        State::Key => {
            parser.key('\n');
        }
        State::BeforeKey | State::Comment | State::CommentEscape => {}
    }
    parser.error.map_or(Ok(parser.found), Err)
}

/// `FILE:LINE` of the last line that sets a variable, for messages; the file alone if there is none. It also finds
/// `ETCD_DATA_DIR` as `data-dir:` in etcd's configuration file.
pub fn place(file: &Path, name: &str) -> String {
    let line = line_of(&limits::read_text(file).unwrap_or_default(), name);
    format!("{}{}", file.display(), line.map(|line| format!(":{line}")).unwrap_or_default())
}

/// The number of that line in a text.
pub fn line_of(text: &str, name: &str) -> Option<usize> {
    let key = name.trim_start_matches("ETCD_").to_ascii_lowercase().replace('_', "-");
    let sets = |line: &str| {
        let found = line.split(['=', ':']).next().unwrap_or_default().trim();
        found.trim_start_matches("export ") == name || found == key
    };
    (1..).zip(text.lines()).filter(|(_, line)| sets(line)).last().map(|(number, _)| number)
}

impl Parser {
    fn step(&mut self, c: char) -> State {
        match self.state {
            State::BeforeKey => self.before_key(c),
            State::Key => self.key(c),
            State::BeforeValue => self.before_value(c),
            State::Value => self.value(c),
            State::Escape => {
                if !is_newline(c) {
                    self.push_kept(c);
                }
                State::Value
            }
            State::Single(line) => self.quoted(c, '\'', State::Single(line)),
            State::Double(line) if c == '\\' => State::DoubleEscape(line),
            State::Double(line) => self.quoted(c, '"', State::Double(line)),
            State::DoubleEscape(line) => {
                self.double_escape(c);
                State::Double(line)
            }
            State::Comment if c == '\\' => State::CommentEscape,
            State::Comment | State::CommentEscape if is_newline(c) => State::BeforeKey,
            State::Comment | State::CommentEscape => State::Comment,
        }
    }

    fn before_key(&mut self, c: char) -> State {
        self.key.clear();
        (self.damaged, self.first_line, self.has_comment) = (None, self.line, false);
        match c {
            '#' | ';' => State::Comment,
            _ if is_space(c) => State::BeforeKey,
            _ => {
                self.key.push(c);
                State::Key
            }
        }
    }

    fn key(&mut self, c: char) -> State {
        match c {
            _ if is_newline(c) => {
                let line = Assignment { value: None, line: self.first_line, has_comment: false };
                self.found.entry(self.name().to_owned()).or_insert(line);
                State::BeforeKey
            }
            '=' => {
                self.value.clear();
                self.keep = 0;
                State::BeforeValue
            }
            _ => {
                self.key.push(c);
                State::Key
            }
        }
    }

    fn before_value(&mut self, c: char) -> State {
        match c {
            _ if is_newline(c) => self.finish(),
            '\'' => State::Single(self.line),
            '"' => State::Double(self.line),
            '\\' => State::Escape,
            _ if is_space(c) => State::BeforeValue,
            _ => {
                self.has_comment |= c == '#';
                self.value.push(c);
                State::Value
            }
        }
    }

    fn value(&mut self, c: char) -> State {
        match c {
            _ if is_newline(c) => self.finish(),
            '\\' => {
                self.keep = self.value.len();
                State::Escape
            }
            _ => {
                self.has_comment |= c == '#' && self.value.ends_with(is_space);
                self.value.push(c);
                State::Value
            }
        }
    }

    fn quoted(&mut self, c: char, quote: char, inside: State) -> State {
        if c == quote {
            return State::BeforeValue;
        }
        self.push_kept(c);
        inside
    }

    fn double_escape(&mut self, c: char) {
        if matches!(c, '"' | '\\' | '`' | '$') {
            self.push_kept(c);
        } else if c != '\n' {
            self.push_kept('\\');
            self.push_kept(c);
        }
    }

    fn push_kept(&mut self, c: char) {
        self.value.push(c);
        self.keep = self.value.len();
    }

    fn name(&self) -> &str {
        let name = self.key.trim_end();
        let exported = name.strip_prefix("export").filter(|rest| rest.starts_with(is_space));
        exported.map_or(name, str::trim_start)
    }

    fn finish(&mut self) -> State {
        let ends = self.value.trim_end_matches(is_space).len().max(self.keep);
        let (line, has_comment) = (self.first_line, self.has_comment);
        let value = Some(self.value[..ends].to_owned());
        self.found.insert(self.name().to_owned(), Assignment { value, line, has_comment });
        if let Some(line) = self.damaged {
            self.error.get_or_insert(EnvFileError::NotUtf8(line));
        }
        State::BeforeKey
    }
}

/// Whether systemd accepts this as the name of a variable.
pub fn is_name(name: &str) -> bool {
    !name.starts_with(|c: char| c.is_ascii_digit())
        && !name.is_empty()
        && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
}

const fn is_newline(c: char) -> bool {
    matches!(c, '\n' | '\r')
}

const fn is_space(c: char) -> bool {
    matches!(c, ' ' | '\t' | '\n' | '\r')
}
