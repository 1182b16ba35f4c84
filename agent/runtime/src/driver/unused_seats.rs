//! Spares the reads of votes that do not exist. A cluster has nine seat numbers, and mostly uses three.
//!
//! An agent votes only for a seat on record. But a lock table that went back in time may lack that seat, so a
//! vote that exists is always read, and the other numbers are tried from time to time.

use protocol::{
    cluster::SeatId,
    registry::Records,
    time::{Moment, Span},
};
use std::collections::{BTreeMap, BTreeSet};

/// How long a missing vote is not asked for again.
const PAUSE: Span = Span::seconds(3600);

/// The seat numbers that are not on record, and have no vote.
#[derive(Debug, Default)]
pub(crate) struct UnusedSeats {
    /// The seats on record; `None` until a cluster record was read.
    recorded: Option<BTreeSet<SeatId>>,
    /// When a vote was last found to be missing.
    missing_at: BTreeMap<SeatId, Moment>,
}

impl UnusedSeats {
    pub(crate) fn take_records(&mut self, records: &Records) {
        self.recorded =
            records.ctrl.as_ref().map(|ctrl| ctrl.seats.iter().map(|seat| seat.id).collect());
    }

    pub(crate) fn take_read(&mut self, seat_id: SeatId, is_missing: bool, now: Moment) {
        if is_missing {
            self.missing_at.insert(seat_id, now);
        } else {
            self.missing_at.remove(&seat_id);
        }
    }

    /// Whether this seat's vote need not be read now.
    pub(crate) fn contains(&self, seat_id: SeatId, now: Moment) -> bool {
        self.recorded.as_ref().is_some_and(|seats| !seats.contains(&seat_id))
            && self.missing_at.get(&seat_id).is_some_and(|at| now.since(*at) < PAUSE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_vote_of_a_seat_that_is_not_on_record_is_left_out() {
        let (seat_id, soon) = (SeatId(3), Moment(5_000));
        let mut unused = UnusedSeats::default();
        unused.take_read(seat_id, true, Moment(0));
        assert!(!unused.contains(seat_id, soon), "the seats are not known");
        unused.recorded = Some([SeatId(0)].into());
        assert!(unused.contains(seat_id, soon));
        assert!(!unused.contains(SeatId(4), soon), "it was never read");
        assert!(!unused.contains(seat_id, Moment(0) + PAUSE), "it is tried again");
        unused.take_read(seat_id, false, soon);
        assert!(!unused.contains(seat_id, soon), "the lock table may be an older copy");
        unused.take_read(seat_id, true, soon);
        unused.recorded = Some([SeatId(0), seat_id].into());
        assert!(!unused.contains(seat_id, soon), "the seat was added");
    }
}
