//! The rules of an agent in the pod of a StatefulSet, whose machine is its volume (docs/protocol/pods.md).
//!
//! `signing_off` runs when the pod ends, `arriving` when the next one starts, and `last_writes` before a restore.

mod arriving;
mod last_writes;
mod signing_off;
