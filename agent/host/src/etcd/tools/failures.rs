//! Says what it means if one of etcd's tools, or an access to the disk, fails.

use super::child::run;
use crate::disk::durable;
use agent_ports::snapshots::SnapshotError;
use std::{io, path::Path, process::Output};
use tokio::process::Command;

/// The version that a tool of etcd reports; empty if it reports none.
pub(crate) async fn reported_version(
    tool: &Path,
    version_argument: &str,
) -> Result<String, SnapshotError> {
    let out = run(Command::new(tool).arg(version_argument)).await?;
    let text = String::from_utf8_lossy(&out.stdout);
    let printed = text.lines().next().and_then(|line| line.split_once(':'));
    Ok(printed.map(|(_, version)| version.trim().to_owned()).unwrap_or_default())
}

/// What the failure of a tool means: the disk is full, the file is bad, or nothing is known about it.
pub(crate) fn tool_error(tool: &str, out: &Output) -> SnapshotError {
    let printed = String::from_utf8_lossy(&out.stderr);
    if printed.contains("no space left on device") || printed.contains("disk quota exceeded") {
        return SnapshotError::NoSpace(format!("{tool}: the disk is full"));
    }
    let panicked = printed
        .lines()
        .find(|line| line.starts_with("panic:") || line.starts_with("unexpected fault"));
    if out.status.code() == Some(2) && panicked.is_some() {
        return SnapshotError::Bad(format!(
            "{tool} crashed on it: {}",
            panicked.unwrap_or_default()
        ));
    }
    let last =
        printed.lines().rev().find(|line| !line.trim().is_empty()).unwrap_or("it printed no error");
    let text = format!("{tool}: {}", last.trim());
    let of_the_file =
        ["hash", "sha256", "checksum", "invalid database", "version mismatch", "corrupt"];
    if of_the_file.iter().any(|word| last.to_ascii_lowercase().contains(word)) {
        SnapshotError::Bad(text)
    } else {
        SnapshotError::Failed(text)
    }
}

/// Runs `work` on a thread that may wait for the disk, and translates its error.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, SnapshotError> {
    let done = tokio::task::spawn_blocking(work)
        .await
        .unwrap_or_else(|why| Err(io::Error::other(format!("the disk thread exited: {why}"))));
    done.map_err(|why| classify(why.to_string(), &why))
}

/// An error that names what it concerns.
pub(crate) fn io_error(what: &impl std::fmt::Display, why: &io::Error) -> SnapshotError {
    classify(format!("{what}: {why}"), why)
}

fn classify(text: String, why: &io::Error) -> SnapshotError {
    if why.kind() == io::ErrorKind::InvalidData {
        SnapshotError::Bad(text)
    } else if durable::is_full(why) {
        SnapshotError::NoSpace(text)
    } else {
        SnapshotError::Failed(text)
    }
}
