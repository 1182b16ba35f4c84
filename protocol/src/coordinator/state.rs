//! The complete state of one agent's coordinator.

use crate::{
    coordinator::{
        known::{commands::PendingCommands, lanes::Lanes, volatile_state::VolatileState},
        policy::Policy,
    },
    observation::Identity,
};

/// The state machine of one agent.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Coordinator {
    pub(crate) policy: Policy,
    pub(crate) me: Identity,
    pub(crate) known: VolatileState,
    pub(crate) commands: PendingCommands,
    pub(crate) lanes: Lanes,
    pub(crate) counter: u64,
    /// This coordinator has no etcd member. It only reports the status and records operators' commands.
    pub(crate) observes: bool,
}
