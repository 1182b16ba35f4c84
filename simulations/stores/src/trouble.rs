//! The error type of drills, and the functions that wait for a condition.
//!
//! Every error ends up in the report as a failed check: if a drill can't check something, it fails.

use std::{
    fmt, thread,
    time::{Duration, Instant},
};

/// The pause between two looks. It is short compared with every figure in the report.
const POLL: Duration = Duration::from_millis(50);
/// The same for processes, which start and end within milliseconds.
const POLL_PROCESSES: Duration = Duration::from_millis(5);

/// Why a drill can't go on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trouble(pub String);

impl Trouble {
    /// `what` failed because of `why`.
    pub fn of(what: impl fmt::Display, why: impl fmt::Display) -> Self {
        Self(format!("{what}: {why}"))
    }
}

impl fmt::Display for Trouble {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Trouble {}

/// Calls `look` until it returns something. `what` completes "waited in vain until ...".
///
/// # Errors
/// If `bound` has passed, or as soon as `look` returns an error.
pub async fn until<T>(
    what: &str,
    bound: Duration,
    mut look: impl AsyncFnMut() -> Result<Option<T>, Trouble>,
) -> Result<T, Trouble> {
    let begun = Instant::now();
    loop {
        if let Some(answer) = look().await? {
            return Ok(answer);
        }
        if begun.elapsed() >= bound {
            return Err(in_vain(what, bound));
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Blocks until `done` holds. `what` is as for [`until`].
///
/// # Errors
/// If `bound` has passed, or as soon as `done` returns an error.
pub fn block_until(
    what: &str,
    bound: Duration,
    mut done: impl FnMut() -> Result<bool, Trouble>,
) -> Result<(), Trouble> {
    let begun = Instant::now();
    while !done()? {
        if begun.elapsed() >= bound {
            return Err(in_vain(what, bound));
        }
        thread::sleep(POLL_PROCESSES);
    }
    Ok(())
}

fn in_vain(what: &str, bound: Duration) -> Trouble {
    Trouble(format!("timed out after {} s waiting until {what}", bound.as_secs()))
}
