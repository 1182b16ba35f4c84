//! Makes the conditional writes about diverged data (`docs/protocol/diverged-data.md#diverged-data`).

use super::{number, text};
use crate::{
    cluster::SeatId,
    registry::{
        AddedFields, Change, ClusterRecord, Diverged, Field, FieldChange, Guard, RecordChange,
        RecordedOrigin, Records, Row,
    },
};
use alloc::{boxed::Box, format, vec, vec::Vec};

/// The common prefix of the names of the writes that [`record_diverged`] makes.
pub(crate) const RECORD_DIVERGED: &str = "diverged";

/// A write to a seat's row that changes only an added attribute.
pub(super) fn to_seat(
    name: &'static str,
    seat_id: SeatId,
    records: &Records,
    guard: Guard,
) -> Change {
    let before = records.seat(seat_id).clone();
    let record = Box::new(RecordChange::Seat { seat_id, after: before.clone(), before });
    Change { name, guard, record, checks: Vec::new() }
}

fn as_read(diverged: Option<&Diverged>) -> Guard {
    diverged.map_or(Guard::Absent("diverged"), |it| {
        Guard::All(vec![text("diverged.id", &it.id), number("diverged.v", it.version)])
    })
}

/// Records the origin of the member that is on record for the seat.
pub(crate) fn record_origin(
    seat_id: SeatId,
    records: &Records,
    origin: RecordedOrigin,
) -> (Change, FieldChange) {
    let member = text("ran.member_id", &format!("{}", origin.member_id));
    let guard = Guard::All(vec![number("ran.inc", origin.inc), member]);
    (to_seat("origin", seat_id, records, guard), Field::Origin(origin).change())
}

/// Records diverged data, or removes that record. Fails if a restore was committed since the read, because that commit
/// did not take this data into account.
pub(crate) fn record_diverged(
    ctrl: &ClusterRecord,
    seat_id: SeatId,
    records: &Records,
    before: Option<&Diverged>,
    after: Option<Diverged>,
) -> (Change, FieldChange) {
    let checks = vec![(Row::Ctrl, number("inc", ctrl.inc))];
    let is_known = before
        .zip(after.as_ref())
        .is_some_and(|(old, new)| old.id == new.id && new.saved.is_none());
    let name = if is_known { "diverged further" } else { RECORD_DIVERGED };
    let after = after.map(|it| Diverged { version: it.version + 1, ..it });
    (
        Change { checks, ..to_seat(name, seat_id, records, as_read(before)) },
        Field::Diverged(after).change(),
    )
}

/// S29: makes a commit fail if diverged data was recorded, or has changed, since the leader read the seats.
pub(crate) fn unless_diverged_since(
    mut commit: Change,
    ctrl: &ClusterRecord,
    added: &AddedFields,
) -> Change {
    for seat in &ctrl.seats {
        let unchanged = as_read(added.diverged.get(&seat.id));
        // A transaction of DynamoDB may name each row only once.
        match commit.checks.iter_mut().find(|(row, _)| *row == Row::Seat(seat.id)) {
            Some((_, guard)) => *guard = Guard::All(vec![guard.clone(), unchanged]),
            None => commit.checks.push((Row::Seat(seat.id), unchanged)),
        }
    }
    commit
}
