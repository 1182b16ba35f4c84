//! Snapshots and old members: how they are described, checked, adopted and pruned.

pub mod manifest;
pub mod pack;
pub mod snapshot_checks;
pub mod checks;
pub mod adopting;
pub mod retention;
pub mod old_members;
pub mod past_keys;
