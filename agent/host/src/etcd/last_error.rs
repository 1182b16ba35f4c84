//! Finds the error with which etcd ended, in the end of its log. Operators read it; no decision depends on it.

use serde_json::{Map, Value};
use std::{
    fs::File,
    io::{self, Read as _, Seek as _, SeekFrom},
    path::Path,
};

/// How much of a log's end is read, in bytes. After an unknown flag etcd prints its usage, after a panic a stack.
const TAIL: u64 = 64 << 10;
/// etcd's first message after it has read its flags.
const FIRST_MESSAGE: &str = "Running: ";
/// Warnings after which etcd ends ([SRC] etcdmain/etcd.go, etcdserver/server.go run).
const LAST_WARNINGS: [&str; 2] = ["failed to verify flags", "server error"];
/// How the lines begin with which Go itself ends a program.
const GO_ERRORS: [&str; 4] =
    ["panic: ", "fatal error: ", "flag provided but not defined", "invalid value "];

/// The error of the last run in a file.
pub(crate) fn in_file(path: &Path) -> io::Result<Option<String>> {
    Ok(in_text(&tail(path)?))
}

/// The end of a log file.
pub(crate) fn tail(path: &Path) -> io::Result<String> {
    let mut file = File::open(path)?;
    file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(TAIL)))?;
    let mut tail = Vec::new();
    file.take(TAIL).read_to_end(&mut tail)?;
    Ok(String::from_utf8_lossy(&tail).into_owned())
}

/// The error of the last run; `None` if that was stopped or killed.
pub(crate) fn in_text(log: &str) -> Option<String> {
    let mut error = None;
    for line in log.lines().rev() {
        if let Ok(entry) = serde_json::from_str::<Map<String, Value>>(line) {
            let text = |key: &str| entry.get(key).and_then(Value::as_str).unwrap_or_default();
            let (level, message) = (text("level"), text("msg"));
            // a panic of etcd's logger is printed twice, and only the first has the details
            let is_logged_panic = level == "panic" && error == Some(format!("panic: {message}"));
            let ends = matches!(level, "fatal" | "panic") || LAST_WARNINGS.contains(&message);
            if is_logged_panic || (ends && error.is_none()) {
                error = Some(with_details(message, &entry));
            }
            if error.is_some() || message == FIRST_MESSAGE {
                break;
            }
        } else if error.is_none() && GO_ERRORS.iter().any(|start| line.starts_with(start)) {
            error = Some(line.to_owned());
        }
    }
    error.map(|error| error.replace(char::is_control, " "))
}

fn with_details(message: &str, entry: &Map<String, Value>) -> String {
    let usual = ["level", "ts", "caller", "logger", "msg", "stacktrace"];
    let details = entry.iter().filter(|(key, _)| !usual.contains(&key.as_str()));
    details.fold(message.to_owned(), |text, (key, value)| {
        let value = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        format!("{text}, {key}: {value}")
    })
}

#[cfg(test)]
mod tests {
    use super::in_text;

    const RUNNING: &str = r#"{"level":"info","msg":"Running: ","args":["etcd"]}"#;
    const FATAL: &str = r#"{"level":"fatal","ts":"1","msg":"discovery failed","error":"a\nb"}"#;
    const PANIC: &str = r#"{"level":"panic","msg":"invalid downgrade","index":7,"stacktrace":"x"}"#;
    const FLAG: &str = "flag provided but not defined: -enable-v2";

    /// The drill `too-old` and tests/service.rs read the logs of a real etcd.
    #[test]
    fn only_the_last_run_counts() {
        for (lines, error) in [
            (&[RUNNING, FATAL][..], Some("discovery failed, error: a b")),
            (&[RUNNING, FATAL, RUNNING], None),
            (&[RUNNING, FATAL, FLAG, "Usage:"], Some(FLAG)),
            (
                &[PANIC, "panic: invalid downgrade", "goroutine 1"],
                Some("invalid downgrade, index: 7"),
            ),
            (&[RUNNING, "panic: page 3 already freed"], Some("panic: page 3 already freed")),
        ] {
            assert_eq!(in_text(&lines.join("\n")).as_deref(), error, "{lines:?}");
        }
    }
}
