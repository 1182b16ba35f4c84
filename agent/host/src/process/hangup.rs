//! Notices that the terminal of this process was closed.

use tokio::signal::unix::{SignalKind, signal};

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
