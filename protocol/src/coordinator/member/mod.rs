//! What an agent does for the etcd member on its own machine.

pub(crate) mod own_data;
mod diverged;
mod last_survivor;
pub(crate) mod without_stores;
pub(crate) mod progress;
pub(crate) mod voting;
pub(crate) mod running;
mod starting;
mod clones;
pub(crate) mod takeover;
mod listing;
pub(crate) mod seat;
pub(crate) mod operator_stops;
