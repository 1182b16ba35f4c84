//! Traits for everything outside the agent: clock, stores, etcd, disks, cloud. Each module states what an
//! implementation must guarantee.
//!
//! `agent-runtime` uses only these traits. `agent-host` and `agent-aws` implement them. For each port there is one
//! set of tests that runs against every implementation (`agent/host/tests`, `simulations/stores/tests`).
//!
//! A method has a default only if that does the whole job by other methods, or leaves out an optimization.
//!
//! The last four modules are the helpers that these crates share.

pub mod clock;
pub mod cloud;
pub mod watchdog;
pub mod object_store;
pub mod store_url;
pub mod chunk_source;
pub mod registry;
pub mod etcd;
pub mod keys;
pub mod service;
pub mod permits;
pub mod preflight;
pub mod machine;
pub mod sha256;
pub mod snapshots;
pub mod old_members;
pub mod certificates;
pub mod webhook;
pub mod pruner;
pub mod rehearser;
pub mod node_checks;
pub mod limits;
pub mod local_file;
pub mod requests;
pub mod errors;
