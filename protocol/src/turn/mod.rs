//! What passes between the agent and its coordinator. In each turn the agent reports one [`Event`], and gets a [`Turn`]
//! with the effects that it has to begin. The [`Outcome`] of each effect is a later event.

mod effect;
mod command;
mod event;

use crate::{reason::Reason, time::Moment};
use alloc::vec::Vec;
pub use command::{Command, CommandReply, Ticket};
pub use effect::{
    DataEffect, DraftEffect, Effect, EtcdEffect, ExpectedMember, Join, Lane, ListedMember,
    MachineEffect, NewCluster, SaveRequest, StartEtcd, TableEffect,
};
pub use event::{DataHistory, Event, Failure, FailureKind, Outcome};

/// Why the coordinator acts or waits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Explanation {
    /// The name of the rule in `protocol/src/coordinator/rules.rs`.
    pub rule: &'static str,
    /// Its reason.
    pub reason: Reason,
}

/// An effect that the agent has to begin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestedEffect {
    /// The effect.
    pub effect: Effect,
    /// Which rule asks for it. None does for the regular reads and votes.
    pub why: Option<Explanation>,
}

/// The result of one call of `Coordinator::turn`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Turn {
    /// Effects to begin now, each in its own lane.
    pub effects: Vec<RequestedEffect>,
    /// The lanes whose effects are no longer needed. Each should end early, with the outcome `Cancelled`.
    pub cancelled: Vec<Lane>,
    /// Call again at this moment at the latest.
    pub wake_at: Moment,
    /// The reasons; those that need an operator's help come first.
    pub reasons: Vec<Explanation>,
    /// Replies to operators' commands that are finished now.
    pub replies: Vec<(Ticket, CommandReply)>,
}
