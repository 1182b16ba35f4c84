//! The complete state of one agent's coordinator.

use crate::{
    coordinator::{
        known::{
            checks::Checks, commands::PendingCommands, lanes::Lanes, losses::Losses,
            own_volume::OwnVolume, volatile_state::VolatileState,
        },
        policy::Policy,
    },
    observation::Identity,
};
use alloc::boxed::Box;

/// The state machine of one agent.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Coordinator {
    pub(crate) policy: Policy,
    /// The timers in witness mode, unless an operator has set the failure period.
    pub(crate) witness_timers: crate::limits::Timers,
    pub(crate) me: Identity,
    pub(crate) known: VolatileState,
    pub(crate) commands: PendingCommands,
    pub(crate) lanes: Lanes,
    /// `None` if this agent does not check the backups.
    pub(crate) checks: Option<Box<Checks>>,
    pub(crate) losses: Losses,
    /// `None` unless this agent runs in the pod of a StatefulSet.
    pub(crate) volume: Option<Box<OwnVolume>>,
    pub(crate) counter: u64,
}
