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
    /// `None` if the time of a replacement depends on `timers.replace` alone.
    pub(crate) losses: Option<Losses>,
    /// `None` unless this agent runs in the pod of a StatefulSet.
    pub(crate) volume: Option<Box<OwnVolume>>,
    /// `REQUORUM_RESTORE=survivor-first`.
    pub(crate) survivor_first: bool,
    /// `REQUORUM_LOCK_NOT_ATOMIC=allow`.
    pub(crate) allows_not_atomic: bool,
    pub(crate) counter: u64,
    /// This coordinator has no etcd member. It only reports the status and records operators' commands.
    pub(crate) observes: bool,
}
