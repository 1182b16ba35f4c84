//! Witness mode: either half of an even cluster goes on without the other (docs/protocol/witness.md).

mod absence;
mod failover;
mod rejoining;
mod summary;
