//! Requorum's command line, and the place where the parts of an agent are put together.
//!
//! In reading order: exit codes and failures ([`exit`]), settings ([`config`]), the agent's socket ([`local`]), the
//! verbs ([`cli`]) and their output ([`render`]). [`exit`], [`ports`], [`adapters`], [`driver`] and [`report`] come
//! from the crates beside this one. Crate `protocol` decides what to do.

pub mod config;
pub mod ports;
pub mod adapters;
pub mod local;
pub mod logging;
mod bundle;
pub mod cli;
pub mod render;
mod compat;
#[cfg(any(test, feature = "fuzz"))]
pub mod readers;

pub use agent_runtime::{driver, exit, report};
