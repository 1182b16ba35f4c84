//! The released functions that pass the attribute of a write as an [`Addition`].

use super::extension::Addition;
use crate::{
    away,
    cluster::SeatId,
    divergence::SeatHistory,
    observation::Identity,
    reason::Reason,
    registry::{AddedFields, Change, ClusterRecord, Diverged, FieldChange, Records},
    witness,
};
use alloc::string::String;

fn released((change, field): (Change, FieldChange)) -> (Change, Addition) {
    (change, Addition::Field(field))
}

/// See [`witness::enable`].
pub fn turn_on(
    ctrl: &ClusterRecord,
    added: &AddedFields,
    prefer: &[String],
    shrinks: bool,
    supports: impl Fn(SeatId) -> bool,
) -> Result<(Change, Addition), Reason> {
    witness::enable(ctrl, added, prefer, shrinks, supports).map(released)
}

/// See [`witness::disable`].
pub fn turn_off(ctrl: &ClusterRecord, added: &AddedFields) -> Result<(Change, Addition), Reason> {
    witness::disable(ctrl, added).map(released)
}

/// See [`away::announce`].
pub fn request(
    ctrl: &ClusterRecord,
    records: &Records,
    added: &AddedFields,
    me: &Identity,
) -> Result<(Change, Addition), Reason> {
    away::announce(ctrl, records, added, me).map(released)
}

/// See [`away::withdraw`].
pub fn cancel(
    ctrl: &ClusterRecord,
    added: &AddedFields,
    name: &str,
) -> Result<(Change, Addition), Reason> {
    away::withdraw(ctrl, added, name).map(released)
}

impl SeatHistory<'_> {
    /// See [`Self::recording`].
    pub fn record(&self, diverged: Option<Diverged>) -> (Change, Addition) {
        released(self.recording(diverged))
    }
}

impl AddedFields {
    /// See [`Self::kept_layout`].
    pub fn keeping_layout(&self) -> Option<Addition> {
        self.kept_layout().map(Addition::Field)
    }
}

impl crate::wire::WireChange {
    /// See [`Self::with_field`].
    #[must_use]
    pub fn with(self, addition: Option<&Addition>) -> Self {
        self.with_field(addition.and_then(Addition::field))
    }
}
