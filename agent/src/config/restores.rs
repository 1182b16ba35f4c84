//! The settings for how a cluster is restored, and how often that is tested. Making the [`Settings`](super::Settings) has
//! already refused invalid values.

use super::{
    choices::MEMBER_LIMIT,
    snapshots::{DAY, REHEARSAL_INTERVAL, rehearsals},
    sources::SourcedValues,
    table::{RESTORE, TIMERS},
    variables::Environment,
};
use protocol::{limits::Timers, time::Span};

fn only(name: &str, values: &SourcedValues) -> Environment {
    Environment::from_iter(
        values.get(name).map(|set| (name.into(), set.value.trim().to_lowercase())),
    )
}

/// The time between two tests of a restore; zero if they are off.
pub(crate) fn rehearsal_interval(values: &SourcedValues) -> Span {
    rehearsals(&only(REHEARSAL_INTERVAL, values)).unwrap_or(DAY)
}

pub(crate) fn survivor_first(values: &SourcedValues) -> bool {
    RESTORE.read(&only(RESTORE.0, values)).unwrap_or_default()
}

/// Whether no setting names the time for which a member must have failed. The timers of drills name one too.
pub(crate) fn replaces_early(values: &SourcedValues) -> bool {
    MEMBER_LIMIT.iter().all(|name| only(name, values).is_empty())
        && TIMERS.read(&only(TIMERS.0, values)).is_ok_and(|it| it == Timers::PRODUCTION)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::sources::SourcedValue;

    #[test]
    fn a_limit_that_is_set_applies_even_if_it_is_the_default() {
        let is_early_with = |name: &str, value: &str| {
            replaces_early(&[(name.into(), SourcedValue::new(value.into(), "environment"))].into())
        };
        assert!(replaces_early(&SourcedValues::new()));
        assert_eq!(MEMBER_LIMIT.map(|name| is_early_with(name, "600")), [false; 2]);
        assert!(!is_early_with(TIMERS.0, "quick"));
    }
}
