//! Reads the settings for which the released [`Settings`](super::Settings) has no field. Making that has already refused
//! invalid values.

use super::{
    snapshots::{DAY, REHEARSAL_INTERVAL, rehearsals},
    sources::SourcedValues,
    variables::Environment,
};
use protocol::time::Span;

/// The time between two tests of a restore; zero if they are off.
pub(crate) fn rehearsal_interval(values: &SourcedValues) -> Span {
    let set = values.get_key_value(REHEARSAL_INTERVAL);
    let set = set.map(|(name, set)| (name.clone(), set.value.trim().to_lowercase()));
    rehearsals(&Environment::from_iter(set)).unwrap_or(DAY)
}
