//! The crates in `simulations` under one name, for other programs and for the tests that span them.

pub use sim_model::*;
pub use sim_pace as pace;
#[cfg(feature = "drill")]
pub use {sim_bench as bench, sim_drill as drill};
