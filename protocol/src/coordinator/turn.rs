//! What a coordinator returns for an event.

use crate::{
    coordinator::known::commands::CommandReply,
    effect::{Effect, Lane},
    event::Ticket,
    extension::Addition,
    reason::Reason,
    time::Moment,
};
use alloc::vec::Vec;

/// An effect that the agent has to begin, and the reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestedEffect {
    /// The effect.
    pub effect: Effect,
    /// The reason. Regular reads and votes have none.
    pub reason: Option<Reason>,
}

/// The result of one call of [`Coordinator::handle`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Turn {
    /// Effects to begin now, each in its own lane.
    pub effects: Vec<RequestedEffect>,
    /// The lanes whose effects are no longer needed. Each should end early, with the outcome `Cancelled`.
    pub cancelled: Vec<Lane>,
    /// Call again at this moment at the latest.
    pub wake_at: Moment,
    /// The reasons; those that need an operator's help come first.
    pub reasons: Vec<Reason>,
    /// Replies to operators' commands that are finished now.
    pub replies: Vec<(Ticket, CommandReply)>,
}

/// The result of one call of `Coordinator::step`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Output {
    /// The effects, reasons and replies.
    pub turn: Turn,
    pub(crate) additions: Vec<(Lane, Addition)>,
}

impl Output {
    /// The addition to the effect that this turn begins in `lane`.
    pub fn addition(&self, lane: Lane) -> Option<&Addition> {
        self.additions.iter().find(|(of, _)| *of == lane).map(|(_, addition)| addition)
    }
}
