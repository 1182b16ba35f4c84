//! Makes the conditional writes about diverged data (`docs/protocol/diverged-data.md#diverged-data`).

use super::{number, seats::slot_change, text};
use crate::{
    cluster::SeatId,
    registry::{Change, ClusterRecord, Diverged, Guard, RecordedOrigin, Records, Row, SeatRecord},
};
use alloc::{boxed::Box, format, vec};

/// The common prefix of the names of the writes that [`record_diverged`] makes.
pub(crate) const RECORD_DIVERGED: &str = "diverged";

fn as_read(record: &SeatRecord) -> Guard {
    record.diverged.as_ref().map_or(Guard::Absent("diverged"), |it| {
        Guard::All(vec![text("diverged.id", &it.id), number("diverged.v", it.version)])
    })
}

/// Records the origin of the member that is on record for the seat.
pub(crate) fn record_origin(
    seat_id: SeatId,
    before: &SeatRecord,
    origin: RecordedOrigin,
) -> Change {
    let member = text("ran.member_id", &format!("{}", origin.member_id));
    let guard = Guard::All(vec![number("ran.inc", origin.inc), member]);
    let after = SeatRecord { origin: Some(origin), ..before.clone() };
    slot_change("origin", seat_id, before, guard, after)
}

/// Records diverged data, or removes that record. Fails if a restore was committed since the read, because that commit
/// did not take this data into account.
pub(crate) fn record_diverged(
    ctrl: &ClusterRecord,
    seat_id: SeatId,
    before: &SeatRecord,
    diverged: Option<Diverged>,
) -> Change {
    let checks = vec![(Row::Ctrl, number("inc", ctrl.inc))];
    let both = before.diverged.as_ref().zip(diverged.as_ref());
    let is_known = both.is_some_and(|(old, new)| old.id == new.id && new.saved.is_none());
    let name = if is_known { "diverged further" } else { RECORD_DIVERGED };
    let diverged = diverged.map(|it| Box::new(Diverged { version: it.version + 1, ..it }));
    let after = SeatRecord { diverged, ..before.clone() };
    Change { checks, ..slot_change(name, seat_id, before, as_read(before), after) }
}

/// S29: makes a commit fail if diverged data was recorded, or has changed, since the leader read the seats.
pub(crate) fn unless_diverged_since(
    mut commit: Change,
    ctrl: &ClusterRecord,
    records: &Records,
) -> Change {
    for seat in &ctrl.seats {
        let unchanged = as_read(records.seat(seat.id));
        // A transaction of DynamoDB may name each row only once.
        match commit.checks.iter_mut().find(|(row, _)| *row == Row::Seat(seat.id)) {
            Some((_, guard)) => *guard = Guard::All(vec![guard.clone(), unchanged]),
            None => commit.checks.push((Row::Seat(seat.id), unchanged)),
        }
    }
    commit
}
