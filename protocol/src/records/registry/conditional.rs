//! A conditional write to the lock table: the record as it was read, the new record, and the conditions that
//! must hold when it is written. `wire` translates the conditions for DynamoDB.

use super::{ClusterRecord, Saver, SeatRecord};
use crate::cluster::SeatId;
use alloc::{boxed::Box, string::String, vec::Vec};

/// Names a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Row {
    /// The cluster record, row `ctrl`.
    Ctrl,
    /// The record of a seat, row `slot#0`, `slot#1`, ...
    Seat(SeatId),
    /// The record of the agent that saves snapshots, row `save`.
    Save,
}

/// A conditional write. Only the attributes that differ between `before` and `after` are written. So a claim
/// of a seat, for example, cannot overwrite a newer fence record.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Change {
    /// What it does, such as `commit` (`docs/protocol/records.md#conditional-writes`).
    pub name: &'static str,
    /// The condition on the row that is written.
    pub guard: Guard,
    /// The record as it was read, and the new one.
    pub record: Box<RecordChange>,
    /// The conditions on other rows. They are checked in the same transaction.
    pub checks: Vec<(Row, Guard)>,
}

/// Which record changes, and how.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::large_enum_variant, reason = "a `Change` keeps it in a box")]
pub enum RecordChange {
    /// The cluster record. `before` is `None` for a new cluster.
    Ctrl {
        /// As it was read.
        before: Option<ClusterRecord>,
        /// The new content.
        after: ClusterRecord,
    },
    /// The record of a seat.
    Seat {
        /// The seat.
        seat_id: SeatId,
        /// As it was read.
        before: SeatRecord,
        /// The new content.
        after: SeatRecord,
    },
    /// The record of the agent that saves snapshots.
    Save {
        /// As it was read.
        before: Option<Saver>,
        /// The new content.
        after: Saver,
    },
}

impl Change {
    /// This write, with a further edit of the new cluster record.
    pub(crate) fn with_ctrl(mut self, edit: impl FnOnce(&mut ClusterRecord)) -> Self {
        if let RecordChange::Ctrl { after, .. } = &mut *self.record {
            edit(after);
        }
        self
    }

    /// This write, with a further edit of the seat's new record.
    pub(crate) fn with_seat(mut self, edit: impl FnOnce(&mut SeatRecord)) -> Self {
        if let RecordChange::Seat { after, .. } = &mut *self.record {
            edit(after);
        }
        self
    }
}

impl RecordChange {
    /// The row that it changes.
    pub const fn row(&self) -> Row {
        match self {
            Self::Ctrl { .. } => Row::Ctrl,
            Self::Seat { seat_id, .. } => Row::Seat(*seat_id),
            Self::Save { .. } => Row::Save,
        }
    }
}

/// A condition on a stored row, as DynamoDB's ConditionExpression supports it. The texts are paths of stored
/// attributes, such as `lease.epoch`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Guard {
    /// The attribute does not exist.
    Absent(&'static str),
    /// The attribute has this value.
    Is(&'static str, Scalar),
    /// The attribute is a number below this one.
    Below(&'static str, u64),
    /// The attribute is a number that is not above this one.
    AtMost(&'static str, u64),
    /// All of these conditions hold.
    All(Vec<Self>),
    /// At least one of these conditions holds.
    Any(Vec<Self>),
}

/// A value that an attribute is compared with.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Scalar {
    /// A number.
    Number(u64),
    /// A text.
    Text(String),
    /// True or false.
    Flag(bool),
}

/// The result of a [`Change`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum WriteOutcome {
    /// It was applied, by this request or by an earlier one whose answer was lost.
    Applied,
    /// A condition did not hold, and nothing was written.
    Refused,
    /// It is unknown whether it was applied. The records must be read again first.
    Unknown,
}
