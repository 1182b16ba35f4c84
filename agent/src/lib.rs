//! Requorum's command line, and the place where the parts of an agent are put together.
//!
//! In reading order: the settings (`config`), the agent's socket ([`local`]), the verbs ([`cli`]), their output
//! ([`render`]), and [`main`], which joins them.

mod config;
mod installer;
mod interrupted;
pub mod local;
mod bundle;
pub mod cli;
pub mod render;
mod program;
#[cfg(any(test, feature = "fuzz"))]
pub mod readers;
#[cfg(test)]
mod surface;

pub use config::instance_or_default;
pub use program::main;
