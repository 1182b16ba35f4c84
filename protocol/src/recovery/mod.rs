//! When a restore is safe, and what it restores.

mod closure;
pub mod fence;
pub mod source;
pub mod fit;
pub mod plan;
pub mod witness;
pub mod away;
