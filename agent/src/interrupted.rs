//! Ends a verb at SIGINT, SIGTERM or SIGHUP.
//!
//! Dropping the verb's work removes its files and child processes. `main` waits until its uploads are
//! aborted.

use agent_host::process::hangup::hung_up;
use agent_runtime::exit::{Code, Problem};
use rustix::process::{Signal, set_parent_process_death_signal};
use std::{future::Future, io};
use tokio::signal::unix::{SignalKind, signal};

/// Does `work` unless a signal ends it. `done` tells the user what is left of work that was interrupted.
///
/// # Errors
/// Those of the work, and [`Code::Failed`] if it was interrupted.
pub(crate) async fn unless_interrupted<T>(
    work: impl Future<Output = Result<T, Problem>>,
    done: &str,
) -> Result<T, Problem> {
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
        .next("run the command again if it has not taken effect"))
}

/// Waits until the agent closes standard input, or ends.
pub(crate) async fn input_closed() {
    // The agent may be killed while it has stopped this process.
    set_parent_process_death_signal(Some(Signal::CONT)).ok();
    let (closed, notice) = tokio::sync::oneshot::channel::<()>();
    // The runtime would wait for a thread of its own at its end.
    std::thread::spawn(move || {
        drop(io::copy(&mut io::stdin(), &mut io::sink()));
        drop(closed);
    });
    drop(notice.await);
}
