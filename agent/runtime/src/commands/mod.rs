//! The work of the operators' commands that read or change the bucket or etcd's keys.
//!
//! A command that changes something first makes a plan, which writes nothing. The command line shows that plan for
//! `--dry-run` and before a prompt, and then executes it. Whatever must be recorded in the lock table is passed back
//! to the caller, which sends it to an agent.

pub mod stores;
pub(crate) mod names;
pub mod catalog;
mod listing;
pub mod adoption;
pub mod pruning;
pub mod rehearsal;
pub mod keys;
pub mod restore;
mod origin;
pub mod new_cluster;
pub mod lost_cluster;
pub mod rebuild;
pub mod lock_table;
pub mod witness;
