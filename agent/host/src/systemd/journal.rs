//! Reads etcd's last error from the journal of its unit.
//!
//! journalctl may take seconds, and an agent whose observation comes late decides nothing. So it runs in the
//! background, and each call returns what an earlier one found.

use crate::etcd::{last_error, tools::child::run};
use std::{
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};
use tokio::{process::Command, time::timeout};

/// How often the journal is read, and how long that may take.
const PERIOD: Duration = Duration::from_secs(5);

/// The journal of one unit.
#[derive(Default)]
pub(super) struct Journal(Arc<Mutex<LastRead>>);

#[derive(Default)]
struct LastRead {
    begun: Option<Instant>,
    error: Option<String>,
}

impl Journal {
    /// The error that the last read found. Begins another read if that was long ago.
    pub(super) fn last_error(&self, unit: &str) -> Option<String> {
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let age = last.begun.map_or(Duration::MAX, |begun| begun.elapsed());
        if age >= 3 * PERIOD {
            last.error = None; // nobody asked meanwhile, so etcd has run
        }
        if age >= PERIOD {
            last.begun = Some(Instant::now());
            let (last, unit) = (Arc::clone(&self.0), unit.to_owned());
            tokio::spawn(async move {
                let error = read(&unit).await;
                last.lock().unwrap_or_else(PoisonError::into_inner).error = error;
            });
        }
        last.error.clone()
    }
}

async fn read(unit: &str) -> Option<String> {
    let mut command = Command::new("journalctl");
    command.args(["--boot", "--lines=300", "--output=cat", "--all", "--unit", unit]);
    let out = timeout(PERIOD, run(&mut command)).await.ok()?.ok()?;
    last_error::in_text(&String::from_utf8_lossy(&out.stdout))
}
