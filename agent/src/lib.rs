//! Requorum's agent and its command line: everything around the coordinator in crate `protocol`, which
//! decides what to do.
//!
//! In reading order: exit codes and failures ([`exit`]), limits for files and texts (`limits`), settings
//! ([`config`]), the traits for everything outside the process ([`ports`]) and their implementations
//! ([`adapters`]), what agents tell operators ([`report`]), the agent's loop and the effects that it performs ([`driver`]), the agent's socket
//! ([`local`]), the verbs ([`cli`]) and their output ([`render`]).

pub mod exit;
mod limits;
pub mod config;
pub mod ports;
pub mod adapters;
pub mod report;
pub mod driver;
pub mod local;
pub mod cli;
pub mod render;
#[cfg(any(test, feature = "fuzz"))]
pub mod readers;
