//! What depends on the terminal: colours, the line with the progress, and texts that must not control it.

use std::{
    io::{self, Write as _},
    sync::atomic::{AtomicBool, Ordering},
};

/// Whether the cursor is at the end of a progress line.
static SHOWS_PROGRESS: AtomicBool = AtomicBool::new(false);

/// Whether words are coloured. A colour only repeats what the word says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Colours {
    /// Plain text.
    Off,
    /// ANSI colours.
    On,
}

impl Colours {
    /// Those of stdout (<https://no-color.org>).
    pub(super) fn of_stdout() -> Self {
        let is_refused = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
        if is_smart(&io::stdout()) && !is_refused { Self::On } else { Self::Off }
    }

    /// A text in the colour of a state.
    pub(super) fn paint(self, state: &str, text: &str) -> String {
        let colour = match state {
            "healthy" => "32",
            "quorum-lost" | "dead" | "no-quorum" => "1;31",
            _ => "1;33",
        };
        match self {
            Self::On => format!("\x1b[{colour}m{text}\x1b[0m"),
            Self::Off => text.into(),
        }
    }
}

/// Whether a stream is a terminal that understands escape sequences.
pub(super) fn is_smart(stream: &impl io::IsTerminal) -> bool {
    stream.is_terminal() && std::env::var_os("TERM").is_some_and(|term| term != "dumb")
}

/// A text as one line without control characters. Operators' reasons and other nodes' reports may have any.
pub(super) fn one_line(text: &str) -> String {
    text.replace(char::is_control, " ")
}

/// Shows a line of progress in the place of the last one; in a log, every tenth.
pub(super) fn show_progress(line: &str, round: u64) {
    let mut out = io::stderr().lock();
    if is_smart(&out) {
        SHOWS_PROGRESS.store(true, Ordering::Relaxed);
        let _ = write!(out, "\r\x1b[2K{line}");
    } else if round % 10 == 2 {
        let _ = writeln!(out, "requorum: {line}");
    }
}

/// Removes the line of progress, before anything else is printed.
pub(super) fn end_progress() {
    if SHOWS_PROGRESS.swap(false, Ordering::Relaxed) {
        let _ = write!(io::stderr(), "\r\x1b[2K");
    }
}
