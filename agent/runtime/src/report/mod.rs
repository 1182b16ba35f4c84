//! What agents tell operators, and tell each other so that `status` is the same on every node.
//!
//! `node` is the report that each agent attaches to its vote. `overview` makes one picture from all reports, and
//! `sentences` puts it into words. `history` is the record of what happened. No decision depends on any of them.

pub mod node;
pub mod advice;
pub mod overview;
mod probed;
pub(crate) mod sentences;
pub mod history;
pub mod webhook_body;
pub mod progress;
pub mod bundle;
pub mod promise;
pub mod checks;
pub mod witness;
pub mod cost;
pub mod rehearsed;
pub mod keys;
pub mod kube;
pub mod snapshots;
pub mod storage;
pub mod storage_cost;
pub mod units;
