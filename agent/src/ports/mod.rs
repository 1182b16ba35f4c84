//! Traits for everything outside the agent: clock, stores, etcd, disks, cloud. Each module states what an
//! implementation must guarantee.
//!
//! The driver uses only these traits. [`adapters`](crate::adapters) implements them for production, and
//! drills and tests have implementations of their own. For each port there is one set of tests that runs
//! against every implementation (`agent/tests`, `simulations/tests`).

pub mod clock;
pub mod cloud;
pub mod watchdog;
pub mod object_store;
pub mod chunk_source;
pub mod registry;
pub mod etcd;
pub mod service;
pub mod permits;
pub mod installer;
pub mod preflight;
pub mod machine;
pub mod snapshots;
pub mod old_members;
pub mod certificates;
pub mod webhook;
