//! Ends a verb at SIGINT, SIGTERM or SIGHUP.
//!
//! Dropping the verb's work removes its files and child processes. `main` waits until its uploads are
//! aborted.

use crate::exit::{Code, Problem};
use std::future::Future;
use tokio::signal::unix::{SignalKind, signal};

/// Does `work` unless a signal ends it. `done` tells the user what is left of work that was interrupted.
///
/// # Errors
/// Those of the work, and [`Code::Failed`] if it was interrupted.
pub(super) async fn unless_interrupted(
    work: impl Future<Output = Result<(), Problem>>,
    done: &str,
) -> Result<(), Problem> {
    let handle = |kind| {
        signal(kind).map_err(|error| {
            Problem::new(Code::Failed, "cannot install signal handlers").because(error)
        })
    };
    let (mut int, mut term) = (handle(SignalKind::interrupt())?, handle(SignalKind::terminate())?);
    let signal_name = tokio::select! {
        ended = work => return ended,
        _ = int.recv() => "SIGINT",
        _ = term.recv() => "SIGTERM",
        () = hung_up() => "SIGHUP",
    };
    Err(Problem::new(Code::Failed, format!("interrupted by {signal_name}; {done}"))
        .next("run the command again"))
}

/// Returns at SIGHUP, unless the process was started to ignore that, as by `nohup`.
pub async fn hung_up() {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let is_ignored = mask
        .and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok())
        .is_some_and(|mask| mask & 1 == 1);
    match (!is_ignored).then(|| signal(SignalKind::hangup())) {
        Some(Ok(mut hangup)) => drop(hangup.recv().await),
        Some(Err(_)) | None => std::future::pending().await,
    }
}
