//! Reports to systemd that the agent is ready, and that its loop runs (sd_notify(3)): `READY=1` with the
//! first beat, `WATCHDOG=1` with each. Without a NOTIFY_SOCKET nothing is sent.

use agent_ports::watchdog::Watchdog;
use sd_notify::NotifyState;
use std::sync::atomic::{AtomicBool, Ordering};

/// The connection to systemd, if systemd started the agent.
#[derive(Debug, Default)]
pub struct Notify {
    is_ready: AtomicBool,
}

impl Watchdog for Notify {
    fn keep_alive(&self) {
        let first = !self.is_ready.swap(true, Ordering::Relaxed);
        let both = [NotifyState::Watchdog, NotifyState::Ready];
        if let Err(why) = sd_notify::notify(if first { &both } else { &both[..1] }) {
            tracing::warn!(%why, "can't notify systemd that the agent is running");
        }
    }
}
