//! The rules of an agent in the pod of a StatefulSet, whose machine is its volume (docs/protocol/pods.md).
//!
//! `signing_off` runs when the pod ends, `arriving` when the next one starts, `rebound` if its volume has a new claim, and
//! `last_writes` before a restore. `older_table` covers a lock table from a backup.

mod arriving;
mod last_writes;
mod older_table;
mod rebound;
mod signing_off;
