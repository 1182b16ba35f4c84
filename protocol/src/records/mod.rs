//! What the agents share: votes, the records of the lock table, and the writes to them.

pub mod vote;
pub mod received_votes;
pub mod registry;
pub mod change;
pub mod lease;
pub mod lock;
pub mod repair;
