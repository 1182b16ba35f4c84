//! How often the agents poll the stores (`docs/protocol/timing.md#pace`). The cluster record names the pace, so that no agent
//! mistakes a slowly voting agent for a dead one.

use crate::{limits::Timers, time::Span};

/// The pace on record. The span is the time between two reads of the lock table at the slow pace.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum AgentPace {
    /// Every running agent votes every few seconds. Only at this pace can a machine count as silent.
    #[default]
    Fast,
    /// All is well, and the agents vote rarely.
    Slow(Span),
    /// An agent has requested the fast pace (a wake-up), and the others may not have read that yet.
    Waking(Span),
}

impl AgentPace {
    /// Its fixed name.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Fast => "fast",
            Self::Slow(_) => "slow",
            Self::Waking(_) => "waking",
        }
    }

    /// Whether it is `Slow`.
    pub const fn is_slow(self) -> bool {
        matches!(self, Self::Slow(_))
    }

    /// The next pace on the way to `Fast`, if it is due after this pace has been on record for `stood`.
    pub fn towards_fast(self, stood: Span, timers: &Timers) -> Option<Self> {
        match self {
            Self::Fast => None,
            Self::Slow(poll) => Some(Self::Waking(poll)),
            Self::Waking(_) => (stood >= self.time_to_wake(timers)).then_some(Self::Fast),
        }
    }

    /// An agent that runs and reaches the stores votes within this time. `None`: the pace is not known.
    pub fn longest_silence(pace: Option<Self>, timers: &Timers) -> Span {
        if pace == Some(Self::Fast) { timers.lin } else { timers.slow_vote_late() + timers.gap }
    }

    /// How long `Waking` must be on record until every running agent has read it and voted twice.
    pub fn time_to_wake(self, timers: &Timers) -> Span {
        match self {
            Self::Fast => Span(0),
            Self::Slow(poll) | Self::Waking(poll) => poll + timers.vote.times(2),
        }
    }
}
