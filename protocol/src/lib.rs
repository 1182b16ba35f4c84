//! Decides how an etcd cluster that lost its quorum is restored. This crate only computes: it has no clock,
//! does no IO and uses no randomness. The agent performs what it returns.
//!
//! ```text
//! observation -> vote -> received_votes -> lease -> fence -> source -> plan
//!
//! Coordinator::turn(now, event) -> Turn { effects, cancelled, wake_at, reasons, replies }
//! ```
//!
//! The modules stand in reading order. `coordinator` uses all of them; only `wire` knows file formats.
#![no_std]
extern crate alloc;

pub mod mutant;
pub mod large_list;
pub mod limits;
pub mod time;
pub mod url;
pub mod cluster;
pub mod version;
pub mod observation;
pub mod provenance;
pub mod member_data;
pub mod manifest;
pub mod vote;
pub mod registry;
pub mod lock;
pub mod named;
pub mod received_votes;
pub mod lease;
mod closure;
pub mod fence;
pub mod snapshot_checks;
pub mod pack;
pub mod retention;
pub mod old_members;
pub mod source;
pub mod pace;
pub mod plan;
pub mod change;
pub mod boot;
pub mod unit_exit;
pub mod pod;
pub mod restart;
pub mod repair;
pub mod checks;
pub mod turn;
pub mod divergence;
pub mod start;
pub mod reason;
pub mod detail;
pub mod away;
pub mod witness;
pub mod skew;
pub mod adopting;
pub mod fit;
pub mod past_keys;
pub mod coordinator;
pub mod wire;
pub mod example;
mod compat;
#[cfg(test)]
#[path = "compat/tests.rs"] // outside the module, because a test must not be deprecated
mod compat_tests;

#[allow(deprecated)]
pub use compat::{effect, event, extension};
