//! The crates in `simulations` under one name, for other programs and for the tests that span them.

#[cfg(debug_assertions)]
pub use sim_model::{explore, mutation_gate};
pub use sim_model::{simulate, world};
pub use sim_pace as pace;
#[cfg(feature = "drill")]
pub use {sim_bench as bench, sim_drill as drill};
