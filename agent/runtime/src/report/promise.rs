//! What the agents promise an operator who does nothing, as JSON and in words.

use super::{
    progress::ProgressDocument,
    units::{duration, moment},
};
use protocol::{
    coordinator::{OperatorAction, Promise},
    reason::ReasonCode,
    time::Span,
};
use serde::{Deserialize, Serialize};

/// The rate of a younger transfer says little.
const MEASURED_MS: u64 = 5_000;

/// The field `promise` of the status. It holds only while no action is asked for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PromiseDocument {
    /// By when clients are served, in seconds since 1970; null unless that is promised.
    pub served_by: Option<u64>,
    /// By when all members are back, if clients are served already; null unless that is promised.
    pub whole_by: Option<u64>,
    /// Why nothing can be promised yet, or null.
    pub undecided: Option<String>,
}

impl PromiseDocument {
    /// The promise assumes a rate for transfers, so it is withheld beside `work` of a node that is too slow for it.
    pub(crate) fn new(promise: Promise, now: u64, work: &[(&str, &ProgressDocument)]) -> Self {
        let by = |time: Span| Some(now + time.0.div_ceil(1000));
        if let Promise::ServesWithin(time) | Promise::WholeWithin(time) = promise
            && let Some((name, slow)) = work.iter().find(|(_, it)| {
                it.elapsed_ms >= MEASURED_MS
                    && it.estimate().is_some_and(|(_, left)| left > time.0 / 1000)
            })
        {
            return Self { undecided: Some(format!("{name} {slow}")), ..Self::default() };
        }
        match promise {
            Promise::NothingToRepair => Self::default(),
            Promise::ServesWithin(time) => Self { served_by: by(time), ..Self::default() },
            Promise::WholeWithin(time) => Self { whole_by: by(time), ..Self::default() },
            Promise::Undecided(why) => Self { undecided: Some(why), ..Self::default() },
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

/// Adds what the nodes are in the middle of to each action for a repair that is stuck. A call that hangs has no error yet.
pub(crate) fn name_long_work(actions: &mut [OperatorAction], work: &[(&str, &ProgressDocument)]) {
    for action in actions.iter_mut().filter(|it| it.code == ReasonCode::Retrying) {
        let long = work.iter().filter(|(_, it)| it.elapsed_ms >= MEASURED_MS);
        action.text.extend(long.map(|(name, it)| format!("; {name} {}", it.what)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_time_is_given_that_a_running_transfer_would_miss() {
        let said = |done, elapsed_ms| {
            let what = "downloads".into();
            let work = ProgressDocument { what, done, total: 100_000_000, elapsed_ms };
            let promise = Promise::ServesWithin(Span::seconds(100));
            PromiseDocument::new(promise, 0, &[("a", &work)])
        };
        assert_eq!(said(10_000_000, 10_000).served_by, Some(100));
        assert_eq!(said(1_000, 1_000).served_by, Some(100));
        let slow = said(1_000_000, 10_000);
        assert!(slow.served_by.is_none() && slow.sentence(0).ends_with("16m30s left"), "{slow:?}");
    }

    #[test]
    fn a_stuck_repair_names_the_work_that_does_not_end() {
        let work =
            |elapsed_ms| ProgressDocument { what: "uploads".into(), done: 0, total: 0, elapsed_ms };
        let mut actions = [ReasonCode::Retrying, ReasonCode::NoSpace].map(|code| OperatorAction {
            code,
            text: "late".into(),
            node: None,
            argv: Vec::new(),
            precondition: None,
        });
        name_long_work(&mut actions, &[("a", &work(60_000)), ("b", &work(1))]);
        assert_eq!(actions.map(|it| it.text), ["late; a uploads", "late"]);
    }
}
