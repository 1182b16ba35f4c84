//! What the agents promise an operator who does nothing, as JSON and in words.

use super::units::{duration, moment};
use protocol::{coordinator::Promise, time::Span};
use serde::{Deserialize, Serialize};

/// The field `promise` of the status. It holds only while no action is asked for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct PromiseDocument {
    /// By when clients are served, in seconds since 1970; null unless that is promised.
    pub served_by: Option<u64>,
    /// By when all members are back, if clients are served already; null unless that is promised.
    pub whole_by: Option<u64>,
    /// Why nothing can be promised yet, or null.
    pub undecided: Option<String>,
}

impl PromiseDocument {
    pub(crate) fn new(promise: Promise, now: u64) -> Self {
        let by = |time: Span| Some(now + time.0.div_ceil(1000));
        match promise {
            Promise::NothingToRepair => Self::default(),
            Promise::ServesWithin(time) => Self { served_by: by(time), ..Self::default() },
            Promise::WholeWithin(time) => Self { whole_by: by(time), ..Self::default() },
            Promise::Undecided(why) => Self { undecided: Some(why), ..Self::default() },
            _ => Self { undecided: Some("this agent can't tell".into()), ..Self::default() },
        }
    }

    /// What `status` tells an operator for whom it has no command.
    pub fn sentence(&self, now: u64) -> String {
        let by = |what: &str, at: u64| {
            let left = duration(at.saturating_sub(now));
            format!("no action required: {what} within {left}, by {}", moment(at))
        };
        match (&self.undecided, self.served_by, self.whole_by) {
            (Some(why), ..) => format!("not known yet whether you must act: {why}"),
            (None, Some(at), _) => by("clients are served", at),
            (None, None, Some(at)) => by("all members are back", at),
            (None, None, None) => "no action required".into(),
        }
    }
}
