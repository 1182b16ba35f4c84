//! Finds the state that `requorum restore` names, tries it out, and stores it for the agents if it is not a snapshot
//! that they can choose.

mod state;
pub(super) mod file;
mod earlier;
mod undo;
pub mod trial;
pub mod plan;
pub mod forecast;
