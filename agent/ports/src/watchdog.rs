//! Tells a watchdog that the agent's loop still runs.
//!
//! The watchdog is notified after each turn and must not block. If no notification comes for too long, it restarts the
//! agent. etcd keeps running meanwhile.

/// A watchdog of the agent's process.
pub trait Watchdog: Send + Sync {
    /// Called after each turn.
    fn keep_alive(&self);
}
