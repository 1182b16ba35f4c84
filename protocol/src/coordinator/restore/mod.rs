//! Restores the whole cluster: from the fences to the last member that serves clients again.

pub(crate) mod terms;
mod kind;
pub(crate) mod salvaging;
pub(crate) mod approvals;
pub(crate) mod unopened;
pub(crate) mod conflicts;
mod readers;
mod returned_data;
mod unfenced;
pub(crate) mod choose_snapshot;
pub(crate) mod fencing;
pub(crate) mod healing;
pub(crate) mod restoring;
pub(crate) mod versions;
mod preparing;
mod early;
mod survivor_first;
mod local_salvage;
mod diverged;
pub(crate) mod preview;
pub(crate) mod without;
