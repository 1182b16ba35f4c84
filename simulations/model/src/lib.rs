//! Simulated clusters around the real coordinator.
//!
//! [`explore`] tries every order of events within stated bounds. [`simulate`] runs whole clusters with random
//! faults, made of the parts in [`world`], which the walkthroughs and other tests use too. [`mutation_gate`] puts
//! faults into the coordinator, which walkthroughs and sub-models have to notice.

pub mod world;
pub mod new_cluster;
pub mod simulate;
#[cfg(debug_assertions)] // release builds don't expose the coordinator's state
pub mod explore;
#[cfg(debug_assertions)]
pub mod mutation_gate;
