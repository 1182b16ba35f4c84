//! Decides how an etcd cluster that lost its quorum is restored. This crate only computes: it has no clock,
//! does no IO and uses no randomness. The agent performs what it returns.
//!
//! ```text
//! observation -> vote -> received_votes -> lease -> fence -> source -> plan
//!
//! Coordinator::turn(now, event) -> Turn { effects, cancelled, wake_at, reasons, replies }
//! ```
//!
//! The folders stand in reading order, and their modules are exported here. `coordinator` uses all of them;
//! only `wire` knows file formats.
#![no_std]
extern crate alloc;

pub mod mutant;
mod basics;
mod node;
mod records;
mod backups;
mod recovery;
pub mod turn;
pub mod reason;
pub mod detail;
pub mod coordinator;
pub mod wire;
pub mod example;

pub use backups::{
    adopting, checks, manifest, old_members, pack, past_keys, retention, snapshot_checks,
};
pub use basics::{cluster, large_list, limits, named, pace, skew, time, url, version};
pub use node::{
    boot, divergence, member_data, observation, pod, provenance, restart, start, unit_exit,
};
pub use records::{change, lease, lock, received_votes, registry, repair, vote};
pub use recovery::{away, fence, fit, plan, source, witness};
