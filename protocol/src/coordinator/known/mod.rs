//! What one agent remembers of its reads and effects. A crash loses all of it, and safety needs none of it.

pub(crate) mod volatile_state;
pub(crate) mod failures;
pub(crate) mod stores;
pub(crate) mod machine;
pub(crate) mod milestone;
pub(crate) mod snapshots;
pub(crate) mod contradictions;
pub(crate) mod instance_history;
pub(crate) mod operator_stops;
pub(crate) mod losses;
pub(crate) mod own_volume;
pub(crate) mod pace;
pub(crate) mod preparation;
pub(crate) mod progress;
mod rewind;
pub(crate) mod lanes;
pub(crate) mod checks;
pub(crate) mod readiness;
pub(crate) mod promised;
pub(crate) mod commands;
pub(crate) mod local_work;
